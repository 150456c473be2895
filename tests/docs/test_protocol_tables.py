"""docs/store/protocol.md: its tables of messages and close codes match the code."""

import re

from kv_app.core import messages
from tests.docs.pages import ROOT, table_after

DOCS = ROOT / "docs" / "store"


def names_below(page, heading):
    """The names in the first column of a table."""
    rows = table_after(DOCS / page, heading)
    return [name.strip(" `") for row in rows for name in row[0].split(",")]


def test_close_codes_are_those_of_the_protocol():
    """Each code with which a channel is closed is in the table."""
    codes = {str(code) for name, code in vars(messages).items() if name.startswith("CLOSE_")}
    assert set(names_below("protocol.md", "Close codes")) == codes


def test_messages_are_those_of_the_protocol():
    """Each message of the channel is in its table, with its fields in wire order."""
    rows = table_after(DOCS / "protocol.md", "Messages")
    written = {row[1].strip("`"): re.findall(r"`(\w+)`", row[3]) for row in rows}
    message_types = (*messages.LeaderMessage.__args__, *messages.FollowerMessage.__args__)
    assert written == {
        message_type.__name__: list(message_type.__struct_fields__)
        for message_type in message_types
    }
