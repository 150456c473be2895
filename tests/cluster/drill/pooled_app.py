"""An application with a pool of four connections: ``pooled_app.py STYLE PORT LOG``.

- ``naive`` replaces only connections that are closed, and has no timeouts.
- ``careful`` replaces a connection after any error, and notices a dead host.
- ``split`` is careful, and has a second pool for reads.
- ``fragile`` exits at the first error.
- ``elsewhere`` ignores DATABASE_URL.
- ``late`` is naive, and responds before it stores an order.
- ``retrying`` is careful, and repeats a write until it succeeds.
- ``noting`` is like it, but commits the value in another table before and after, without a retry.
- ``idempotent`` is like ``retrying``, but skips an order that exists.
- ``canceling`` is careful, and cancels a statement after two seconds.
- ``stalling`` is careful, and marks orders as sent in a thread, which ends at its first error.
- ``replaying`` is careful, and copies each order to ``jobs`` in a thread. After an outage, it
  repeats its last three seconds of work.
- ``slow`` copies each order after three seconds, and repeats nothing.
- ``two-stage`` copies each order at once, and again after nine seconds.
- ``deleting`` is careful, and deletes every fifth order again.
- ``queue`` is careful, and leaves each order to a ``worker``, which it replaces every two seconds.
- ``idle-queue`` is careful. After an outage, it works on its queue only once the orders stop.
- ``unwatched-queue`` starts one ``mortal-worker``, which exits at its first error.

The log gets the time of each order that succeeded. LOG.lost gets the values that ``late`` could not
store, and LOG.twice those that ``retrying`` found twice.
"""

import os
import subprocess
import sys
import threading
import time
from contextlib import suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from queue import SimpleQueue

import psycopg
import pymysql

STYLE, PORT, LOG = sys.argv[1:]
IS_CAREFUL = STYLE not in {"naive", "fragile", "elsewhere", "late"}
READ_ONLY = {"25006", 1290}
FINISH_JOBS = "WITH done AS (DELETE FROM jobs RETURNING note) INSERT INTO orders TABLE done"
STAGE_DELAYS_S = {"replaying": [0], "slow": [3], "two-stage": [0, 9]}


def connect():
    url = os.environ["DATABASE_URL"]
    if url.startswith("postgresql"):
        timeouts = {"tcp_user_timeout": 3000, "keepalives_idle": 1, "keepalives_interval": 1}
        return psycopg.connect(url, autocommit=True, **timeouts if IS_CAREFUL else {})
    return pymysql.connect(
        host=os.environ["DATABASE_HOST"],
        port=int(os.environ["DATABASE_PORT"]),
        user=os.environ["DATABASE_USER"],
        password=os.environ["DATABASE_PASSWORD"],
        database=os.environ["DATABASE_NAME"],
        autocommit=True,
        **{"connect_timeout": 2, "read_timeout": 7} if IS_CAREFUL else {},
    )


class Pool:
    def __init__(self, size=4):
        self._idle = SimpleQueue()
        for _ in range(size):
            self._idle.put(None)

    def execute(self, statement, *values):
        """Return the statement's cursor if it worked."""
        connection = self._idle.get()
        try:
            connection = connection or connect()
            if STYLE == "canceling":
                (deadline := threading.Timer(2, connection.cancel)).start()
            (cursor := connection.cursor()).execute(statement, values)
            if STYLE == "canceling":
                deadline.cancel()
        except (psycopg.Error, pymysql.Error) as error:
            sys.stderr.write(f"{error}\n")
            if STYLE in {"fragile", "mortal-worker"}:
                os._exit(7)
            is_read_only = (
                getattr(error, "sqlstate", None) in READ_ONLY or error.args[0] in READ_ONLY
            )
            if connection and (IS_CAREFUL or not is_read_only):
                with suppress(pymysql.Error):
                    connection.close()
                connection = None
            return None
        finally:
            self._idle.put(connection)
        return cursor


WRITES = Pool()
HAS_NEW_ORDER = threading.Event()
READS = Pool() if STYLE == "split" else WRITES


