"""What the probes of all engines have in common."""

import os
import subprocess
import sys

import pytest

# The first attempt imports whatever the client library loads on demand.
LOGINS = """
import resource, sys
from orchestration.config.target import engine_at, parse_probe_address
from orchestration.engines.interface.probe import ProbeError, probe_class

url = parse_probe_address(sys.argv[1], "URL")
probe = probe_class(engine_at(url))(url, "", "numbers")
for _ in range(2):
    try:
        probe.connect(for_writes=True)
    except ProbeError as error:
        print(error.symptom, error)
    resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
"""


@pytest.mark.skipif(os.name != "posix", reason="Windows has no such limit")
@pytest.mark.parametrize("scheme", ["http", "postgresql", "mysql", "mongodb", "valkey"])
def test_lack_of_file_descriptors_is_not_a_refusal_by_the_database(scheme):
    url = f"{scheme}://127.0.0.1:1" + ("/shop" if scheme == "mysql" else "")
    output = subprocess.check_output([sys.executable, "-c", LOGINS, url], text=True, timeout=60)
    with_descriptors, without = output.splitlines()
    assert with_descriptors.startswith("refused ")
    assert without.startswith("error ")
    assert "Too many open files" in without or scheme == "postgresql"  # libpq gives no reason
