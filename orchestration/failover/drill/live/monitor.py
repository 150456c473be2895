"""A running drill: its clients, a check after each outage, and the live view."""

import math
import textwrap
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import ExitStack, closing, suppress
from datetime import timedelta
from typing import Final, Self

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.text import Text

from orchestration.config.target import mask_passwords
from orchestration.engines.interface.probe import Probe, ProbeError, Symptom
from orchestration.engines.interface.server import Relation
from orchestration.errors import QuorumeterError
from orchestration.failover.drill.analysis.outages import SHARING_NS, Outage
from orchestration.failover.drill.analysis.roster import Roster
from orchestration.failover.drill.analysis.series import LEAD_NS
from orchestration.failover.drill.live import table
from orchestration.failover.drill.live.application import Application
from orchestration.failover.drill.live.pool import MAX_POOL
from orchestration.failover.drill.live.reader import Reader
from orchestration.failover.drill.live.trigger import Held, output_of, run_trigger
from orchestration.failover.drill.live.writers import Writers
from orchestration.failover.drill.records import NS_PER_S, Check, DrillRun, Prompt, Setting, size
from orchestration.failover.drill.sentences import SYMPTOMS, short_name
from orchestration.load.contract.request_log import clock_ns
from orchestration.runner.progress import REFRESH_PER_S
from orchestration.system.messages import print_message
from orchestration.text import count, exact, seconds

# The first trigger waits for this long, so that the pool is open and there are writes to lose.
WARMUP_S: Final = 2.0
# A check waits until writes have been succeeding for this long, and so does its repetition.
CHECK_AFTER_NS: Final = NS_PER_S
# The user is told once if less than this fraction of --rate is achieved for this long.
MIN_RATE_FRACTION: Final = 0.8
RATE_WINDOW_S: Final = 5.0
SETTING_TIMEOUT_S: Final = 10.0
MAX_OUTAGES: Final = 1_000
SHOWN_OUTAGES: Final = 5
SHOWN_ERROR_CHARACTERS: Final = 90