def log(suffix, text):
    with Path(LOG + suffix).open("a") as file:
        file.write(f"{text}\n")


def store(note):
    table = "jobs" if STYLE.endswith("queue") else "orders"
    insert = f"INSERT INTO {table} (note) VALUES (%s)"  # noqa: S608 - one of two names
    has_worked = WRITES.execute(insert, note)
    while STYLE == "idempotent" and not has_worked:
        time.sleep(0.2)
        if found := WRITES.execute("SELECT 1 FROM orders WHERE note = %s", note):
            has_worked = found.rowcount or WRITES.execute(insert, note)
    if STYLE in {"retrying", "noting"} and not has_worked:
        while not (has_worked := WRITES.execute(insert, note)):
            time.sleep(0.2)
        if WRITES.execute("SELECT 1 FROM orders WHERE note = %s", note).rowcount > 1:
            log(".twice", note)
    if STYLE == "deleting" and int(note, 16) % 5 == 0:
        WRITES.execute("DELETE FROM orders WHERE note = %s", note)
    return has_worked


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self._respond(STYLE == "elsewhere" or READS.execute("SELECT 1"))

    def do_POST(self):
        note = self.path.partition("?")[2]
        HAS_NEW_ORDER.set()
        if STYLE == "late":
            self._respond(has_worked=True)
            if not store(note):
                log(".lost", note)
        elif STYLE == "noting":
            add_job = partial(WRITES.execute, "INSERT INTO jobs VALUES (%s)", note)
            self._respond(add_job() and store(note) and add_job())
        elif self._respond(STYLE == "elsewhere" or store(note)):
            log("", time.time())

    def _respond(self, has_worked):
        self.send_response_only(200 if has_worked else 500)
        self.send_header("Content-Length", "0")
        self.end_headers()
        return has_worked


class Server(ThreadingHTTPServer):
    request_queue_size = 200


def work(seconds):
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        WRITES.execute(FINISH_JOBS)
        time.sleep(0.2)


def work_when_idle():
    pool = Pool(size=1)
    while pool.execute(FINISH_JOBS):
        time.sleep(0.2)
    while HAS_NEW_ORDER.wait(6):
        HAS_NEW_ORDER.clear()
    work(3600)


def send_orders():
    while WRITES.execute("UPDATE orders SET is_sent = true WHERE NOT is_sent"):
        time.sleep(0.2)


def copy_orders(stage, delay_s):
    """Both tables need the time of each row in ``at``."""
    copy = """
        INSERT INTO jobs SELECT note, %s FROM orders WHERE at < now() - %s * interval '1 s'
        EXCEPT SELECT note, stage FROM jobs
    """
    replay = """
        INSERT INTO jobs SELECT note, stage FROM jobs
        WHERE at > (SELECT max(at) FROM jobs) - interval '3 s'
    """
    pool = Pool(size=1)
    while True:
        time.sleep(0.2)
        if not pool.execute(copy, stage, delay_s) and STYLE == "replaying":
            while not pool.execute(replay):
                time.sleep(0.2)


def run_worker(style):
    subprocess.run([sys.executable, "-P", __file__, style, PORT, LOG], check=False)


def replace_workers():
    while True:
        run_worker("worker")


sys.stderr.write(f"starting as {STYLE}\n")
if STYLE.endswith("worker"):
    work(2 if STYLE == "worker" else 3600)
    sys.exit()
if STYLE == "stalling":
    threading.Thread(target=send_orders, daemon=True).start()
for stage_and_delay in enumerate(STAGE_DELAYS_S.get(STYLE, ())):
    threading.Thread(target=copy_orders, args=stage_and_delay, daemon=True).start()
if STYLE == "queue":
    threading.Thread(target=replace_workers, daemon=True).start()
if STYLE == "idle-queue":
    threading.Thread(target=work_when_idle, daemon=True).start()
if STYLE == "unwatched-queue":
    threading.Thread(target=run_worker, args=["mortal-worker"], daemon=True).start()
Server(("127.0.0.1", int(PORT)), Handler).serve_forever()
