"""Recognises a password in a connection string, so that the string is not printed or stored."""

import re
from urllib.parse import unquote

_PATTERNS = (
    # scheme://user:password@host. The password may contain any character, even unescaped.
    r"://[^:]*:.*@",
    # user:password@host, as Go's drivers and others take it. One letter would be a Windows drive.
    r"^(?:--[\w-]+=)?[a-z][\w.%-]+:(?!//|\w+://).*@",
    # A parameter of a URL, or a keyword of a libpq, JDBC, ODBC or .NET connection string.
    r"(?:^|[?&;,=\s])\w*(?:password|passwd|pwd|client_secret)\s*=",
)
_PASSWORD = re.compile("|".join(_PATTERNS), re.IGNORECASE | re.DOTALL)


def has_password(text: str) -> bool:
    # Names of parameters can be percent-encoded. An encoded @ or colon is no separator.
    return bool(_PASSWORD.search(unquote(re.sub("%(?:40|3[Aa])", "_", text))))
