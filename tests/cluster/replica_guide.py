"""The files of the guide to testing against a lagging replica, as its reader saves them."""

import ast

from tests.docs.pages import ROOT, code_after

GUIDE = ROOT / "docs/guides/lagging-replica.md"
STALE_READ = code_after(GUIDE, "A test that fails", "text").strip()


def with_function(source, replacement):
    """Return the source with a new version of one of its functions."""
    (new,) = ast.parse(replacement).body
    (old,) = (node for node in ast.parse(source).body if getattr(node, "name", "") == new.name)
    first_line = min(node.lineno for node in (old, *old.decorator_list))
    lines = source.splitlines(keepends=True)
    lines[first_line - 1 : old.end_lineno] = [replacement]
    return "".join(lines)


def save_example(folder, engine):
    """Write the fixture, the failing test as test_profile.py, and its fix as test_fixed.py."""
    conftest = code_after(GUIDE, "The fixture", "python")
    if engine == "mysql":
        conftest = conftest.replace("import psycopg", "import pymysql")
        conftest = with_function(conftest, code_after(GUIDE, "MySQL", "python"))
    failing = code_after(GUIDE, "A test that fails", "python")
    fixed = with_function(failing, code_after(GUIDE, "The fix", "python"))
    folder.mkdir(exist_ok=True)
    (folder / "conftest.py").write_text(conftest)
    (folder / "test_profile.py").write_text(failing)
    (folder / "test_fixed.py").write_text(fixed)


def assert_only_the_stale_read_failed(output, *, passed):
    """Check the output of pytest. An error in a fixture would change its last line."""
    assert f"FAILED test_profile.py::test_user_sees_the_new_name - {STALE_READ}" in output, output
    assert f" 1 failed, {passed} passed in " in output, output
