"""Writes the pages that are generated from the code. They are committed, so GitHub shows them."""

from tests.docs import options_page, run_files_page
from tests.docs.pages import ROOT

PAGES = {
    ROOT / "docs" / "reference" / "options.md": options_page.page,
    run_files_page.PAGE: run_files_page.page,
}

if __name__ == "__main__":
    for path, page in PAGES.items():
        path.write_text(page(), encoding="utf-8", newline="\n")
