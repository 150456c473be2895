"""The status of a trial, which says whether its results are valid."""

from copy import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orchestration.latency.records.reasons import Code, Reason
from orchestration.latency.records.run import MachineUse, TrialLatency
from orchestration.latency.trials.audit import audit, core_wait_share, generator_share, usually_open
from orchestration.latency.trials.evidence import has_many_errors
from tests.orchestration.latency.trials.audited import GOOD, machine

# Writes are hardly ever on a link, and nodes wait for a core as long as they run.
CROWDED = replace(GOOD, link_wait_ms=4.9, machine=machine(waited=0.4, ran=0.4))


def late(*shares):
    """Latencies of which the generator has added these shares: of mean, p50, p95 and p99."""
    service_ms = [20 * (1 - share) for share in shares]
    return {
        "response_ms": TrialLatency(20, 20, 20, 20, 99),
        "service_ms": TrialLatency(*service_ms),
    }


SLOW = {"response_ms": TrialLatency(910, 91, 1_450, 1_500)}
# The store stood still for five seconds.
STALLED = dict.fromkeys(("response_ms", "service_ms"), TrialLatency(900, 90, 5_000, 5_000, 5_000))


def test_writes_that_no_follower_had_make_a_trial_invalid():
    """They were acknowledged, and would look like fast writes."""
    stamp, reason = audit(replace(GOOD, unconfirmed=1_234))
    assert stamp == "invalid"
    assert reason == Reason(Code.QUORUM_BYPASSED, {"writes": 1_234})


def test_a_failed_login_is_the_reason_even_if_it_made_every_request_fail():
    errors = {"GET /form": {"http_500": 1}, "POST /login": {"http_429": 7}}
    values = {"name": "POST /login", "error": "http_429", "failed": 7}
    finding = audit(replace(GOOD, start_errors=errors, samples=0))
    assert finding == ("invalid", Reason(Code.START_FAILED, values))


def test_a_little_stolen_time_is_not_blamed_for_crowded_cores():
    evidence = replace(GOOD, machine=MachineUse(crowded=0.9, stolen=0.01), link_wait_ms=0.0)
    assert audit(evidence)[1].code == Code.CPU_CONTENTION


def test_a_trial_that_went_well_is_ok():
    """The status is ok, and there is no reason."""
    assert audit(GOOD) == ("ok", None)


@pytest.mark.parametrize(
    ("changes", "stamp"),
    [
        ({"samples": 0}, "invalid"),
        ({"has_ended_early": True}, "invalid"),
        ({"parity": "error"}, "invalid"),
        ({"parity": "mismatch"}, "invalid"),
        ({"stored": 1_099}, "invalid"),
        ({"stored": 1_101}, "invalid"),
        (late(0.3, 0.3, 0.3, 0.3), "generator-bound"),
        ({"generator_cpu_share": 0.99}, "generator-bound"),
        ({"pause_ms": 20.0}, "generator-bound"),
        ({"samples": 970}, "invalid"),
        ({"dropped": 1, "completed": 999, "samples": 999}, "saturated"),
        ({"completed": 949, "samples": 949}, "saturated"),
        ({"open_at_start": 20, "open_at_end": 100, "usually_open": 60.0}, "saturated"),
        ({"link_wait_ms": 0.0, "machine": machine(0.4, 0.4)}, "machine-bound"),
        # The first rule that applies decides.
        ({"stored": 1_099, "generator_cpu_share": 0.99}, "invalid"),
        ({"samples": 970, "generator_cpu_share": 0.99}, "generator-bound"),
        ({"dropped": 50, **late(0.3, 0.3, 0.3, 0.3)}, "generator-bound"),
        ({"dropped": 50, "samples": 900}, "invalid"),
        ({"dropped": 50, "link_wait_ms": 0.0, "machine": machine(0.4, 0.4)}, "saturated"),
    ],
)
def test_an_invalid_trial_gets_a_status_and_a_reason(changes, stamp):
    """The generator's faults come before the rate's, and both before the machine's."""
    status, reason = audit(replace(GOOD, **changes))
    assert status == stamp
    assert reason is not None
    assert reason.describe()


