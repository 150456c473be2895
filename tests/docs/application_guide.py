"""The stored runs behind the output in docs/guides/application.md.

They are in an archive instead of in reports/example, which is installed with the manual, because a
rehearsal has a log of every request.
"""

import shutil
import zipfile
from contextlib import chdir, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.docs.pages import ROOT

ARCHIVE = Path(__file__).with_name("application_runs.zip")
# The sections that show a rehearsal, in the order in which they run.
REHEARSALS = ("Rehearse it", "See what k buys", "Fix it")


def store(shop):
    """Archive the data of the shop's runs, without the path of its folder."""
    with zipfile.ZipFile(ARCHIVE, "w", zipfile.ZIP_DEFLATED) as archive:
        for path in sorted(shop.glob("reports/*/2*/**/*.json*")):
            text = path.read_text("utf-8").replace(str(shop), ".").replace(f"{ROOT}/", "")
            archive.writestr(path.relative_to(shop).as_posix(), text)


@contextmanager
def in_shop():
    """Work in a copy of the shop that has the stored runs."""
    with TemporaryDirectory() as scratch, chdir(scratch):
        shutil.copytree(ROOT / "docs/examples/shop", ".", dirs_exist_ok=True)
        shutil.unpack_archive(ARCHIVE, ".")
        yield
