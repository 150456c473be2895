"""Short rehearsals on PostgreSQL. `nox -s rehearsals` has all faults and engines."""

from tests.cluster.drill.rehearsing import MOSTLY_READS, SCHEMA, Rehearsal


def test_pool_that_stays_on_a_read_only_server_fails(require_server, tmp_path):
    require_server("postgres")
    rehearsal = Rehearsal(tmp_path, "naive", "--faults=read-only", "--timeout=4s")
    output = rehearsal.run(exit_code=99)
    assert "every `POST /orders` fails" in rehearsal.markdown
    assert "4 connections stayed on the read-only server" in output
    assert rehearsal.faults["read-only"]["drill"]["failovers"] == 1
    assert rehearsal.faults["read-only"]["rejected_writes"] > 1
    assert rehearsal.faults["read-only"]["app_lost"] == 0


def test_unsafe_retry_among_reads_and_other_commits_fails_also_with_a_publication(
    require_server, tmp_path
):
    require_server("postgres")
    schema = f"{SCHEMA} CREATE PUBLICATION everything FOR ALL TABLES;"
    rehearsal = Rehearsal(tmp_path, "noting", "--faults=crash", schema=schema, users=MOSTLY_READS)
    assert "reached `public.orders` twice" in rehearsal.run(exit_code=1)


def test_application_with_another_database_is_stopped_before_any_fault(require_server, tmp_path):
    require_server("postgres")
    rehearsal = Rehearsal(tmp_path, "elsewhere")
    output = rehearsal.run(exit_code=2)
    assert "DATABASE_URL" in output
    assert "starting as elsewhere" in output
    (events,) = rehearsal.out.glob("*/*/faults/*/events.jsonl")
    assert '"round"' not in events.read_text()
