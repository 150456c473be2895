"""A drill waits for each MySQL host as long as its URL says."""

import socket
import time

import pytest

from orchestration.engines.interface.probe import ProbeError
from orchestration.engines.mysql import MYSQL
from orchestration.engines.mysql.probe import MysqlProbe


@pytest.mark.extended  # it takes seconds
@pytest.mark.parametrize("timeout", ["connect_timeout=1", "connectTimeout=1000"])
def test_url_sets_the_wait_for_each_silent_host(timeout, monkeypatch):
    monkeypatch.setattr("orchestration.engines.mysql.probe.CONNECT_TIMEOUT_S", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        host = f"127.0.0.1:{silent.getsockname()[1]}"
        url = MysqlProbe.parse_address(MYSQL, f"mysql://app@{host},{host}/shop?{timeout}", "URL")
        probe, start_s = MysqlProbe(url, "", "drill"), time.monotonic()
        with pytest.raises(ProbeError):
            probe.connect_as_application()
    assert probe.host_timeout_s == 1
    assert time.monotonic() - start_s > 1.9


@pytest.mark.parametrize("timeout", ["read_timeout=5", "socketTimeout=5000"])
def test_url_accepts_what_the_warnings_suggest(timeout):
    url = f"mysql://app@a,b/shop?target_session_attrs=read-write&{timeout}&read_default_file="
    probe = MysqlProbe(MysqlProbe.parse_address(MYSQL, url, "URL"), "", "drill")
    assert (probe.skips_read_only, probe._read_timeout_s, probe.host_timeout_s) == (True, 5, 0)
