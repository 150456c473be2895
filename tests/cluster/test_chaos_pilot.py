"""A chaos run whose pilot replaces the clients of a running cluster."""

import json

from orchestration.cli.main import run
from orchestration.failover.chaos import campaign, results
from orchestration.failover.chaos.pilot import measure_cpu_share


def test_a_lowered_rate_is_used_recorded_and_resumed(tmp_path, monkeypatch, capsys):
    shares = []

    def on_a_slow_machine(server_pids):
        if not shares:
            assert 0 < measure_cpu_share(server_pids) < 1.1
        shares.append(1.0 if len(shares) < 2 else 0.1)
        return shares[-1]

    monkeypatch.setattr(campaign, "measure_cpu_share", on_a_slow_machine)
    options = ["--k", "1", "--followers", "2", "--kills", "1", "--faults", "crash"]
    assert run(["chaos", *options, "--out", str(tmp_path)]) in {0, 2}  # 2: no write in flight
    assert "from the default of 1,000/s to 500/s" in capsys.readouterr().err
    (folder,) = (tmp_path / "chaos").iterdir()
    assert "to 500/s" in (folder / "report.md").read_text(encoding="utf-8")
    stored = results.read(folder)
    assert (stored.manifest.plan.rate_per_s, len(shares)) == (500, 3)
    assert [(part.verdict, part.replicas, part.lost_unseen) for part in stored.parts] == [
        ("valid", "match", [])
    ]
    assert run(["chaos", "--resume", str(folder), "--dry-run", "--json"]) == 0
    plan = json.loads(capsys.readouterr().out)
    assert plan["plan"]["rate_per_s"] == plan["pilot"]["rate_per_s"] == 500
