"""Causes what Patroni's runbook states, where a journey does not."""

from contextlib import closing

import pytest

from orchestration.engines.interface.runbook import Policy, runbook_of
from orchestration.engines.patroni import PATRONI
from orchestration.engines.postgres.probe import PostgresProbe
from tests.journeys.deployments._patroni import PATIENCE_S, SECRET, SET_QUORUM, running_patroni
from tests.journeys.user import User
from tests.journeys.witness import unacknowledged_write, write_once, writing

EDIT = "patronictl edit-config --force"


def runbook_for(patroni, k=1):
    with closing(PostgresProbe(patroni.url, SECRET, "unused").connect(for_writes=True)) as session:
        now = session.describe().revealed
    return runbook_of(
        Policy(
            engine=PATRONI,
            k=k,
            followers=now.followers,
            ack="fsync",
            is_existing=True,
            readings=(now,),
        )
    )


def follow(patroni, k=1):
    runbook = runbook_for(patroni, k)
    patroni.apply(runbook.configuration)
    patroni.wait_for(lambda: patroni.verify(runbook.verification), "Verify to pass")
    return runbook


def wait_for_refusals(patroni, index, reason):
    """A member logs one in each cycle in which the cluster has no leader."""
    earlier = patroni.log(index).read_text().count(reason)
    patroni.wait_for(lambda: patroni.log(index).read_text().count(reason) > earlier + 2, reason)
    assert not patroni.answering("primary")


def refusal_of_script(patroni, k):
    done = patroni.shell(f"QUORUMETER_K={k} {SET_QUORUM}", check=False)
    assert done.returncode
    return done.stderr


def test_list_that_patroni_does_not_manage(require_server, tmp_path):
    with running_patroni(tmp_path, require_server, 2) as patroni:
        patroni.shell(f"{EDIT} -p 'synchronous_standby_names=ANY 1 (*)'")
        patroni.wait_for(patroni.standby_names, "the owner's list")
        assert "synchronous_standby_names" in refusal_of_script(patroni, 0)
        runbook = runbook_for(patroni)
        assert "no synchronous standby" in patroni.error_of(runbook.verification[0])
        with patroni.links.held(), unacknowledged_write(patroni) as write:
            patroni.apply(runbook.emergency)
            write.result(PATIENCE_S)


@pytest.mark.parametrize("tag", ["nosync", "nofailover"])
def test_tags_and_local_settings_fail_verify(require_server, tmp_path, tag):
    own = {"synchronous_commit": "local"}
    with running_patroni(tmp_path, require_server, 3, {tag: True}, own) as patroni:
        user, original = User(patroni, tmp_path / "user"), patroni.state()
        if tag == "nosync":
            assert "--k 0,1" in refusal_of_script(patroni, 2)
        with writing(patroni):
            user.run("estimate", patroni.url, "--duration", "8s")
        advice = user.advise()
        assert tag in advice.terminal
        assert "synchronous_commit = local" in advice.lines["Now"]
        for _ in range(2):  # the second time must not overwrite what was saved
            patroni.apply(advice.memo.pastes("Change"))
        assert patroni.config()["synchronous_mode_strict"] is True
        patroni.wait_for(lambda: patroni.standby_names() == 'ANY 1 ("db-2")', "one standby")
        _, role, standbys = map(patroni.error_of, advice.memo.pastes("Verify"))
        assert "synchronous_commit = local" in role
        assert "Only 1 of 2" in standbys
        patroni.apply(advice.memo.pastes("Undo"))
        patroni.wait_for(lambda: patroni.state() == original, "the original state")
        assert patroni.error_of(*advice.memo.pastes("Undo")), "it must not guess without its file"


def test_three_members_as_standbys_fail(require_server, tmp_path):
    with running_patroni(tmp_path, require_server, 3) as patroni:
        patroni.shell(f"{EDIT} -s synchronous_mode=on -p synchronous_commit=remote_write")
        patroni.wait_for(patroni.standby_names, "the owner's mode")
        level = "SHOW synchronous_commit"
        patroni.wait_for(lambda: patroni.sql(level) == [("remote_write",)], "the owner's level")
        original = patroni.config()
        runbook = follow(patroni, k=2)
        assert patroni.config()["synchronous_mode"] is True
        assert "lowers k to 1" in runbook.after_failover
        patroni.kill(2)
        write_once(patroni)
        warning = "Commits will be delayed"
        earlier = patroni.log(0).read_text().count(warning)
        patroni.kill(1)
        patroni.wait_for(lambda: patroni.log(0).read_text().count(warning) > earlier, warning)
        with unacknowledged_write(patroni) as write:
            patroni.start(1)
            patroni.start(2)
            write.result(PATIENCE_S)
        patroni.wait_for_standbys()
        patroni.apply(runbook.rollback)
        assert patroni.config() == original

        follow(patroni, k=0)
        assert "Patroni may promote none" in follow(patroni).too_few
        patroni.wait_for(lambda: patroni.answering("quorum") == [1, 2], "the whole quorum")
        patroni.kill(0, 1)
        wait_for_refusals(patroni, 2, "not the healthiest node")


def test_two_members_either_lose_commits_or_block(require_server, tmp_path):
    with running_patroni(tmp_path, require_server, 2) as patroni:
        runbook = follow(patroni)
        patroni.apply(runbook.choice.proceed.steps)
        assert "lacks synchronous_mode_strict: true" in patroni.error_of(runbook.verification[0])
        patroni.kill(1)
        write_once(patroni)
        assert patroni.stored()
        patroni.kill(0)
        patroni.apply(runbook.choice.block.steps)
        patroni.start(1)
        wait_for_refusals(patroni, 1, "not the healthiest node")
        assert "`patronictl failover`" in runbook.loss_causes
        patroni.shell("patronictl failover --candidate db-2 --force")
        patroni.wait_for(lambda: patroni.stored() == set(), "a primary without the commit")
        with unacknowledged_write(patroni) as write:
            patroni.apply(runbook.emergency)
            write.result(PATIENCE_S)


def test_lagging_synchronous_standby_is_not_promoted(require_server, tmp_path):
    with running_patroni(tmp_path, require_server, 2) as patroni:
        assert "`maximum_lag_on_failover`" in follow(patroni).failover[0].text
        with patroni.links.cut():
            patroni.sql("BEGIN; INSERT INTO orders SELECT generate_series(1, 200000); ROLLBACK")
            cycles = patroni.log(0).read_text().count("with the lock")
            patroni.wait_for(
                lambda: patroni.log(0).read_text().count("with the lock") > cycles + 1,
                "the primary to publish its position",
            )
            patroni.kill(0)
        wait_for_refusals(patroni, 1, "exceeds maximum replication lag")
