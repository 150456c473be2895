import pytest


@pytest.fixture(autouse=True)
def option_file(tmp_path, monkeypatch):
    """The path of ~/.my.cnf in an empty home. No password is in the environment."""
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(tmp_path))
    for name in ("QUORUMETER_PASSWORD", "MYSQL_PWD"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path / "state"))
    return tmp_path / ".my.cnf"
