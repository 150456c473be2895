"""What the tool and the load generator both need to know about Valkey or Redis."""

import ssl
from functools import cache
from typing import Final
from urllib.parse import parse_qsl

from orchestration.load.connections.tls_errors import isolate_errors

# Less than the client's timeout, so that the client learns how many replicas have acknowledged.
WAIT_TIMEOUT_MS: Final = 5_000
TLS_SCHEMES: Final = ("rediss", "valkeys")
# These have the same meaning as in the URLs of redis-py.
_TLS_FILES: Final = ("ssl_ca_certs", "ssl_ca_path", "ssl_certfile", "ssl_keyfile")
TLS_PARAMETERS: Final[dict[str, tuple[str, ...]]] = {
    **dict.fromkeys(_TLS_FILES, ()),
    "ssl_cert_reqs": ("required", "optional", "none"),
    "ssl_check_hostname": ("true", "false"),
}


def parameters_of(query: str) -> dict[str, str]:
    return {name.lower(): value for name, value in parse_qsl(query, keep_blank_values=True)}


@cache  # reading the system's certificates can take 0.1 s
def tls_context(query: str) -> ssl.SSLContext:
    """Trust the system's certificate authorities, and those in the query of a URL."""
    parameters = parameters_of(query)
    authorities, folder, certificate, key = (parameters.get(name) or None for name in _TLS_FILES)
    is_verified = parameters.get("ssl_cert_reqs", "").lower() != "none"
    checks_name = parameters.get("ssl_check_hostname", "").lower() != "false"
    context = ssl.create_default_context()
    context.check_hostname = is_verified and checks_name
    context.verify_mode = ssl.CERT_REQUIRED if is_verified else ssl.CERT_NONE
    names = "ssl_ca_certs"
    try:
        if authorities or folder:
            context.load_verify_locations(authorities, folder)
        names = "ssl_certfile and ssl_keyfile"
        if certificate or key:
            # Without a password, OpenSSL would prompt for that of an encrypted key.
            context.load_cert_chain(certificate or "", key, password="")
    except (OSError, ValueError) as error:
        raise ValueError(
            f"Cannot load the URL's {names} ({error}). Use readable files in PEM format. "
            "A key must not be encrypted"
        ) from error
    return isolate_errors(context)
