"""The scenario of writes, behind a login that refuses all visitors."""

# mypy: disable-error-code="untyped-decorator"
# Locust's event hooks are not typed.

from typing import Any

from locust import events

from orchestration.load.sending.client import Request
from orchestration.load.user import KvUser


class Writes(KvUser):
    def next_request(self) -> Request:
        return self.write()


@events.init.add_listener
def refuse_all(environment: Any, **_: object) -> None:
    """Locust's login asks for the user of each visitor: none."""
    if environment.web_ui:
        environment.web_ui.app.secret_key = "of this test"
        environment.web_ui.login_manager.user_loader(lambda _user_id: None)
