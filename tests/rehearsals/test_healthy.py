"""A healthy application in every fault of a rehearsal, on every engine that it supports."""

from tests.cluster.drill.rehearsing import Rehearsal

TOLERANCE_S = 0.5


def test_careful_pool_recovers_when_its_own_log_says(engine, tmp_path):
    rehearsal = Rehearsal(tmp_path, "careful", engine, "--require=lost=0")
    rehearsal.run(exit_code=0)
    faults = rehearsal.faults
    failovers = [1, 1, 1, 0, 0] if engine.endswith("postgres") else [1, 1, 1, 1, 0, 0]
    assert [result["drill"]["failovers"] for result in faults.values()] == failovers
    assert not any(result["connections"]["stranded"] for result in faults.values())
    assert {(result["app_lost"], result["app_duplicates"]) for result in faults.values()} == {
        (0, 0)
    }
    assert faults["no-quorum"]["reads"] == "stopped"
    assert faults.pop("one-standby")["downtime_s"] < faults["no-quorum"]["downtime_s"]
    for fault, result in faults.items():
        app, own_s = result["drill"]["application"], rehearsal.own_downtime_s(fault)
        assert own_s > 4
        assert app["downtime_at_least_s"] - TOLERANCE_S < own_s
        assert own_s < app["downtime_at_most_s"] + TOLERANCE_S