@pytest.mark.parametrize(
    "changes",
    [
        {"samples": 990, **STALLED},
        {"send_delay_ms": TrialLatency(p99=149.0), **STALLED},
        {"completed": 951, "samples": 951},
        # The median can be quoted.
        late(0.1, 0.1, 0.9, 0.9),
        # Long delays fill the links in a trial without a warm-up.
        {"open_at_start": 0, "open_at_end": 100, "usually_open": 95.0},
        {"open_at_start": 90, "open_at_end": 105, "usually_open": 60.0},
        # A cluster that does not count, one with other clients, and a generator that does not.
        {"stored": None},
        {"stored": 5_000, "sent": None},
        {"stored": 900, "written": 0},
    ],
)
def test_a_stall_or_an_error_of_the_store_stays_ok(changes):
    """What the store does is a result, however bad it looks."""
    assert audit(replace(GOOD, **changes)) == ("ok", None)


@pytest.mark.parametrize(
    ("at_the_limit", "beyond", "reason"),
    [
        ({"completed": 950, "samples": 950}, {"completed": 949, "samples": 949}, "949 of 1,000"),
        ({"samples": 985}, {"samples": 984}, "16 of 1,000 requests failed (above 1%"),
        ({"generator_cpu_share": 0.95}, {"generator_cpu_share": 0.96}, "used 96% of a core"),
        ({"pause_ms": 12.5}, {"pause_ms": 13.0}, "took 13.0 ms between a response and the next"),
        (late(0.2, 0.3, 0.3, 0.3), late(0.21, 0.3, 0.3, 0.3), "at least 21% of the measured"),
        # 1.2 times what is usual and 10 are allowed, or 5% of the requests more than before.
        (
            {"usually_open": 50.0, "open_at_start": 0, "open_at_end": 70},
            {"usually_open": 50.0, "open_at_start": 0, "open_at_end": 71},
            "the backlog grew by 71 requests during the trial and ended at 71",
        ),
        (
            {"open_at_end": 70, "open_at_start": 20},
            {"open_at_end": 71, "open_at_start": 20},
            "the backlog grew by 51 requests during the trial and ended at 71",
        ),
        (
            {"link_wait_ms": 29.5, "machine": machine(0.4, 0.4)},
            {"link_wait_ms": 29.3, "machine": machine(0.4, 0.4)},
            "about 20% of the mean latency was spent waiting for a CPU",
        ),
        (
            {"send_delay_ms": TrialLatency(p99=50.0)},
            {"send_delay_ms": TrialLatency(p99=50.1)},
            "sent requests 50.1 ms late at p99 (the limit is 50.0 ms)",
        ),
        # The limit grows with slow links, and a handful of requests has no p99.
        (
            {"send_delay_ms": TrialLatency(p99=200.0), "link_wait_ms": 1_000.0},
            {"send_delay_ms": TrialLatency(p99=201.0), "link_wait_ms": 1_000.0},
            "(the limit is 200 ms)",
        ),
        (
            {"send_delay_ms": TrialLatency(p99=149.0), "headline_ok": 99},
            {"send_delay_ms": TrialLatency(p99=149.0), "headline_ok": 100},
            "sent requests 149 ms late",
        ),
    ],
)
def test_a_limit_is_allowed_and_exceeding_it_is_reported(at_the_limit, beyond, reason):
    """The limits of `audit` and `delivery`, each from both sides."""
    assert audit(replace(GOOD, **at_the_limit)) == ("ok", None)
    stamp, actual_reason = audit(replace(GOOD, **beyond))
    assert stamp != "ok"
    assert actual_reason is not None
    assert reason in actual_reason.describe()


@pytest.mark.parametrize(
    ("changes", "stamp"),
    [
        ({}, "generator-bound"),
        ({"service_ms": TrialLatency(900, 90, 1_400, 1_400), **SLOW}, "generator-bound"),
        ({"machine": MachineUse()}, "generator-bound"),
        ({"k": 0, "link_wait_ms": 0.0}, "generator-bound"),
        (late(0.1, 0.1, 0.9, 0.9), "generator-bound"),
        ({"dropped": 5}, "saturated"),
        ({"samples": 900}, "invalid"),
        ({"link_wait_ms": 0.0, "machine": machine(0.4, 0.4)}, "machine-bound"),
    ],
)
def test_a_trial_with_a_long_send_delay_is_not_ok(changes, stamp):
    """This holds even if the median looks fine. Any other problem still decides the status."""
    assert audit(replace(GOOD, send_delay_ms=TrialLatency(p99=149.0), **changes))[0] == stamp


def test_percentiles_with_too_few_samples_do_not_save_a_late_generator():
    """A p99 that is not reported anyway is no reason to call the trial valid."""
    few = replace(GOOD, headline_ok=400, **late(0.5, 0.5, 0.5, 0.0))
    assert audit(few)[0] == "generator-bound"
    assert audit(replace(few, headline_ok=1_000))[0] == "ok"


