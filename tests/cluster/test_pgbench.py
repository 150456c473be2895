"""``quorumeter sweep --pgbench`` as a user runs it."""

import re

from tests.cluster.tool import assert_told, rows_of, run_folder

LOCAL = ("--engine", "postgres", "--followers", "1", "--trials", "1", "--warmup", "0")


def test_sweep_has_a_row_for_each_script(tool, require_server, tmp_path):
    require_server("postgres")
    schema, script, out = tmp_path / "schema.sql", tmp_path / "audit.sql", tmp_path / "out"
    # The schema refers to pgbench's tables, which must therefore be created first.
    # An insert succeeds only if both those tables and the script have the scale 2.
    schema.write_text("CREATE TABLE audit (bid int REFERENCES pgbench_branches CHECK (bid = 2));")
    script.write_text("INSERT INTO audit VALUES (:scale);")
    sweep = tool.run(
        *("sweep", *LOCAL, "--delay", "20:20", "--pgbench", "simple-update@3", "--pgbench", script),
        *("--scale", "2", "--init", schema, "--rate", "100", "--duration", "0.5", "--out", out),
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


def test_advised_option_retries_serialization_failures(tool, require_server, tmp_path):
    require_server("postgres")
    schema, script = tmp_path / "schema.sql", tmp_path / "conflict.sql"
    schema.write_text("CREATE SEQUENCE tries;")
    script.write_text(
        "DO $$ BEGIN IF nextval('tries') % 2 = 0 THEN RAISE SQLSTATE '40001'; END IF; END $$;\n"
        "SELECT pg_sleep(0.01);"
    )
    command = (
        "sweep",
        *LOCAL,
        "-k0",
        "-u1",
        "--duration=0.5",
        "--pgbench",
        script,
        "--init",
        schema,
    )
    sweep = tool.run(*command, "--out", tmp_path / "first")
    (advice,) = re.findall(r"--max-tries\s+\d+", sweep.stdout)
    tool.run(*command, "--pgbench-options", advice, "--out", tmp_path / "second")
    (row,) = rows_of(tmp_path / "second")
    assert (row["errors"], row["samples"] > 0) == ({}, True)
