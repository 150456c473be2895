"""What users are told if another Locust was installed after Quorumeter."""

import pytest

from orchestration.errors import UsageError
from orchestration.installation import why_locust_is_unsupported
from orchestration.workload.inspection import inspect_locustfile
from orchestration.workload.locust_process import locust_spawner


@pytest.fixture
def install_locust(tmp_path, monkeypatch):
    """Puts a Locust first on the path that has a version, and cannot be imported."""

    def install(version):
        (tmp_path / "locust.py").write_text("raise ImportError('cannot import name')")
        (tmp_path / f"locust-{version}.dist-info").mkdir()
        metadata = tmp_path / f"locust-{version}.dist-info" / "METADATA"
        metadata.write_text(f"Name: locust\nVersion: {version}\n")
        monkeypatch.syspath_prepend(tmp_path)
        monkeypatch.setenv("PYTHONPATH", str(tmp_path))

    return install


def test_locked_locust_is_supported():
    assert not why_locust_is_unsupported()


@pytest.mark.parametrize("version", ["2.32.4", "1000.0"])
def test_failed_import_names_the_versions_and_not_the_file(install_locust, tmp_path, version):
    install_locust(version)
    (path := tmp_path / "shop.py").write_text("")
    with pytest.raises(UsageError) as refusal:
        inspect_locustfile(path)
    message = str(refusal.value)
    assert message.startswith(f"Locust {version} is installed, but Quorumeter supports only")
    assert ">=2.49" in message
    assert "cannot import name" in message
    assert "shop.py" not in message


def test_run_with_another_locust_starts_after_a_warning(install_locust, capsys):
    install_locust("1000.0")
    with locust_spawner():
        assert "Locust 1000.0 is installed" in capsys.readouterr().err
