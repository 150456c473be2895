"""Which workers a sweep has, and where it awaits them."""

from copy import replace

import pytest

from orchestration.config.request import to_scenario
from orchestration.config.workers import Address, WorkerOptions, is_loopback, parse_address
from orchestration.engines.interface.spec import Attached
from orchestration.errors import UsageError
from orchestration.latency.sweep.command import worker_request
from tests.orchestration.requests import sweep_request

STORE = "http://10.0.0.1:8000"


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("10.0.0.5", Address("10.0.0.5", 5557)),
        ("vm1:6000", Address("vm1", 6000)),
    ],
)
def test_an_address_is_read_as_it_is_shown(text, address):
    """A host, with a port unless it is Locust's own."""
    assert parse_address(text, "MASTER_HOST") == address
    assert str(address) == text


@pytest.mark.parametrize(
    "text",
    [
        *("", ":5557", "http://vm1", "vm1/x", "vm1:0", "vm1:65535", "vm1:x", "[::1]", "u@vm1"),
        *("a b", "vm1..example"),
    ],
)
def test_invalid_address_is_refused(text):
    """The error shows a valid address. The next port number must be valid too."""
    with pytest.raises(UsageError, match=r"10\.0\.0\.5 or vm1:6000"):
        parse_address(text, "MASTER_HOST")


def test_loopback_is_what_no_other_machine_reaches():
    """By whatever name."""
    assert all(map(is_loopback, ("localhost", "127.0.0.1", "127.8.9.1", "::1")))
    assert not any(map(is_loopback, ("10.0.0.5", "0.0.0.0", "vm1", "")))  # noqa: S104 - not bound


@pytest.mark.parametrize(
    ("options", "order"),
    [
        ({}, None),
        ({"processes": 3}, None),
        ({"workers": 3}, WorkerOptions(3, None)),
        ({"expected_workers": 3}, WorkerOptions(3, Address("127.0.0.1"))),
        (
            {"expected_workers": 3, "master_bind": Address("10.0.0.5"), "attach_url": STORE},
            WorkerOptions(3, Address("10.0.0.5")),
        ),
    ],
)
def test_workers_are_the_load_processes_of_a_sweep(options, order):
    """They replace the processes of a scenario file, and are expected on loopback by default."""
    request = sweep_request(**options).over(sweep_request(processes=2))
    assert request.worker_options == order
    scenario = to_scenario(request, fresh_seed=1)
    assert scenario.processes == (order.count if order else options.get("processes", 2))


@pytest.mark.parametrize("address", [None, ["10.0.0.5", 6000]])
def test_a_run_is_resumed_with_its_workers(address):
    """From its manifest alone."""
    scenario = to_scenario(sweep_request(processes=3), fresh_seed=1)
    scenario = replace(scenario, cluster=replace(scenario.cluster, location=Attached(STORE)))
    expected = WorkerOptions(3, None if address is None else Address("10.0.0.5", 6000))
    assert worker_request({"address": address}, scenario).worker_options == expected
