"""The roles that a sweep of an existing replica set requires; pure."""

import json
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from orchestration.load.connections.mongodb import DATABASE


class Role(NamedTuple):
    """A built-in role. Any other role will do that permits the actions on one of the resources."""

    name: str
    database: str
    resources: tuple[Mapping[str, object], ...]
    actions: frozenset[str]


_ANY_RESOURCE: Final = {"anyResource": True}
_ROLES: Final = (
    Role(
        "readWrite",
        DATABASE,
        ({"db": DATABASE, "collection": ""}, {"db": "", "collection": ""}, _ANY_RESOURCE),
        frozenset({"collStats", "createCollection", "dropCollection", "listCollections"})
        | {"find", "insert", "remove", "update"},
    ),
    Role(
        "clusterMonitor",
        "admin",
        ({"cluster": True}, _ANY_RESOURCE),
        frozenset({"replSetGetConfig", "replSetGetStatus"}),
    ),
)


def missing_roles(privileges: Sequence[Mapping[str, Any]]) -> list[Role]:
    """Take a user's privileges as ``connectionStatus`` lists them."""
    missing = []
    for role in _ROLES:
        permitted = {
            action
            for privilege in privileges
            if privilege["resource"] in role.resources
            for action in privilege["actions"]
        }
        if "anyAction" not in permitted and not role.actions <= permitted:
            missing.append(role)
    return missing


def grant(database: str, user: str, roles: Sequence[Role]) -> str:
    documents = [{"role": role.name, "db": role.database} for role in roles]
    command = {"grantRolesToUser": user, "roles": documents}
    return f"db.getSiblingDB({json.dumps(database)}).runCommand({json.dumps(command)})"
