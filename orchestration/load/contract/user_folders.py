"""Hands the user's home and working directory to a load process.

Locust starts in another folder and with another home, so that it reads none of the user's Locust
settings. Database clients need the real ones, for files such as ``~/.pgpass`` and for relative
paths such as ``sslrootcert=ca.pem``. So the process returns to them once Locust has started.
"""

import json
import os
from contextlib import suppress
from pathlib import Path

VARIABLE = "QUORUMETER_USER_FOLDERS"
# The user's LOCUST_ variables, which only a user's own locustfile gets to see.
LOCUST_VARIABLE = "QUORUMETER_USER_LOCUST"
_HOME_VARIABLES = ("HOME", "USERPROFILE")


def as_variables() -> dict[str, str]:
    """Return the environment variables from which `restore` reads this process's folders."""
    if is_handed_over():  # to a worker, which starts Locust in turn
        return {VARIABLE: os.environ[VARIABLE]}
    homes = {name: os.environ.get(name) for name in _HOME_VARIABLES}
    try:
        directory = str(Path.cwd())
    except OSError:  # it has been deleted
        directory = "."
    variables = {VARIABLE: json.dumps([directory, homes])}
    locust = {name: value for name, value in os.environ.items() if name.startswith("LOCUST_")}
    return variables | ({LOCUST_VARIABLE: json.dumps(locust)} if locust else {})


def locust_variables() -> dict[str, str]:
    """Return the LOCUST_ variables that the user had set."""
    variables: dict[str, str] = json.loads(os.environ.get(LOCUST_VARIABLE, "{}"))
    return variables


def is_handed_over() -> bool:
    """Whether Quorumeter started this process, and not the user."""
    return VARIABLE in os.environ


def restore() -> None:
    """Return to the user's folders; do nothing if the user started Locust directly."""
    if not is_handed_over():
        return
    directory, homes = json.loads(os.environ[VARIABLE])
    for name, home in homes.items():
        if home is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = home
    with suppress(OSError):
        os.chdir(directory)
