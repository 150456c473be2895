"""A small application on PostgreSQL, with several ways to treat a broken connection."""

import queue
import threading
import time
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

from orchestration.system.network import HOST

POOL_SIZE = 4
LOCUSTFILE = """
from locust import HttpUser, between, task

class Shopper(HttpUser):
    wait_time = between(0.05, 0.2)

    def on_start(self):
        self.client.post("/login")

    @task(3)
    def order(self):
        self.client.post("/orders")

    @task
    def icon(self):
        self.client.get("/missing")
"""


class Shop(ThreadingHTTPServer):
    """`style` is one of these:

    default: a request fails on a broken connection, which is replaced once `may_reconnect` is set.
    checking: a broken connection is replaced before its use; the request fails if that does.
    retrying: a request is repeated until it succeeds.
    stuck: broken connections stay in the pool.
    masking: like checking, but an error has status 200.
    redirecting: like stuck, but an error leads to the login page.

    Attributes:
        orders: when each order was answered, and whether it succeeded.
    """

    request_queue_size = 64

    def __init__(self, style, url, password):
        super().__init__((HOST, 0), _Handler)
        self.style, self.orders, self.may_reconnect = style, [], threading.Event()
        self.url = f"http://{HOST}:{self.server_port}"
        self._connect = lambda: psycopg.connect(url, password=password, autocommit=True)
        self.pool = queue.Queue()
        for _ in range(POOL_SIZE):
            self.pool.put(self._connect())

    def order(self):
        while not (is_done := self._try_order()) and self.style == "retrying":
            time.sleep(0.05)
        self.orders.append((time.monotonic(), is_done))
        return is_done

    def _try_order(self):
        connection = self.pool.get()
        try:
            if self.style in {"checking", "retrying", "masking"} and not _works(connection):
                connection = self._connect()
            connection.execute("SELECT pg_current_xact_id()")  # which a standby refuses
        except psycopg.Error:
            if self.style == "default":
                threading.Thread(target=self._replace, daemon=True).start()
                connection = None
            return False
        finally:
            if connection:
                self.pool.put(connection)
        return True

    def _replace(self):
        self.may_reconnect.wait()
        self.pool.put(self._connect())

    def handle_error(self, *_):
        """Locust closes its connections in the middle of requests when it is stopped."""


def _works(connection):
    with suppress(psycopg.Error):
        return connection.execute("SELECT 1")
    return None


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self._respond(200 if self.path.startswith("/login") else 404)

    def do_POST(self):
        if self.path == "/login" or self.server.order():
            self._respond(200)
        else:
            status = {"masking": 200, "redirecting": 303}.get(self.server.style, 500)
            self._respond(status, b'{"errors": 1}')

    def _respond(self, status, body=b"{}"):
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("Location", "/login?token=secret&status=failed")
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@contextmanager
def running_shop(style, url, password):
    with Shop(style, url, password) as shop:
        threading.Thread(target=shop.serve_forever, daemon=True).start()
        try:
            yield shop
        finally:
            shop.style = "stuck"  # which ends all retries
            shop.shutdown()
            while not shop.pool.empty():
                shop.pool.get().close()
