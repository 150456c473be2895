"""``quorumeter sweep --pgbench`` as a user runs it."""

from tests.cluster.tool import assert_told, rows_of, run_folder

LOCAL = ("--engine", "postgres", "--followers", "1", "--trials", "1", "--warmup", "0")


def test_sweep_has_a_row_for_each_script(tool, require_server, tmp_path):
    require_server("postgres")
    schema, script, out = tmp_path / "schema.sql", tmp_path / "audit.sql", tmp_path / "out"
    # The schema refers to pgbench's tables, which must therefore be created first.
    schema.write_text("CREATE TABLE audit (bid int REFERENCES pgbench_branches);")
    script.write_text("INSERT INTO audit VALUES (:scale);")
    sweep = tool.run(
        *("sweep", *LOCAL, "--delay", "20:20", "--pgbench", "simple-update@3", "--pgbench", script),
        *("--init", schema, "--rate", "100", "--duration", "0.5", "--out", out),
    )
    assert rows_of(out), sweep.stderr
    assert_told(sweep.returncode, out)
    rows = {row["k"]: row for row in rows_of(out)}
    for row in rows.values():
        assert set(row["operations"]) == {"simple-update", "audit.sql", "all"}
        assert (row["errors"], row["parity"]["status"], row["arrivals"]) == ({}, "match", "poisson")
        assert row["stamp"] != "invalid"
    assert rows[1]["response_ms"]["p50"] > 20
    assert "audit.sql" in (run_folder(out) / "report.html").read_text()
    assert not [*out.rglob("pgbench_log*")]
