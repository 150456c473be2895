"""All errors that a client can see, for tests that go through them."""

from kv_app.errors import InternalError, StoreError


def all_store_errors() -> list[type[StoreError]]:
    """Returns every error class that a client can see, ordered by status and code."""
    classes: list[type[StoreError]] = []
    queue = [*StoreError.__subclasses__()]
    while queue:
        error = queue.pop()
        if "code" in vars(error) or error is InternalError:
            classes.append(error)
        queue.extend(error.__subclasses__())
    return sorted(classes, key=lambda error: (error.http_status, error.code))
