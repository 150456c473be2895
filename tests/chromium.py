"""Finds the browser for the tests that need one."""

import shutil

# The headless shell comes first, because it needs less CPU time than the whole browser.
NAMES = ("chromium-headless-shell", "chromium", "chromium-browser")


def find_chromium():
    program = next(filter(None, map(shutil.which, NAMES)), None)
    assert program, "These tests need chromium on the PATH."
    return program
