"""Random sequences of actions on Locust's page and the live page.

After each action, both pages and the nodes must agree on the leader, on k, and on whether a load
runs. At most one of the four nodes has a fault, so that every k of the sequence has a quorum.
"""

import random
import re
from contextlib import closing

import pytest
from playwright.sync_api import expect

from tests.browser.both_pages import BothPages, Nodes
from tests.cluster.nodes import ROOT, wait_until
from tests.cluster.web import playing, table

QUORUMS = (0, 1, 2)
REPAIRS = {"Kill": "Start", "Freeze": "Resume", "Partition": "Reconnect"}
WORKLOADS = {
    "built-in": (),
    "locustfile": ("-f", ROOT / "locustfiles" / "http_user.py"),
    "postgres": ("--engine", "postgres"),
}
# More than the entries that a change of k or a promotion adds to a log.
LOAD_ENTRIES = 8
# Two responses to the live page are 0.3 s apart.
QUIET_POLLS = 3


class Sequence:
    """The actions, and a model of what they lead to."""

    def __init__(self, workload, web, pages, nodes, seed):
        self.web, self.pages, self.nodes = web, pages, nodes
        self.random = random.Random(seed)
        self.is_store = workload != "postgres"
        self.has_users = workload == "locustfile"
        self.load_group = "Users" if self.has_users else "Writes/s"
        self.loads = ("5", "20") if self.has_users else ("10", "50")
        self.leader, self.k, self.load = "leader", 1, "0"
        self.fault = None  # the node and the button that has caused it

    @property
    def actions(self):
        return [
            self.choose_k,
            self.choose_load,
            self.switch_off,
            self.stop,
            self.start,
            self.start_with_k,
            self.edit,
            self.refused_edit,
            self.refused_start,
            self.compare,
            self.follower_fault,
            self.repair,
            self.fail_over,
            self.start_from_a_form_that_predates_a_failover,
        ]

    # --- actions in the tab ---

    def choose_k(self):
        self.pages.click("Write quorum k", str(self.draw_k()))

    def choose_load(self):
        self.load = self.random.choice([load for load in self.loads if load != self.load])
        self.pages.click(self.load_group, self.load)

    def switch_off(self):
        self.ensure_load()
        self.end_load(lambda: self.pages.click(self.load_group, "off"))

    def compare(self):
        self.ensure_load()
        self.repair()  # otherwise the check waits for the missing node
        counts, line = self.request_counts(), self.pages.live.locator("#parity").inner_text()
        self.pages.live.get_by_text("Compare now").first.click()
        self.expect_match_instead_of(line)
        self.check()
        self.assert_rows_kept(counts)

    def follower_fault(self):
        self.repair()
        name = self.random.choice([name for name in self.nodes.urls if name != self.leader])
        self.inject(name, self.random.choice([*REPAIRS]))

    def repair(self):
        if self.fault:
            name, button = self.fault
            self.pages.click(name, REPAIRS[button])
            self.fault = None
            expect(self.pages.card(name).locator("p").first).to_have_class("good", timeout=90_000)
            self.check()

    def fail_over(self):
        self.ensure_load()
        self.repair()
        counts = self.request_counts()
        self.replace_leader(self.pages.click)
        self.check()
        self.assert_rows_kept(counts)

    # --- actions on Locust's page ---

    def stop(self):
        self.ensure_load()
        self.end_load(self.pages.button("Stop").click)

    def start(self, **fields):
        self.open_new()
        self.submit_load(**fields)

    def start_with_k(self):
        self.open_new()
        self.submit_load(writeQuorum=self.draw_k())

    def start_from_a_form_that_predates_a_failover(self):
        self.repair()
        self.open_new()
        old_host = self.pages.form.locator("[name=host]").input_value()
        actions = {"Partition": "isolate", "Kill": "kill", "Promote": "lead"}
        actions |= {"Force promotion": "force", "Fail over": "replace"}
        self.replace_leader(lambda name, button: self.web.click(actions[button], name))
        # A program, or a page in the background, would still send the old address.
        self.pages.form.locator("[name=host]").evaluate(
            "(input, host) => input.form.addEventListener('submit', () => input.value = host)",
            old_host,
        )
        self.submit_load()

    def edit(self):
        self.ensure_load()
        self.pages.open_form("Edit")
        self.submit_load(writeQuorum=self.draw_k())

    def refused_edit(self):
        self.ensure_load()
        self.pages.open_form("Edit")
        self.refuse()

    def refused_start(self):
        self.open_new()
        self.refuse()

    # --- their parts ---

    def draw_k(self):
        self.k = self.random.choice([k for k in QUORUMS if k != self.k])
        return self.k

    def ensure_load(self):
        if self.load == "0":
            self.choose_load()
            self.check()

    def end_load(self, click):
        line = self.pages.live.locator("#parity").inner_text()
        click()
        self.load = "0"
        if not self.fault:
            self.expect_match_instead_of(line)

    def expect_match_instead_of(self, line):
        expect(self.pages.live.locator("#parity")).not_to_have_text(line)
        expect(self.pages.live.locator("#parity")).to_contain_text("all 3")

    def open_new(self):
        if self.load != "0":
            self.stop()
        self.pages.open_form("New")

    def submit_load(self, **fields):
        self.load = self.random.choice(self.loads)
        size = {"userCount": self.load, "spawnRate": 50} if self.has_users else {"rate": self.load}
        self.pages.submit(**size, **fields)
        expect(self.pages.form).to_have_count(0)

    def refuse(self):
        """The valid field beside the invalid one must have no effect either."""
        size = "userCount" if self.has_users else "rate"
        valid_k = str((self.k + 1) % len(QUORUMS))
        fields, reason = self.random.choice([
            ({"writeQuorum": "9", size: 7}, "from 0 to 3"),
            ({"writeQuorum": "abc", size: 7}, "from 0 to 3"),
            ({"writeQuorum": valid_k, size: "1.2" if self.has_users else "abc"}, "number"),
        ])  # fmt: skip
        self.pages.submit(**fields)
        expect(self.pages.form.get_by_role("alert")).to_contain_text(reason)
        self.pages.close_form()

    def inject(self, name, button, click=None):
        (click or self.pages.click)(name, button)
        self.fault = name, button
        self.web.until(lambda state: self.card_of(state, name)["state"] != "up")

    def replace_leader(self, click):
        """A partitioned old leader keeps claiming to lead, until a later action repairs it."""
        old = self.leader
        if self.is_store:
            if button := self.random.choice(["Partition", "Partition", "Kill", None]):
                self.inject(old, button, click)
            new = self.random.choice([name for name in self.nodes.urls if name != old])
            self.promote(new, click)
        else:
            self.inject(old, "Kill", click)
            self.web.until(lambda state: "replace" in self.card_of(state, old)["actions"])
            click(old, "Fail over")
        leaders = wait_until(
            lambda: self.true_leader()[0] not in {None, old} and self.true_leader(),
            "a new leader",
            60,
        )
        self.leader = leaders[0]

    def promote(self, name, click):
        def is_decided(state):
            return self.card_of(state, name)["leads"] or (state["problem"] and not state["pending"])

        def leads_or_is_tried_again():
            """On a busy machine, an attempt can time out."""
            state = self.web.shown()
            card = self.card_of(state, name)
            if is_decided(state) and not card["leads"]:
                self.web.click("force" if "force" in card["actions"] else "lead", name)
            return card["leads"]

        click(name, "Promote")
        if "force" in self.card_of(self.web.until(is_decided), name)["actions"]:
            click(name, "Force promotion")
        wait_until(leads_or_is_tried_again, f"{name} leads", 120)

    @staticmethod
    def card_of(state, name):
        return next(card for card in state["cards"] if card["name"] == name)

    def request_counts(self):
        rows = wait_until(lambda: table(self.web), "Locust has rows", 40)
        return {name: int(row["Request Count"]) for name, row in rows.items()}

    def assert_rows_kept(self, before):
        after = self.request_counts()
        assert all(after.get(name, 0) >= count for name, count in before.items()), (before, after)

    # --- the check ---

    def read_nodes(self):
        frozen = self.fault[0] if self.fault and self.fault[1] == "Freeze" else None
        return self.nodes.read(name for name in self.nodes.urls if name != frozen)

    def true_leader(self):
        claims = [(name, node) for name, node in self.read_nodes().items() if node.claims_to_lead]
        return max(claims, key=lambda claim: claim[1].epoch, default=(None, None))

    def check(self):
        self.check_live_page()
        self.check_locusts_page()
        self.check_nodes()

    def check_live_page(self):
        live = self.pages.live
        load = "off" if self.load == "0" else self.load
        for group, text in (("Write quorum k", str(self.k)), (self.load_group, load)):
            chosen = live.get_by_role("group", name=group).locator("[aria-pressed=true]")
            expect(chosen).to_have_text(text)
        leading = live.get_by_role("article").filter(has_text="★")
        expect(leading).to_have_attribute("aria-label", self.leader)
        # A replica check may wait for a node with a fault, but gives way to the next action.
        expect(live.locator("#pending")).to_have_text(re.compile(r"^$|: comparing the replicas$"))
        expect(live.locator("#parity .bad")).to_have_count(0)

    def check_locusts_page(self):
        pages = self.pages
        expect(pages.header("Status")).to_have_text("stopped" if self.load == "0" else "running")
        port = re.search(r":\d+", self.nodes.urls[self.leader])[0]
        expect(pages.header("Host")).to_contain_text(port)
        pages.open_form("New" if self.load == "0" else "Edit")
        quorum = pages.form.locator("[name=writeQuorum]")
        expect(quorum).to_have_attribute("placeholder", f"now {self.k}")
        expect(quorum).to_have_value("")
        if self.load != "0":
            size = "userCount" if self.has_users else "rate"
            expect(pages.form.locator(f"[name={size}]")).to_have_value(self.load)
        pages.close_form()

    def check_nodes(self):
        name, leader = self.true_leader()
        assert (name, leader.k) == (self.leader, self.k)
        if self.load == "0":
            wait_until(self.is_quiet, "no log grows", 40)
            return
        before = self.read_nodes()
        goal = leader.position + LOAD_ENTRIES
        wait_until(lambda: self.read_nodes()[name].position > goal, "the leader's log grows", 40)
        for other, node in self.read_nodes().items():
            if other != name and node.claims_to_lead and other in before:
                assert node.position == before[other].position, f"the deposed {other} gets writes"

    def is_quiet(self):
        before = self.read_nodes()[self.leader].position
        for _ in range(QUIET_POLLS):
            with self.pages.page.expect_response("**/cluster/state"):
                pass
        return self.read_nodes()[self.leader].position == before


def run_sequence(tool, new_page, workload, seed, rounds):
    """Each round has every action once, in a random order."""
    options = "--followers", "3", "--delay", "1:3", "--k", "1", *WORKLOADS[workload]
    with playing(tool, *options) as web, closing(Nodes(tool)) as nodes:
        page = new_page(str(web.base_url), viewport={"width": 1000, "height": 600})
        page.set_default_timeout(120_000)
        pages = BothPages(page)
        sequence = Sequence(workload, web, pages, nodes, seed)
        sequence.submit_load()
        pages.show_cluster()
        sequence.check()
        for _ in range(rounds):
            for action in sequence.random.sample(sequence.actions, len(sequence.actions)):
                print(action.__name__)  # noqa: T201 - pytest shows the sequence after a failure
                action()
                sequence.check()


def test_short_sequence(tool, new_page):
    run_sequence(tool, new_page, "built-in", seed=1, rounds=1)


@pytest.mark.parametrize("seed", [2, 3])
@pytest.mark.parametrize("workload", WORKLOADS)
def test_long_sequence(tool, new_page, require_server, workload, seed):
    if workload == "postgres":
        require_server("postgres")
    run_sequence(tool, new_page, workload, seed, rounds=3)
