"""An application's clients, and the steps of Verify on the engines whose clients choose k."""

import json
import re
from functools import reduce
from operator import getitem

import psycopg
import pymysql
import redis

from tests.orchestration.engines.runbooks.stock import HOST, SECRET

WRITES = 10
ADD_COUNTER = "CREATE TABLE quorumeter.counter (n int); INSERT INTO quorumeter.counter VALUES (0);"
READ_COUNTER = "SELECT n FROM quorumeter.counter;"
_INCREMENT = "UPDATE quorumeter.counter SET n = n + 1"
_CALL = re.compile(r'db\.(?:getSiblingDB\("(\w+)"\)\.)?(admin|run)Command\((.*)\)((?:\.\w+)*)')


def increment_with_psycopg(url):
    """The client has its default settings, including any timeouts and retries."""
    with psycopg.connect(url, password=SECRET) as connection:
        connection.execute(_INCREMENT)
        connection.commit()


def increment_with_pymysql(port):
    """The client has its default settings, including any timeouts and retries."""
    with pymysql.connect(host=HOST, port=port, user="quorumeter", password=SECRET) as connection:
        connection.cursor().execute(_INCREMENT)
        connection.commit()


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
