"""docs/store/operations.md: its metrics, exit codes and log messages match the code."""

import asyncio
import re

import pytest

from kv_app.api.metrics import PREFIX, NodeCollector
from kv_app.core.membership import Role
from kv_app.main import EXIT_USAGE
from kv_app.replica.recovery import EXIT_STORAGE
from kv_app.roles.node import Node
from kv_app.settings import Settings
from tests.docs.pages import ROOT, table_after
from tests.docs.texts import TEXTS
from tests.features import needs_disk

FILE = ROOT / "docs" / "store" / "operations.md"
PAGE = FILE.read_text(encoding="utf-8")
ROLES = {"both", "leader", "follower", "with `DATA_DIR`"}
# The node passes these on from the operating system.
SYSTEM_ERRORS = ("No space left on device", "Input/output error")


def metrics_of(role, data_dir):
    """Returns the names of all metrics that a node exports in a role."""

    async def collect():
        urls = ("http://f1:1",) if role is Role.LEADER else ()
        node = Node(Settings(role=role, data_dir=data_dir, follower_urls=urls))
        node.start()
        families = list(NodeCollector(node).collect())
        await node.stop()
        return {
            f"{family.name}_total" if family.type == "counter" else family.name
            for family in families
        }

    return asyncio.run(collect())


@needs_disk
def test_metrics_on_the_page_are_those_that_each_role_has(tmp_path):
    """None is missing, none is invented, and each is said to be where it is."""
    rows = re.findall(r"^\| `(quorumeter_\w+)` \| ([^|]+) \| ", PAGE, re.MULTILINE)
    shown = dict(rows)
    assert len(shown) == len(rows)
    assert set(shown.values()) <= ROLES
    leads, follows = (metrics_of(role, None) for role in (Role.LEADER, Role.FOLLOWER))
    on_disk = metrics_of(Role.LEADER, tmp_path / "l") - leads
    assert metrics_of(Role.FOLLOWER, tmp_path / "f") - follows == on_disk
    expected = dict.fromkeys(on_disk, "with `DATA_DIR`")
    expected |= dict.fromkeys(leads & follows, "both")
    expected |= dict.fromkeys(leads - follows, "leader") | dict.fromkeys(
        follows - leads, "follower"
    )
    assert shown == expected


@needs_disk
def test_text_names_only_metrics_that_there_are(tmp_path):
    exported = metrics_of(Role.LEADER, tmp_path / "l") | metrics_of(Role.FOLLOWER, None)
    assert set(re.findall(rf"\b{PREFIX}\w+", PAGE)) <= exported


@pytest.mark.parametrize("code", [EXIT_USAGE, EXIT_STORAGE])
def test_exit_codes_are_on_the_page(code):
    assert re.search(rf"^\| {code} \| ", PAGE, re.MULTILINE)


def test_lines_of_the_log_are_written_by_the_code():
    """A user who looks up a message finds it. An ellipsis stands for a variable part."""
    shown = [row[0].strip("`") for row in table_after(FILE, "Disk failures")]
    (waiting,) = re.findall(r"leader logs `([^`]+)`", PAGE)
    shown.append(waiting)
    parts = [part.strip() for line in shown for part in line.split("…")]
    texts = "\n".join([*TEXTS, *SYSTEM_ERRORS])
    assert [part for part in parts if part not in texts] == []
