"""Follows the steps of Verify on the engines whose clients choose k."""

import json
import re
from functools import reduce
from operator import getitem

import redis

WRITES = 10
_CALL = re.compile(r'db\.(?:getSiblingDB\("(\w+)"\)\.)?(admin|run)Command\((.*)\)((?:\.\w+)*)')


def mongosh(client, code):
    """Evaluates a command, and the path after it, as that shell does."""
    database, method, command, path = _CALL.fullmatch(code).groups()
    default = "admin" if method == "admin" else "test"
    reply = client[database or default].command(json.loads(command))
    return reduce(getitem, path.split(".")[1:], reply)


def verify_mongodb(pastes, administrator, write):
    (_, count_waits), (_, reach_all) = pastes
    before = mongosh(administrator, count_waits)
    for _ in range(WRITES):
        write()
    if mongosh(administrator, count_waits) - before < WRITES:
        return False
    return "writeConcernError" not in mongosh(administrator, reach_all)


def verify_redis(pastes, port, write):
    """The application's write must be the only command with the key `orders`."""
    (watch_instruction, watch), (reach_instruction, reach_all) = pastes
    assert watch == "MONITOR"
    with redis.Redis("127.0.0.1", port, socket_timeout=60) as administrator:
        with administrator.monitor() as monitor:
            write()
            administrator.echo("end")
            seen = [monitor.next_command()]
            while seen[-1]["command"] != "ECHO end":
                seen.append(monitor.next_command())
        (writer,) = (entry["client_port"] for entry in seen if "orders" in entry["command"])
        last = [entry["command"] for entry in seen if entry["client_port"] == writer][-1]
        if not last.startswith(re.search("followed by `(.+?)`", watch_instruction)[1]):
            return False
        expected = int(re.search(r"must be (\d+)", reach_instruction)[1])
        return acknowledgments(administrator, reach_all) == expected


def acknowledgments(client, script):
    """Sends commands on one connection, and returns the replicas in the reply to the last."""
    pipeline = client.pipeline(transaction=False)
    for line in script.splitlines():
        pipeline.execute_command(*line.split())
    reply = pipeline.execute()[-1]
    return reply[1] if isinstance(reply, list) else reply
