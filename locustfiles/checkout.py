"""A shop's checkout as a SQL transaction, for PostgreSQL, MySQL and MariaDB.

    quorumeter sweep --engine postgres -f locustfiles/checkout.py --init locustfiles/checkout.sql

There are only 20 items. A checkout holds the lock on its item while its commit waits for the write
quorum, so other checkouts of that item wait, too.
"""

from random import randint

from locust import task
from orchestration.load.sql import SqlUser


class Shop(SqlUser):
    """Sells one of 20 items."""

    @task
    def checkout(self) -> None:
        with self.transaction("checkout") as db:
            db.execute("UPDATE stock SET n = n - 1 WHERE id = %s", [randint(1, 20)])  # noqa: S311
            db.execute("INSERT INTO orders (item) VALUES (%s)", ["tea"])