def test_responses_read_late_count_as_generator_lag():
    """Where the system does not say when an answer came, both latencies are too long."""
    read_late = TrialLatency(15, 15, 25, 30)
    assert audit(replace(GOOD, receive_delay_ms=read_late))[0] == "generator-bound"
    assert generator_share(replace(GOOD, receive_delay_ms=read_late), "p50") == 16 / 51
    assert generator_share(replace(GOOD, service_ms=TrialLatency()), "mean") == 0.0


@pytest.mark.parametrize(
    ("others", "remedy"),
    [
        ({}, "Reduce the load"),
        ({"throttled": 0.2, "stolen": 0.2}, "Reduce the load"),
        ({"throttled": 0.3}, "Raise the CPU limit"),
        ({"stolen": 0.3}, "Use a machine with dedicated cores"),
    ],
)
def test_cpu_contention_is_reported_with_a_remedy(others, remedy):
    """By who had the cores: the trial itself, nobody, or another guest of the host."""
    crowded = replace(CROWDED, machine=machine(0.4, 0.4, **others))
    stamp, reason = audit(crowded)
    assert stamp == "machine-bound"
    assert reason is not None
    assert reason.describe().startswith("about 45% of the mean latency was spent waiting")
    assert reason.remedy.startswith(remedy)


def test_followers_do_not_matter_where_no_write_waits_for_them():
    """With k=0 a write is answered before they have it."""
    crowded, use = replace(CROWDED, usually_open=0.5), machine(0.1, 0.3, followers_wait=0.7)
    assert core_wait_share(replace(crowded, k=0, machine=use)) == pytest.approx(0.25 * 0.9)
    assert core_wait_share(replace(crowded, k=1, machine=use)) == pytest.approx(0.8 / 1.4 * 0.9)
    alone = MachineUse(leader_wait=0.1, leader_run=0.3)
    assert core_wait_share(replace(crowded, k=0, machine=alone)) == pytest.approx(0.25 * 0.9)


def test_a_queue_that_grew_does_not_explain_itself():
    """At 20,000 writes/s for half a second, the store completed 7,700; the last took 2 s."""
    open_before, open_after = 1_699, 7_833
    rushed = replace(
        GOOD,
        offered=10_000,
        completed=10_000,
        samples=10_000,
        open_at_start=open_before,
        open_at_end=open_after,
        usually_open=usually_open(7_732, 0.929, 0.5),
    )
    assert audit(rushed)[0] == "saturated"
    assert usually_open(350, 0.05, 3.0) == 17.5


def test_a_write_waits_no_longer_than_in_its_own_turns():
    """A leader has ten more turns for each write, to send it to followers and to count them."""
    # As measured of a sweep's k=0: 4,000 turns a second, each some 25 us late.
    use = machine(0.1, 0.3, leader_turns=4_000.0, followers_turns=700.0)
    swept = replace(GOOD, k=0, usually_open=0.08, link_wait_ms=0.0, machine=use)
    swept = replace(swept, service_ms=TrialLatency(mean=0.24))
    assert core_wait_share(swept) == pytest.approx(0.025 / 0.6 / 0.24)
    with_quorum = replace(swept, k=1, machine=machine(0.1, 0.3, leader_turns=4_000.0))
    assert core_wait_share(with_quorum) == pytest.approx(0.25)  # nothing known of the followers'


def test_a_node_stall_is_not_cpu_contention():
    """Writes were open for long, but the nodes had little to do meanwhile."""
    use = machine(0.02, 0.07)
    stalled = replace(GOOD, link_wait_ms=0.5, usually_open=37.0, machine=use)
    assert core_wait_share(stalled) == pytest.approx(0.0013, abs=0.0001)


@pytest.mark.parametrize(
    "changes",
    [
        {"usually_open": 0.0, "machine": machine(0.05, 0.05)},  # all answers came after the window
        {"machine": machine(0.25, 0.25)},  # one or the other node always had work
    ],
)
def test_all_time_at_nodes_counts_where_no_queue_bounds_it(changes):
    """Then they wait half of the nine tenths that writes were not on links."""
    assert core_wait_share(replace(CROWDED, **changes)) == pytest.approx(0.45)


def test_a_write_that_was_only_on_links_waited_for_no_core():
    """However busy the machine is, and if chance makes the delays shorter than on average."""
    assert core_wait_share(replace(CROWDED, link_wait_ms=49.5)) == 0.0
    assert core_wait_share(replace(CROWDED, machine=machine(0.0, 0.0))) == 0.0


