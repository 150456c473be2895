"""A workload that the user brings: a locustfile or a pgbench script. Does no I/O."""

import re
import shlex
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Final, Literal, Self

from orchestration.errors import UsageError, bad_value

CustomKind = Literal["locust", "kv", "sql", "pgbench"]

ALL_REQUESTS: Final = "all"
"""The operation of a custom workload's row that merges all of its requests."""
MAX_NAME_LENGTH: Final = 64


@dataclass(frozen=True, slots=True, kw_only=True)
class CustomWorkload:
    """A user's workload, as the manifest stores it.

    Attributes:
        kind: "locust" for any Locust users, which form a closed loop; "kv" for subclasses of
            `KvUser`; "sql" for subclasses of `SqlUser`; "pgbench" for a script of pgbench.
        path: the absolute path of the file, or the name of a script that is built into pgbench.
        digest: the file's SHA-256, in hexadecimal; "" for a built-in script.
        host: the URL of the user's application; "" if the locustfile names it, or has none.
        init: the absolute path of the SQL file that prepares a local cluster; "" for none.
        arguments: further options for Locust or pgbench, one word each.
    """

    kind: CustomKind
    path: str
    digest: str = ""
    host: str = ""
    init: str = ""
    init_digest: str = ""
    arguments: tuple[str, ...] = ()

    @property
    def is_built_in(self) -> bool:
        """Whether ``path`` names a script that is built into pgbench, such as "tpcb-like"."""
        return self.kind == "pgbench" and not self.digest

    @property
    def name(self) -> str:
        """The file's name without its folder, also if another system wrote the path."""
        return re.split(r"[/\\]", self.path)[-1]

    @property
    def run_name(self) -> str:
        """The file's name, reduced to what is safe in the name of a folder."""
        stem = Path(self.name).stem.lower()
        return re.sub(r"[^a-z0-9_]+", "-", stem)[:MAX_NAME_LENGTH].strip("-_") or "custom"


@dataclass(frozen=True, slots=True, kw_only=True)
class CustomRequest:
    """The options that describe a user's workload; None for those that were omitted."""

    locustfile: Path | None = None
    host: str | None = None
    locust_options: tuple[str, ...] | None = None
    pgbench: str | None = None
    pgbench_options: tuple[str, ...] | None = None
    init_file: Path | None = None

    def __post_init__(self) -> None:
        if self.locustfile is not None and self.pgbench is not None:
            raise UsageError(
                "--locustfile and --pgbench each choose the workload. Pass only one of them."
            )

    @property
    def option(self) -> str:
        """The option that chooses the workload; "" if the workload is a built-in one."""
        if self.locustfile is not None:
            return "--locustfile"
        return "" if self.pgbench is None else "--pgbench"

    def over(self, base: Self) -> Self:
        """Return this request, completed by the settings of ``base`` that it does not exclude."""
        if self.locustfile is not None:
            base = replace(base, pgbench=None, pgbench_options=None)
        if self.pgbench is not None:
            base = replace(base, locustfile=None, host=None, locust_options=None)
        values = {name: getattr(self, name) for name in FIELDS}
        return replace(base, **{name: value for name, value in values.items() if value is not None})


FIELDS: Final = frozenset(field.name for field in fields(CustomRequest))


def parse_arguments(text: str, name: str) -> tuple[str, ...]:
    """Split options into words at spaces outside of quotes. Backslashes stay, for Windows paths."""
    lexer = shlex.shlex(text, posix=True)
    lexer.whitespace_split, lexer.commenters, lexer.escape = True, "", ""
    try:
        return tuple(lexer)
    except ValueError as problem:
        # The text is not repeated, because it may contain a secret.
        raise UsageError(f"{name} has a quotation mark that is not closed. Close it.") from problem


def parse_host(text: str, name: str) -> str:
    """Accept any address, because a locustfile's client decides what it means."""
    if not text.strip() or not text.isprintable():
        raise bad_value(
            name, text, "the address of your application, such as http://127.0.0.1:8000"
        )
    return text.strip()
