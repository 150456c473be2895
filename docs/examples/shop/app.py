"""A shop on PostgreSQL whose endpoints commit 0, 1 and 5 times. It connects to DATABASE_URL."""

import os
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import psycopg
from anyio.to_thread import current_default_thread_limiter
from fastapi import FastAPI

DATABASE_URL = os.environ["DATABASE_URL"]
CHECKOUT_STEPS = ("reserved", "charged", "invoiced", "packed", "confirmed")
POOL_SIZE = 10


@asynccontextmanager
async def limit_pool(_: FastAPI) -> AsyncIterator[None]:
    """Each request runs in a thread, and each thread has one connection."""
    current_default_thread_limiter().total_tokens = POOL_SIZE
    yield


app = FastAPI(lifespan=limit_pool)
_thread = threading.local()


def database() -> psycopg.Connection[Any]:
    """Return this thread's connection, on which each statement is a transaction."""
    if not hasattr(_thread, "connection") or _thread.connection.closed:
        _thread.connection = psycopg.connect(DATABASE_URL, autocommit=True)
    connection: psycopg.Connection[Any] = _thread.connection
    return connection


def log_event(item: int, event: str, order: str | None = None) -> None:
    """Insert a row, and commit."""
    database().execute("INSERT INTO shop_events VALUES (%s, %s, %s)", [item, event, order])


database().execute("""
    CREATE TABLE IF NOT EXISTS shop_stock AS
        SELECT item, 100 AS quantity FROM generate_series(1, 20) AS item;
    CREATE TABLE IF NOT EXISTS shop_events (item integer, event text, order_id text)
""")


@app.get("/stock")
def stock() -> dict[int, int]:
    """Only read, which does not wait for a standby."""
    return dict(database().execute("SELECT item, quantity FROM shop_stock").fetchall())


@app.post("/cart")
def add_to_cart(item: int) -> None:
    """Commit once."""
    log_event(item, "added")


@app.post("/checkout")
def checkout(item: int, order: str) -> None:
    """Commit each step separately, as many applications do by accident."""
    for step in CHECKOUT_STEPS:
        log_event(item, step, order)
