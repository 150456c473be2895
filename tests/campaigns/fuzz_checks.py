"""Additional checks for schemathesis, which loads this module by name."""

from http import HTTPStatus
from typing import Any

import schemathesis

# Of the answers that OpenAPI declares, 500 says that the node met a bug of its own.
HARMLESS = frozenset({HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT})


@schemathesis.check
def no_bug(
    _context: schemathesis.CheckContext,
    response: schemathesis.Response,
    _case: schemathesis.Case[Any],
) -> None:
    """Checks that a node refuses or answers, and never fails."""
    if response.status_code >= HTTPStatus.INTERNAL_SERVER_ERROR:
        assert response.status_code in HARMLESS, f"the node answered {response.status_code}"
