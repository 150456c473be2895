"""An ordinary locustfile for the built-in store, to copy and change. It needs only Locust.

    quorumeter sweep -f locustfiles/http_user.py --k 0,3
    quorumeter web -f locustfiles/http_user.py
    locust -f locustfiles/http_user.py --web-host 127.0.0.1

Each user waits for its response before it sends the next request (a closed loop), so a slow store
gets fewer requests.
"""

import os
from typing import override
from uuid import uuid4

from locust import HttpUser, between, task


class StoreUser(HttpUser):
    """Writes a key of its own, and reads it back."""

    # Quorumeter sets this variable to the leader's URL.
    host = os.environ.get("QUORUMETER_DATABASE_URL", "http://127.0.0.1:8000")
    wait_time = between(0.05, 0.15)

    @override
    def on_start(self) -> None:
        self.path = f"/kv/user-{uuid4().hex}"
        self.write()

    @task
    def write(self) -> None:
        self.client.put(self.path, json={"value": uuid4().hex}, name="/kv/{key}")

    @task
    def read(self) -> None:
        self.client.get(self.path, name="/kv/{key}")
