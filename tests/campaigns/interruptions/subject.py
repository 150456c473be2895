"""One command on one owner's cluster, which is interrupted and then judged."""

import itertools
import random
import signal
import subprocess
import threading
import time
from contextlib import suppress
from typing import NamedTuple

import httpx

from orchestration.system.polling import holds_within
from tests.campaigns.campaign import Violation
from tests.campaigns.interruptions import owner
from tests.campaigns.interruptions.proxy import OTHER, WRITE
from tests.cluster.tool import Tool
from tests.cluster.web import Web

GENTLE = ("SIGINT", "SIGTERM", "closed")
WAYS = (*GENTLE, "SIGKILL", "silent")
HANG_S = 60
RUN_LIMIT_S = 240
SETTLE_S = 5
TRIAL = ("--duration", "1", "--warmup", "0", "--seed", "1", "--rate", "10")
# Values of k that the owner does not have, and for which the server must be changed if it can be.
OTHER_K = {"postgres": "2", "mysql": "2", "kv": "2", "mariadb": "0", "etcd": "1"}


class Ending(NamedTuple):
    """``after_s`` counts from the interruption, and is None if the run never reached it."""

    exit_code: int
    output: str
    after_s: float | None


class Subject:
    def __init__(self, cluster, command, proxy, folder, choices: random.Random):
        self._cluster, self._command, self._proxy = cluster, command, proxy
        self._homes = (folder / f"run{number}" for number in itertools.count())
        self._choices = choices
        self._before = owner.snapshot(cluster)

    def find_statements(self, others):
        """Run undisturbed, and return every changing statement and some others."""
        ending = self._run(self._command)
        seen = self._proxy.seen
        self._require((WRITE, 1) in seen, "an undisturbed run wrote nothing", ending)
        self._require(self._is_as_before(), "an undisturbed run left a change", ending)
        changing = [each for each in seen if each[0] not in {WRITE, OTHER} or each == (WRITE, 1)]
        return changing + self._choices.sample(sorted({*seen} - {*changing}), others)

    def interrupt(self, statement, way):
        """Return how the cluster came to be as it began, and how long the command took to end."""
        ending = self._run(self._command, statement, way)
        case = f"after {way} at {statement}"
        if ending.after_s is None or way in GENTLE:
            self._require(self._is_as_before(), f"{case}, the cluster differs", ending)
            return "not reached" if ending.after_s is None else "unchanged", 0
        self._require(ending.after_s <= HANG_S, f"{case}, it took {ending.after_s:.0f} s", ending)
        if not holds_within(0.5, lambda: owner.snapshot(self._cluster) != self._before):
            return "unchanged", ending.after_s
        self._require(ending.exit_code != 0, f"{case}, it left a change and exited with 0", ending)
        printed = owner.steps_after("If this run is killed", ending.output)
        repair = self._repair_by_next_run(printed, case) if self._choices.random() < 0.5 else ""
        if not repair:
            owner.paste(self._cluster, printed)
        self._require(self._is_as_before(), f"{case}, the repair ({repair}) failed", ending)
        return repair or "pasted", ending.after_s

    def _repair_by_next_run(self, printed, case):
        ending = self._run("drill" if self._command == "drill" else "next")
        if owner.snapshot(self._cluster) == self._before:
            return "repaired"
        is_reported = ending.exit_code != 0 or self._command == "drill"
        self._require(is_reported, f"{case}, the next run left a change and exited with 0", ending)
        if "QUORUMETER_K=1" in ending.output:  # only the owner has the command
            owner.paste(self._cluster, printed[:1])
        owner.paste(
            self._cluster,
            owner.steps_after("(?:manually, run|resume it, run|remove it with)", ending.output),
        )
        self._require(self._is_as_before(), f"{case}, the next run did not name the rest", ending)
        return "named"

    def _is_as_before(self):
        return holds_within(SETTLE_S, lambda: owner.snapshot(self._cluster) == self._before)

    def _require(self, condition, problem, ending):
        if not condition:
            subject = f"{self._command} on {self._cluster.engine.name}"
            raise Violation(f"{subject}: {problem}.", ending.output.splitlines()[-40:])

    def _arguments(self, command):
        cluster, name = self._cluster, self._cluster.engine.name
        url = self._proxy.url_for(owner.plain_url(cluster, for_drill=command == "drill"))
        if command == "drill":
            return ["drill", url, "--yes", "--duration", "1", "--rate", "10"]
        options, k = ["--attach", url, "--engine", name, "--yes"], OTHER_K.get(name, "1")
        if command == "chaos":
            options += [f"--follower={self._proxy.url_for(node.url)}" for node in cluster.nodes]
            options += ["--allow-faults", "leader,follower1,follower2"]
            return ["chaos", *options, "--k", k, "--kills", "1", "--rate", "50"]
        if name == "kv" and command != "next":
            options += ["--delay", "1"]
        if name != "etcd":
            options += [
                "--k",
                {"sweep": "0,1" if k == "0" else f"0,{k}", "next": "1"}.get(command, k),
            ]
        if command == "set-quorum":
            options += ["--set-quorum", owner.quorum_command(cluster)]
        if command == "web":
            return ["web", *options]
        if command == "saturate":  # no rate meets this limit, so the search is short
            return ["saturate", *options, *TRIAL[:-2], "--start", "2", "--slo", "max < 0.001ms"]
        return ["sweep", *options, *TRIAL, "--trials", "1"]

    def _run(self, command, target=None, way=""):
        """Each run has an empty state folder, as a job in CI has."""
        tool, interrupted_s = Tool(next(self._homes)), []
        tool.home.mkdir()
        log = tool.home / "output"
        # The server may or may not receive a statement whose connection fails.
        is_delivered = way.startswith("SIG") or self._choices.random() < 0.7

        def hook(statement, forward, close):
            if statement == target:
                interrupted_s.append(time.monotonic())
                self._proxy.is_silent = way == "silent"
                if way == "closed":
                    close()
                elif way != "silent":
                    process.send_signal(signal.Signals[way])
            if statement != target or is_delivered:
                forward()

        self._proxy.reset(hook)
        with log.open("w") as output:
            process = subprocess.Popen(
                tool.command(*self._arguments(command)),
                env=tool.environment | owner.passwords(self._cluster),
                cwd=tool.home,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        watchdog = threading.Timer(RUN_LIMIT_S, process.kill)
        watchdog.daemon = True
        watchdog.start()
        if command == "web":
            self._use_page(process, log, interrupted_s)
        process.wait()
        after_s = time.monotonic() - interrupted_s[0] if interrupted_s else None
        has_hung = not watchdog.is_alive()
        watchdog.cancel()
        holds_within(HANG_S, lambda: not tool.processes())  # its load may write a little longer
        self._proxy.hook = lambda _statement, forward, _close: forward()
        if way:
            self._proxy.reset()
        ending = Ending(process.returncode, log.read_text("utf-8"), after_s)
        self._require(not has_hung, f"after {way} at {target}, it hung", ending)
        self._require(ending.exit_code != 70, f"after {way} at {target}, it crashed", ending)
        return ending

    def _use_page(self, process, log, interrupted_s):
        """Start the load, and press Ctrl-C when it has written or has been interrupted."""

        def is_over():
            is_impatient = interrupted_s and time.monotonic() > interrupted_s[0] + SETTLE_S
            return process.poll() is not None or bool(is_impatient)

        holds_within(RUN_LIMIT_S, lambda: is_over() or "\nhttp" in log.read_text("utf-8"))
        if not is_over():
            with suppress(httpx.HTTPError), Web(log.read_text("utf-8")) as web:
                rate = web.shown()["choices"]["load"][1]
                web.post("/cluster/click", json={"action": "load", "value": rate})
            holds_within(HANG_S, lambda: is_over() or (WRITE, 1) in self._proxy.seen)
        process.send_signal(signal.SIGINT)
