"""Reports warn of flushes that stay in the drive's cache. Other systems' answers are imitated."""

import json
import shutil

import pytest

from orchestration.cli.main import run
from orchestration.decide import compare_engines
from orchestration.engines.postgres import queries
from orchestration.latency.records.run import read_run
from tests.orchestration.clusters import cluster_of
from tests.orchestration.latency.saturate.documents import EXAMPLE, document_of
from tests.orchestration.latency.sweep.external_engines import swept

pytestmark = pytest.mark.usefixtures("no_charts")
SETTING = "wal_sync_method = open_datasync"


@pytest.mark.parametrize(
    ("build", "method", "is_cached"),
    [
        ("17.2 on aarch64-apple-darwin23.6.0", "open_datasync", True),
        ("17.2 on aarch64-apple-darwin23.6.0", "fsync", True),
        ("17.2 on aarch64-apple-darwin23.6.0", "fsync_writethrough", False),
        ("15.4, compiled by Visual C++ build 1914", "open_datasync", True),
        ("16.2 on x86_64-pc-mingw64", "open_datasync", True),
        ("17.2 on x86_64-windows", "open_datasync", True),
        ("17.2 on x86_64-windows", "fdatasync", False),
        ("17.2 on x86_64-pc-linux-gnu", "open_datasync", False),
    ],
)
def test_the_servers_system_and_method_decide(build, method, is_cached):
    cluster = cluster_of("postgres")
    cluster._ask = lambda *_: [(f"PostgreSQL {build}", method)]
    assert cluster.cached_flush_setting() == (f"wal_sync_method = {method}" if is_cached else "")


def test_a_sweep_asks_the_server(require_server, tmp_path, monkeypatch):
    require_server("postgres")
    on_macos = queries.FLUSH_METHOD.replace("version()", "version() || 'darwin'")
    monkeypatch.setattr(queries, "FLUSH_METHOD", on_macos)
    _, manifest, _ = swept(tmp_path, engine="postgres", followers=1, quorums="1", rate_per_s=20)
    assert manifest["cached_flush_setting"].startswith("wal_sync_method = ")


def with_cached_flushes(example, tmp_path):
    folder = shutil.copytree(EXAMPLE / example, tmp_path / example)
    path = folder / "manifest.json"
    path.write_text(json.dumps(json.loads(path.read_bytes()) | {"cached_flush_setting": SETTING}))
    return folder


@pytest.mark.parametrize("command", ["report", "advise"])
def test_a_sweep_and_its_advice_warn(command, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    run([command, str(with_cached_flushes("default", tmp_path))])
    assert SETTING in " ".join(capsys.readouterr().out.split())


def test_a_search_warns(tmp_path):
    assert SETTING in str(document_of(with_cached_flushes("saturate", tmp_path)).warnings)


def test_a_comparison_of_engines_warns(tmp_path):
    comparison = compare_engines.compare_engines(
        [read_run(with_cached_flushes("default", tmp_path))]
    )
    assert SETTING in str(compare_engines.document(comparison).warnings)