@pytest.mark.parametrize(
    "changes",
    [
        {"machine": MachineUse()},
        {"machine": MachineUse(leader_wait=0.9, leader_run=0.1)},
        {"service_ms": TrialLatency()},
    ],
)
def test_missing_machine_metrics_do_not_change_the_status(changes):
    """Nor is it taken for a good sign: reports say that the machine was not audited."""
    assert core_wait_share(replace(CROWDED, **changes)) is None
    assert audit(replace(CROWDED, **changes)) == ("ok", None)


def test_errors_that_tell_nothing_about_the_store_are_known_by_their_reason():
    """A search for the highest rate must not mistake them for errors of the store."""
    assert audit(replace(GOOD, has_ended_early=True)) == ("invalid", Reason(Code.ENDED_EARLY))
    assert audit(replace(GOOD, stored=7)) == (
        "invalid",
        Reason(Code.WRITES_MISSING, {"stored": 7, "written": 1_100}),
    )


@given(st.integers(0, 40), st.integers(1, 5_000))
def test_errors_are_many_only_if_statistically_significant(failed, samples):
    """More errors never make it better, and a share below the limit is never too much."""
    if has_many_errors(failed, samples):
        assert failed > 0.01 * (failed + samples)
        assert has_many_errors(failed + 1, samples)


def test_one_error_in_forty_requests_is_not_surely_more_than_one_percent():
    """A store that fails one in a hundred has one or more of them in a third of such trials."""
    assert not has_many_errors(1, 39)
    assert has_many_errors(3, 37)


def test_contention_of_a_custom_workload_does_not_depend_on_the_links():
    """Its requests may never commit, so the wait for the links says nothing about them."""
    custom = replace(CROWDED, is_custom=True, link_wait_ms=49.5)
    assert core_wait_share(replace(custom, usually_open=2.0)) == pytest.approx(0.8 / 2)
    assert core_wait_share(replace(custom, usually_open=8.0)) == pytest.approx(0.8 / 8)
    # A wait of 1 may stand for any number of waiting threads.
    overloaded = replace(custom, k=0, usually_open=16.0, machine=machine(waited=1.0, ran=1.5))
    assert core_wait_share(overloaded) == pytest.approx(1 / 2.5)


@pytest.mark.parametrize(
    ("wait", "run", "waited_ms"), [(0.0, 0.2, 0.0), (0.2, 0.0, 0.25), (0.2, 0.3, 0.4)]
)
def test_wait_of_a_follower_adds_to_the_two_turns_of_the_leader(wait, run, waited_ms):
    leader = {"leader_wait": 0.25, "leader_run": 0.25, "leader_turns": 1_000.0}
    use = MachineUse(**leader, followers_wait=wait, followers_run=run, followers_turns=1_000.0)
    share = core_wait_share(replace(CROWDED, machine=use))
    assert share == pytest.approx((2 * 0.5 + waited_ms) / CROWDED.service_ms.mean)


@pytest.mark.parametrize(
    ("queued", "needed", "status"),
    [(300, 1_200, "generator-bound"), (10, 1_200, "ok"), (300, 5, "ok")],
    ids=["slow links", "too few for the p99", "a stall of the store"],
)
def test_wait_for_a_connection_is_ours_only_if_a_prompt_store_would_cause_it(
    queued, needed, status
):
    evidence = replace(GOOD, queued=queued, connections=500, needed_connections=needed)
    assert audit(evidence)[0] == status


@pytest.mark.parametrize(
    ("crowded", "link_wait_ms", "service_ms", "status"),
    [
        (1.0, 0, 1, "machine-bound"),
        (1.0, 17, 50, "machine-bound"),
        (1.0, 83, 89, "machine-bound"),
        (1.0, 83, 84, "ok"),
        (0.1, 0, 1, "ok"),
        (0.1, 0, 80, "ok"),  # a slow disk
    ],
)
def test_use_of_the_cores_decides_if_waits_are_unknown(crowded, link_wait_ms, service_ms, status):
    latencies = dict.fromkeys(("response_ms", "service_ms"), TrialLatency(service_ms))
    machine_use = MachineUse(crowded=crowded)
    evidence = replace(GOOD, machine=machine_use, link_wait_ms=link_wait_ms, **latencies)
    assert audit(evidence)[0] == status


@pytest.mark.parametrize(("offered", "remedy"), [(0, "--duration"), (5, "log")])
def test_trial_without_a_success_points_to_the_logs_only_if_it_had_requests(offered, remedy):
    _, reason = audit(replace(GOOD, offered=offered, samples=0))
    assert reason.code == Code.NO_SUCCESS
    assert remedy in reason.remedy
