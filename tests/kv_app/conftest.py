"""What all unit tests of the store share."""

import inspect
from functools import partial

import pytest

from tests.kv_app.support.disks import memory_folder
from tests.kv_app.support.fakes import FakeNetwork, run


def pytest_pyfunc_call(pyfuncitem):
    """A test that is a coroutine function runs in an event loop of its own."""
    if not inspect.iscoroutinefunction(pyfuncitem.obj):
        return None
    names = pyfuncitem._fixtureinfo.argnames
    run(partial(pyfuncitem.obj, **{name: pyfuncitem.funcargs[name] for name in names}))
    return True


@pytest.fixture
def folder():
    """A folder for the disks of a test's nodes."""
    with memory_folder() as made:
        yield made


@pytest.fixture
def make_network(monkeypatch):
    """Creates a network of followers, through which all later links connect."""

    def make(followers):
        network = FakeNetwork(followers)
        monkeypatch.setattr("kv_app.replication.link.connect", network.connect)
        return network

    return make
