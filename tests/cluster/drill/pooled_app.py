"""An application with a pool of four connections: ``pooled_app.py STYLE PORT LOG``.

- ``naive`` replaces only connections that are closed, and has no timeouts.
- ``careful`` replaces a connection after any error, and notices a dead host.
- ``split`` is careful, and has a second pool for reads.
- ``fragile`` exits at the first error.
- ``elsewhere`` ignores DATABASE_URL.

The log gets the time of each order that succeeded.
"""

import os
import sys
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from queue import SimpleQueue

import psycopg
import pymysql

STYLE, PORT, LOG = sys.argv[1:]
IS_CAREFUL = STYLE in {"careful", "split"}
READ_ONLY = {"25006", 1290}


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
    def __init__(self):
        self._idle = SimpleQueue()
        for _ in range(4):
            self._idle.put(None)

    def execute(self, statement):
        """Return whether the statement worked."""
        connection = self._idle.get()
        try:
            connection = connection or connect()
            connection.cursor().execute(statement)
        except (psycopg.Error, pymysql.Error) as error:
            sys.stderr.write(f"{error}\n")
            if STYLE == "fragile":
                os._exit(7)
            is_read_only = (
                getattr(error, "sqlstate", None) in READ_ONLY or error.args[0] in READ_ONLY
            )
            if connection and (IS_CAREFUL or not is_read_only):
                with suppress(pymysql.Error):
                    connection.close()
                connection = None
            return False
        finally:
            self._idle.put(connection)
        return True


WRITES = Pool()
READS = Pool() if STYLE == "split" else WRITES


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self._serve(READS, "SELECT 1")

    def do_POST(self):
        if self._serve(WRITES, "INSERT INTO orders VALUES (1)"):
            with Path(LOG).open("a") as log:
                log.write(f"{time.time()}\n")

    def _serve(self, pool, statement):
        has_worked = STYLE == "elsewhere" or pool.execute(statement)
        self.send_response_only(200 if has_worked else 500)
        self.end_headers()
        return has_worked


class Server(ThreadingHTTPServer):
    request_queue_size = 200


sys.stderr.write(f"starting as {STYLE}\n")
Server(("127.0.0.1", int(PORT)), Handler).serve_forever()
