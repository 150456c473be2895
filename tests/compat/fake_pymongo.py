"""As much of PyMongo as the engine in ``7f12491/engines/mongodb/cluster.py`` uses."""

import sys
from types import ModuleType, SimpleNamespace
from typing import ClassVar

import pytest

MEMBERS = ("PRIMARY", "SECONDARY", "SECONDARY")


class PyMongoError(Exception):
    """Any failure."""


class WTimeoutError(PyMongoError):
    """Fewer members than asked for have a write in time."""


class Collection:
    """A dict; of its members, `reachable` take part in writes."""

    data: ClassVar[dict[str, dict[str, str]]] = {}
    reachable = len(MEMBERS)

    def __init__(self, w=1):
        self._w = w

    def with_options(self, write_concern):
        return Collection(write_concern.w)

    def find(self):
        return list(self.data.values())

    def find_one(self, query):
        return self.data.get(query["_id"])

    def update_one(self, query, new, *, upsert):
        assert upsert
        self.data[query["_id"]] = query | new["$set"]
        self._wait()

    def delete_one(self, query):
        self.data.pop(query["_id"], None)
        self._wait()

    def _wait(self):
        if self._w > self.reachable:
            raise WTimeoutError


class MongoClient:
    """What the example asks of a client."""

    def __init__(self, url, **options):
        assert url.startswith("mongodb://")
        assert options["directConnection"]
        self.admin = SimpleNamespace(
            command=lambda _: {"members": [{"stateStr": state} for state in MEMBERS]}
        )

    def __getitem__(self, name):
        assert name == "quorumeter"
        return SimpleNamespace(kv=Collection())

    def list_database_names(self):
        return ["admin", *(["quorumeter"] if Collection.data else [])]

    def drop_database(self, _):
        Collection.data.clear()

    def close(self):
        """Nothing to do."""


@pytest.fixture
def pymongo(monkeypatch, tmp_path):
    """Has imports find the fake."""
    errors = ModuleType("pymongo.errors")
    errors.__dict__.update(PyMongoError=PyMongoError, WTimeoutError=WTimeoutError)
    fake = ModuleType("pymongo")
    fake.__dict__.update(MongoClient=MongoClient, WriteConcern=SimpleNamespace, errors=errors)
    monkeypatch.setitem(sys.modules, "pymongo", fake)
    monkeypatch.setitem(sys.modules, "pymongo.errors", errors)
    monkeypatch.setenv("QUORUMETER_STATE_DIR", str(tmp_path))
    Collection.data.clear()
