"""Takes a `Site` to its memo, and runs every command that the memo suggests."""

import itertools
import os
import re
import shlex
import sys
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

from orchestration.engines.interface.managers import MANAGERS
from tests.cluster.nodes import wait_until
from tests.forked_commands import run_to_end
from tests.orchestration.engines.runbooks.memos import Memo
from tests.orchestration.engines.runbooks.sites import SITES, shell
from tests.orchestration.engines.runbooks.stock import HOST, blocked, frozen
from tests.without_charts import command_line

SHORT = ("--trials", "2", "--duration", "1s", "--warmup", "0s", "--rate", "30")
NO_FAULT = ("--yes", "--trigger", "true", "--expect", "no-failover", "--settle", "1s")
HOSTED_USER = """
from locust import HttpUser, task

class Visitor(HttpUser):
    host = "http://127.0.0.1:{port}"

    @task
    def visit(self):
        self.client.get("/")
"""
FALSE_OF_HIDDEN = re.compile(r"asynchronous|any failover can lose|standby .* flushed|--set-quorum")


class Owner:
    def __init__(self, site, folder):
        self.site, self.folder = site, folder

    def run(self, *arguments):
        environment = {**os.environ, "COLUMNS": "1000", **self.site.variables}
        done = run_to_end(command_line(*arguments), environment, self.folder)
        output = f"\n{done.stderr}{done.stdout}"
        sys.stdout.write(f"\n$ quorumeter {shlex.join(arguments)}{output}")
        return output

    def measure(self, *arguments):
        """A busy machine can make any run inconclusive, so only its report shows that it ran."""
        output = self.run(*arguments)
        assert "\nReport: " in output
        assert "--resume" not in output
        return output

    def sweep(self):
        attach = ("--attach", self.site.url, "--yes") if self.site.url else ()
        return self.measure("sweep", *attach, *self.site.sweep_options, *SHORT)

    def refusal(self, *options):
        """Without a terminal, a sweep that reaches the confirmation says so."""
        output = self.run("sweep", "--attach", self.site.url, *options)
        assert "confirmation" not in output
        return output

    def memo(self):
        self.measure("advise")
        return Memo((self.folder / "reports" / "advice" / "summary.md").read_text("utf-8"))

    def run_suggestions(self, memo):
        for command in re.findall(r"(?:^|`)quorumeter ([^`\n]+)", memo.answer, re.MULTILINE):
            name, *arguments = shlex.split(command)
            if name == "drill":
                self.measure(name, *arguments, *NO_FAULT)
            elif arguments == ["--attach", "URL"]:
                self.sweep()
            elif "FILE" in arguments:
                self._sweep_application(arguments)
            else:  # a sweep with more trials
                assert "quorumeter: " not in self.run(name, *arguments, "--dry-run")

    def _sweep_application(self, arguments):
        """Where clients choose k, the command needs a real application, and is only checked."""
        options = dict(itertools.pairwise(self.site.sweep_options))
        values = {"URL": self.site.url, "FILE": "visitor.py", "N": "10"}
        values["CMD"] = options.get("--set-quorum", "true")
        if self.site.url.startswith(("valkey", "redis")):
            values["URL"] += "?replicas=0"
        filled = [values.get(word, word) for word in arguments]
        handler = partial(SimpleHTTPRequestHandler, directory=self.folder)
        with ThreadingHTTPServer((HOST, 0), handler) as server:
            (self.folder / "visitor.py").write_text(HOSTED_USER.format(port=server.server_port))
            threading.Thread(target=server.serve_forever).start()
            try:
                if "true" in filled:
                    assert "quorumeter: " not in self.run("sweep", *filled, "--dry-run")
                else:
                    self.measure("sweep", *SHORT, *filled, "--trials", "1", "--yes")
            finally:
                server.shutdown()

    def is_accepted(self, pastes):
        try:
            for paste in pastes:
                self.site.paste(paste)
        except AssertionError as error:
            sys.stdout.write(f"{error}\n")
            return False
        return True

    def follow(self, memo, heading, k):
        """A manager's steps have no code, so its imitation sets k."""
        if self.site.set_quorum:
            shell(self.site.set_quorum, self.folder, QUORUMETER_K=str(k), **self.site.variables)
        assert heading not in memo.sections or self.is_accepted(memo.pastes(heading))


def check_memo(engine, manager, followers, folder):
    with SITES[engine](engine, manager, followers, folder) as site:
        owner = Owner(site, folder)
        known = MANAGERS.get("rds" if manager == "aurora" else manager)
        if known and known.is_service and (engine, manager) != ("postgres", "azure"):
            can_sweep = engine == "postgres" and manager != "aurora"
            _check_hidden(owner, known.title, can_sweep=can_sweep)
        else:
            _check_setting(owner, known.title if known else "")


def _check_setting(owner, title):
    owner.sweep()
    memo = owner.memo()
    assert "(k=1)" in memo.answer.splitlines()[0]
    assert re.search("block|fail|times? out|reject", memo.results["New risk"])
    assert title in memo.results["New risk"]
    assert memo.results["After a failover"]
    if title == MANAGERS["azure"].title:  # a read replica cannot replace its one standby
        assert "commits block" in memo.results["After a failover"]
    assert memo["If writes block"].strip()
    owner.follow(memo, "Change", 1)
    if "Verify" in memo.sections:
        wait_until(lambda: owner.is_accepted(memo.pastes("Verify")), "Verify to pass", 60)
    owner.run_suggestions(memo)
    if servers := owner.site.servers:
        standbys = range(1, len(servers.nodes))
        with frozen(servers, *standbys), blocked(servers.sql, 0, "CREATE TABLE orders ();"):
            owner.follow(memo, "If writes block", 0)
    else:
        owner.follow(memo, "If writes block", 0)
    owner.follow(memo, "Undo", 0)


def _check_hidden(owner, title, *, can_sweep):
    if can_sweep:
        assert f"{title} manages" in owner.refusal("--k", "0,1")
        output = owner.sweep()
    else:
        assert "`quorumeter drill`" in owner.refusal()
        output = owner.measure("drill", owner.site.url, *NO_FAULT)
    assert title in output
    assert not FALSE_OF_HIDDEN.search(output)
    memo = owner.memo()
    assert memo.answer.startswith(f"# {title} manages this cluster's replication, and k is unknown")
    assert re.search("can block.*can lose", memo.results["Risk"])
    assert ("the mean was" in memo.results["Latency"]) == can_sweep
    text = " ".join([memo.answer, *memo.sections.values()])
    assert not FALSE_OF_HIDDEN.search(text)
    assert "k=0" not in text
    assert not {"Change", "Verify", "Undo"} & memo.sections.keys()
    owner.run_suggestions(memo)