class Monitor:
    """The clients run while this is entered. Checks and messages happen only within `wait`."""

    def __init__(self, run: DrillRun, probe: Probe, reader: Probe | None, console: Console) -> None:
        self._run, self._plan, self._probe = run, run.manifest.plan, probe
        self._reader_probe, self._console = reader, console
        self._origin_ns = clock_ns()
        self._roster = Roster()
        self._check: Future[Check] | None = None
        # The end of the last outage for which a check was started, and for which one succeeded.
        self._checking_ns = self._checked_ns = 0
        self._retry_ns = self._split_since_ns = 0
        self._has_said_down = self._is_ending = False
        self._said: set[object] = set()
        self._window_start = 0.0, 0  # a time, and the number of acknowledged writes then
        self._lost: int | None = None
        self._reader: Reader | None = None
        self.application: Application | None = None
        # When the wait for the application ends. It is not renewed until the application recovers.
        self._patience_ns: int | None = None

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            if self._reader_probe:
                self._reader = Reader(self._reader_probe, self._run, self._roster, self.now_ns)
                stack.callback(self._reader.stop)
            on_ack = self._reader.expect if self._reader else lambda _: None
            self._writers = Writers(self._probe, self._run, self._roster, self.now_ns, on_ack)
            stack.callback(self._writers.stop)
            self._tracker = self._writers.tracker
            if self._plan.workload:
                self.application = Application(self._run, self._origin_ns, self._tracker.outages)
                stack.callback(self.application.stop)
            # `is_terminal` is also true for a log file in CI with FORCE_COLOR.
            if self._console.is_terminal and self._console.file.isatty():
                view = Live(
                    get_renderable=self._render,
                    console=self._console,
                    refresh_per_second=REFRESH_PER_S,
                    transient=True,
                )
                stack.enter_context(view)
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def now_ns(self) -> int:
        return clock_ns() - self._origin_ns

    @property
    def known_until_ns(self) -> int:
        """No outage that is yet to be found can affect a request that ended before this time."""
        return self._tracker.last_ack_ns - LEAD_NS

    def say(self, text: str) -> None:
        print_message(self._console, f"{self._clock_time(self.now_ns())}  {text}")

    def wait(self, condition: Callable[[], bool], limit_s: float = math.inf) -> bool:
        """Return whether the condition came true within the time limit."""
        deadline_s = time.monotonic() + limit_s
        while not condition():
            if time.monotonic() > deadline_s:
                return False
            time.sleep(table.POLL_S)
            self._follow()
        return True

    def wait_until_up(self) -> None:
        """Let an outage end, unless it has outlasted the timeout, and let the new leader settle."""
        self._is_ending = True
        left_s = min(self._plan.timeout_s - self._silent_s(), self._left_s())
        if self._writers.is_down and left_s > 0:
            self.say(
                f"Waiting up to {math.ceil(left_s)} s for writes to resume, to measure the whole "
                "outage. Press Ctrl-C to stop waiting."
            )
        if self.wait(self.has_recovered, left_s):
            self._wait_for_application(" Press Ctrl-C to stop waiting.")

    def warm_up(self) -> None:
        """Wait until the application's usual behavior is known, if there is an application."""
        if self.application:
            self.say(f"Starting {count(self._plan.users, 'user')} of the application.")
            problem = "The application did not respond"
            self._expect(self.application.is_ready, problem, self.application.longest_warm_up_s)

    def _wait_for_application(self, hint: str = "") -> None:
        """Wait until the application runs steadily. A timeout is a result, and not an error."""
        is_caused = self._plan.expect == "no-failover" and self._run.trigger_ns() is not None
        if not (application := self.application) or not (self._tracker.outages or is_caused):
            return

        def is_settled() -> bool:
            return application.is_settled(self.known_until_ns)

        if self._patience_ns is None:
            self._patience_ns = self.now_ns() + round(self._plan.timeout_s * NS_PER_S)
        left_s = min((self._patience_ns - self.now_ns()) / NS_PER_S, self._left_s())
        if not is_settled() and left_s > 0:
            self.say(
                f"Waiting up to {math.ceil(left_s)} s for the application to run steadily.{hint}"
            )
        if self.wait(is_settled, left_s):
            self._patience_ns = None

    def watch(self) -> None:
        """Keep writing for ``--duration``, while the user causes the faults."""
        plan = self._plan
        task = "Trigger your failover now; press"
        if plan.is_about_reads:
            task = f"Reading each row from {plan.reader_url}. Press"
        elif plan.expect == "no-failover":
            task = "Cause the fault now; press"
            self._run.add(Prompt(self.now_ns()))
        self.say(f"Writing {exact(plan.rate_per_s)} rows/s. {task} Ctrl-C to finish.")
        end_s = time.monotonic() + plan.duration_s
        while not self.wait(lambda: time.monotonic() > end_s, plan.settle_s):
            self._record_setting()

    def run_rounds(self, held: Held) -> None:
        """Run the trigger as often as planned, and wait each time for an outage and its end."""
        plan = self._plan
        self._expect(lambda: self._writers.steady_s >= WARMUP_S, "Writes did not begin", WARMUP_S)
        for number in range(1, plan.times + 1):
            self._record_setting()
            self._run_round(number, held)

    def _record_setting(self) -> None:
        """After an outage, read how the leader replicates now. A failure leaves that unknown."""

        def read() -> Setting:
            with closing(table.open_leader(self._probe, self._writers.has_ended)) as session:
                return table.read_setting(session, self._roster, self._tracker.last_ack_ns)

        if self._tracker.outages and not self._writers.is_down:
            reading = table.in_background(read)
            if self.wait(reading.done, SETTING_TIMEOUT_S):
                with suppress(ProbeError):
                    self._run.add(reading.result())

    def _run_round(self, number: int, held: Held) -> None:
        writers = self._writers
        settle_s = self._plan.settle_s
        before_ns = self._last_outage_ns()
        self.say(f"Round {number} of {self._plan.times}: running the trigger.")
        run_trigger(self._run, number, self._probe.secret, self.now_ns, self._wait_in_round, held)
        self.say("The trigger has finished.")
        if self._plan.expect != "no-failover":
            self._expect(
                lambda: writers.is_down or self._last_outage_ns() > before_ns,
                f"In round {number}, no outage began",
                details="If the fault should cause none, pass --expect no-failover. "
                + output_of(self._run, number),
            )
        # After a long trigger, the other nodes may still need time to rejoin.
        self._wait_in_round(lambda: False, settle_s)
        self._expect(
            lambda: writers.steady_s >= settle_s and self._checked_ns == self._last_outage_ns(),
            f"In round {number}, the database did not recover",
            settle_s,
        )
        self._wait_for_application()

    def _expect(
        self, condition: Callable[[], bool], problem: str, extra_s: float = 0.0, details: str = ""
    ) -> None:
        if not self._wait_in_round(condition, self._plan.timeout_s + extra_s):
            limit = f"--timeout ({exact(self._plan.timeout_s)} s)"
            raise QuorumeterError(f"{problem} within {limit}. {details}".rstrip())

    def _wait_in_round(self, condition: Callable[[], bool], limit_s: float) -> bool:
        left_s = self._left_s()
        if not (holds := self.wait(condition, min(limit_s, left_s))) and left_s <= limit_s:
            raise QuorumeterError(
                f"The drill reached --duration ({exact(self._plan.duration_s)} s) before its last "
                "round had ended."
            )
        return holds

    def _left_s(self) -> float:
        """The time until the hard end that a drill with a trigger has."""
        return self._plan.duration_s - self.now_ns() / NS_PER_S if self._plan.trigger else math.inf

    def _silent_s(self) -> float:
        return (self.now_ns() - self._tracker.last_ack_ns) / NS_PER_S

    def _last_outage_ns(self) -> int:
        outages = self._tracker.outages  # it only grows
        return outages[-1].end_ns if outages else 0

    def has_recovered(self) -> bool:
        """Whether writes have been succeeding for a while, even if in a split brain."""
        if self._writers.is_down:
            return False
        last_ack_ns = self._tracker.last_ack_ns
        end_ns = self._last_outage_ns()
        return not end_ns or last_ack_ns - end_ns >= CHECK_AFTER_NS

    def _say_once(self, subject: object, text: str) -> None:
        if subject not in self._said:
            self._said.add(subject)
            self.say(text)

    def _check_clients(self) -> None:
        """Raise the error that has ended a client's thread or process, if any."""
        if self._writers.crash:
            raise self._writers.crash
        if self._reader and self._reader.crash:
            raise self._reader.crash
        if self.application:
            self.application.check_running()

    def _follow(self) -> None:
        self._check_clients()
        outages = self._writers.outages
        if sum(len(outage.gaps) for outage in outages) > MAX_OUTAGES:
            raise QuorumeterError(f"The drill stopped at its limit of {MAX_OUTAGES:,} outages.")
        if (is_down := self._writers.is_down) and not self._has_said_down:
            self.say(f"Writes are failing: {self._symptom()}.")
        self._has_said_down = is_down or (self._has_said_down and not self.has_recovered())
        self._watch_rate()
        if self._check and self._check.done():
            self._collect(self._check)
        if not outages or is_down or self._is_ending:
            self._split_since_ns = self.now_ns()
            return
        self._watch_split_brain(last := outages[-1], len(outages))
        is_due = self._tracker.last_ack_ns - max(last.end_ns, self._retry_ns) >= CHECK_AFTER_NS
        # A check that hangs on a former leader is abandoned.
        if is_due and last.end_ns > (self._checking_ns if self._check else self._checked_ns):
            self._announce_outages()
            self._checking_ns, self._check = last.end_ns, table.in_background(self._read_back)

    def _watch_split_brain(self, outage: Outage, number: int) -> None:
        """Say it only once the old server's writes have had time to reach the new one."""
        if not outage.split_brain_ns:
            self._split_since_ns = self.now_ns()
        elif self.now_ns() - self._split_since_ns > SHARING_NS:
            text = f"Split brain: the old server ({self._name(outage.old_server)}) still "
            self._say_once(("split brain", number), f"{text}acknowledges writes.")

    def _name(self, server: str, other: str = "") -> str:
        return short_name(server, other, self._writers.logins.addresses)

    def _watch_rate(self) -> None:
        (start_s, before), now_s = self._window_start, self.now_ns() / NS_PER_S
        if (window_s := now_s - start_s) < RATE_WINDOW_S:
            return
        self._window_start = now_s, self._writers.history.acknowledged
        writes = self._writers.history.acknowledged - before
        is_slow = writes + 1 < MIN_RATE_FRACTION * self._plan.rate_per_s * window_s
        if is_slow and self._writers.steady_s >= window_s:
            self._say_once(
                "rate",
                f"Only {writes / window_s:.0f} of {exact(self._plan.rate_per_s)} writes/s are "
                f"achieved, because writes take too long for {MAX_POOL} connections.",
            )

    def _announce_outages(self) -> None:
        for number, outage in enumerate(self._writers.outages, 1):
            is_service = bool(self._run.manifest.service)
            relation = self._roster.relation_across(outage, is_service=is_service)
            server = "the same server"
            if relation is Relation.OTHER_NODE:
                server = f"a new server ({self._name(outage.new_server, outage.old_server)})"
            elif relation is Relation.UNKNOWN:
                server = "a server that may or may not be the same"
            self._say_once(
                ("outage", outage.end_ns),
                f"Outage {number} began at {self._clock_time(outage.start_ns)} and lasted "
                f"{seconds(outage.downtime_s)}. Writes resumed on {server}.",
            )

    def _read_back(self) -> Check:
        with closing(table.open_leader(self._probe, self._writers.has_ended)) as session:
            check = self._writers.history.outcomes.check(session, self._roster)
            with suppress(ProbeError):
                self._run.add(table.read_setting(session, self._roster, check.at_ns))
            return check

    def _collect(self, future: Future[Check]) -> None:
        self._check, self._retry_ns = None, self.now_ns()
        try:
            self._run.add(check := future.result())
        except ProbeError as problem:
            text = f"The check for lost writes failed ({self._short(problem)}). Trying again."
            self._say_once(("check", self._checking_ns), text)
            return
        self._checked_ns, self._lost = self._checking_ns, size(check.lost)
        self.say(f"Checked on a new connection: {count(self._lost, 'write')} lost so far.")

    def _short(self, error: object) -> str:
        text = mask_passwords(error, self._probe.secret)
        return textwrap.shorten(text, SHOWN_ERROR_CHARACTERS, placeholder=" ...")

    def _symptom(self) -> str:
        failure = self._writers.history.last_failure
        if failure is None or failure.end_ns < self._tracker.last_ack_ns:
            return "no response"
        return f"{SYMPTOMS[failure.symptom or Symptom.ERROR]} ({self._short(failure.error)})"

    def _clock_time(self, at_ns: int) -> str:
        return f"{self._run.manifest.began_at + timedelta(seconds=at_ns / NS_PER_S):%H:%M:%S}"

    def _render(self) -> RenderableType:
        server, outages = self._tracker.server, self._writers.outages
        state = Text(f"Writing to {self._name(server)}" if server else "Connecting", "green")
        if self._writers.is_down:
            state = Text(f"Down for {self._silent_s():.1f} s: {self._symptom()}", "bold red")
        state.no_wrap, state.overflow = True, "ellipsis"
        last_ack = self._clock_time(self._tracker.last_ack_ns) if server else "none"
        totals = [
            f"Last acknowledged write: {last_ack}",
            f"{self._writers.history.acknowledged:,} acknowledged",
            count(len(outages), "outage"),
        ]
        if self._lost is not None:
            totals.append(f"{self._lost:,} lost")
        recent = [seconds(outage.downtime_s) for outage in outages[-SHOWN_OUTAGES:]]
        downtimes = [Text(f"Latest downtimes: {', '.join(recent)}", "dim")] if recent else []
        return Group(state, Text(" · ".join(totals)), *downtimes)
