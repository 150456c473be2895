"""What a run on the built-in store must undo: `Record.original`, with types."""

import json
import os
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from shlex import join, quote
from typing import Final, NamedTuple, Self

import msgspec

from orchestration.engines.kv.client import TOKEN_VARIABLE, Delays
from orchestration.engines.kv.record import QUESTION_KEY, RECORD_KEY
from orchestration.text import exact

QUORUM: Final = "write_quorum"
ANY_DELAYS: Final = "any"
"""In `Record.expected`, while a node's delays are being changed."""
PLAIN_KEY: Final = re.compile(r"key-[0-9]+")
# As from `value_maker`.
_TEST_VALUE: Final = re.compile(r"[0-9a-f]{16}-[0-9a-f]{10}\.*")


class NodeDelays(msgspec.Struct):
    """A node's link delays. A restart changes its ID, and resets them."""

    start_id: str
    delays: Delays

    @property
    def text(self) -> str:
        return msgspec.json.encode(self).decode()

    @property
    def range(self) -> str:
        return f"{exact(self.delays.min_delay_ms)} to {exact(self.delays.max_delay_ms)} ms"

    def by_hand(self, url: str) -> str:
        delays = self.delays
        values = {"min_delay_ms": delays.min_delay_ms, "max_delay_ms": delays.max_delay_ms}
        links = {"links": delays.links} if delays.links else {}
        return _post(quote(f"{url}/admin/delays"), {**values, **links})


class Original(NamedTuple):
    """The owner's settings, and how to recognize the run's keys.

    Attributes:
        tag: a text in each of those keys.
        has_plain_keys: whether they lack the tag, because the owner had no `PLAIN_KEY`.
        isolates: whether the run isolates nodes.
        delays: those that the run has changed, by the node's URL.
    """

    k: int | None
    tag: str
    has_plain_keys: bool
    isolates: bool
    delays: Mapping[str, NodeDelays]

    @classmethod
    def of(cls, setting: Mapping[str, str]) -> Self:
        """Leave out what is invalid, because any client of the store can write a record."""
        delays = {}
        for name, text in setting.items():
            with suppress(msgspec.MsgspecError):
                delays[name] = msgspec.json.decode(text, type=NodeDelays)
        k, tag = setting.get(QUORUM, ""), setting.get("tag", "")
        return cls(
            k=int(k) if k.isdecimal() else None,
            tag=tag,
            has_plain_keys=setting.get("has_plain_keys") == "true",
            isolates=setting.get("isolates") == "true",
            delays=delays,
        )

    def as_setting(self) -> dict[str, str]:
        return {
            QUORUM: str(self.k),
            "tag": self.tag,
            "has_plain_keys": json.dumps(self.has_plain_keys),
            "isolates": json.dumps(self.isolates),
            **{url: node.text for url, node in self.delays.items()},
        }

    def is_test_key(self, key: str, value: str) -> bool:
        if self.has_plain_keys:
            return bool(PLAIN_KEY.fullmatch(key) and _TEST_VALUE.fullmatch(value))
        return bool(self.tag) and self.tag in key

    def by_hand(self, urls: Sequence[str]) -> str:
        """Return commands for a POSIX shell, given the nodes of which one will be the leader."""
        node = quote(urls[0]) if len(urls) == 1 else "$node"
        lines = []
        if self.isolates:
            lines.append(_post(f"{node}/admin/isolation", {"isolated": False}))
        if self.k is not None:
            lines.append(_post(f"{node}/admin/quorum", {QUORUM: self.k}))
        if self.tag:
            pattern = f'"[a-z0-9-]*{self.tag}[a-z0-9-]*":'
            if self.has_plain_keys:
                pattern = f'"{PLAIN_KEY.pattern}":"{_TEST_VALUE.pattern}"'
            lines.append(
                f"dump=$({curl_command()} -fS {node}/dump) && "  # a pipeline would hide its failure
                f'printf %s "$dump" | grep -oE {quote(pattern)} | cut -d \'"\' -f 2 | '
                f"xargs -I KEY curl -s -X DELETE {node}/kv/KEY"
            )
        lines.append(f"curl -s -X DELETE {node}/kv/{QUESTION_KEY} {node}/kv/{RECORD_KEY}")
        if len(urls) > 1:
            lines = [f"for node in {join(urls)}; do {line}; done" for line in lines]
        return "\n".join([*(node.by_hand(url) for url, node in self.delays.items()), *lines])


def curl_command() -> str:
    if os.environ.get(TOKEN_VARIABLE):  # as an argument, other users could read it
        require = f': "${{{TOKEN_VARIABLE}:?}}"'  # curl exits with 0 after a refusal
        return f'{require} && echo "Authorization: Bearer ${TOKEN_VARIABLE}" | curl -s -H @-'
    return "curl -s"


def _post(url: str, values: Mapping[str, object]) -> str:
    body = quote(json.dumps(values))
    return f"{curl_command()} -X POST {url} -H 'Content-Type: application/json' -d {body}"
