"""A listener of Locust's `request` event, in a locustfile of its own."""

import json
import os
from pathlib import Path

from locust import events

HEARD = Path(os.environ["HEARD"])


@events.request.add_listener
def on_request(request_type, name, response_time, response_length, exception, context, **_):
    """Notes what is told."""
    told = [request_type, name, response_time > 0, response_length, exception, context]
    with HEARD.open("a") as file:
        file.write(f"{json.dumps(told)}\n")
