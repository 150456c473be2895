"""Customers of the shop in app.py. This file uses only Locust."""

from uuid import uuid4

from locust import HttpUser, between, task


class Customer(HttpUser):
    """Looks at the stock, fills a cart and checks out, in random order."""

    wait_time = between(0.1, 0.2)

    @task
    def browse(self) -> None:
        """Read the stock."""
        self.client.get("/stock")

    @task
    def add_to_cart(self) -> None:
        """Add an item to the cart."""
        self.client.post("/cart?item=1", name="/cart")

    @task
    def checkout(self) -> None:
        """Buy an item. A rehearsal searches the database for the order's number."""
        order = uuid4().hex
        self.client.post(
            f"/checkout?item=1&order={order}", name="/checkout", context={"stored": order}
        )
