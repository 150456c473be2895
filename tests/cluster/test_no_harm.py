"""No command stops a PostgreSQL subscriber, and the manual repairs one that was stopped."""

import re
from contextlib import closing
from itertools import count

import pytest

from orchestration.cli.main import cli
from orchestration.engines.interface.probe import ProbeError
from orchestration.engines.postgres.probe import PostgresProbe
from tests.cluster.drill.drills import wait_for
from tests.cluster.drill.stock_postgres import running_chain
from tests.docs.pages import ROOT
from tests.orchestration.engines.runbooks.stock import SECRET

pytestmark = pytest.mark.usefixtures("no_charts_in_commands")

PUBLISHER, SUBSCRIBER = 0, 1
TABLE = "quorumeter_drill_1f0c9a7e"
# The options of each command that writes to a database. The address follows them.
WRITERS = {
    "drill": "--duration 1",
    "sweep": "--k 0 --rate 20 --trials 1 --warmup 0 --duration 1 --attach",
    "saturate": "--attach",
    "web": "--attach",
}
# These only read, or write only to the built-in store.
OTHERS = {"estimate", "status", "parity", "chaos"}
PUBLISH_NEW_TABLES = """
CREATE PUBLICATION shop FOR TABLE orders;
CREATE OR REPLACE FUNCTION publish() RETURNS event_trigger SECURITY DEFINER AS $$ BEGIN
  EXECUTE (SELECT 'ALTER PUBLICATION shop ADD TABLE ' || object_identity
    FROM pg_event_trigger_ddl_commands() WHERE object_type = 'table');
END $$ LANGUAGE plpgsql;
CREATE EVENT TRIGGER publish ON ddl_command_end WHEN TAG IN ('CREATE TABLE')
  EXECUTE FUNCTION publish()
"""
ALL_TABLES = "CREATE PUBLICATION shop FOR ALL TABLES"
ONE_SCHEMA = "CREATE PUBLICATION shop FOR TABLES IN SCHEMA public"
order_ids = count()


@pytest.fixture(scope="module")
def servers(require_server, tmp_path_factory):
    require_server("postgres")
    with running_chain(tmp_path_factory.mktemp("logical")) as chain:
        chain.promote_standby(SUBSCRIBER)
        chain.query(PUBLISHER, "ALTER SYSTEM SET wal_level = logical")
        chain._forget(chain.url(PUBLISHER))
        chain.shut_down(PUBLISHER)
        chain.boot(PUBLISHER)
        wait_for(lambda: chain.answers(PUBLISHER), "the restart")
        for server in (PUBLISHER, SUBSCRIBER):
            chain.query(
                server, "DROP SCHEMA quorumeter CASCADE; CREATE TABLE orders (n int PRIMARY KEY)"
            )
        chain.query(PUBLISHER, f"CREATE ROLE app LOGIN PASSWORD '{SECRET}'")
        chain.query(PUBLISHER, "GRANT CREATE ON SCHEMA public TO app")
        yield chain


@pytest.fixture
def subscribe(servers):
    def subscribe_to(publication, options=""):
        servers.query(PUBLISHER, publication)
        servers.query(
            SUBSCRIBER,
            f"CREATE SUBSCRIPTION my_subscription CONNECTION '{servers.url(PUBLISHER)}"
            f"?password={SECRET}' PUBLICATION shop WITH (copy_data = false{options})",
        )

    yield subscribe_to
    servers.query(SUBSCRIBER, "DROP SUBSCRIPTION my_subscription")
    servers.query(PUBLISHER, "DROP PUBLICATION shop; DROP EVENT TRIGGER IF EXISTS publish")


def place_order(servers):
    servers.query(PUBLISHER, f"INSERT INTO orders VALUES ({(order := next(order_ids))})")  # noqa: S608
    return order


def wait_for_order(servers, order):
    wait_for(lambda: order in servers.rows(SUBSCRIBER, "orders"), "the order", timeout_s=30)


def ordinary_url(servers):
    return re.sub(r"//\w+@", "//app@", servers.url(PUBLISHER))


def run(tool, command, url):
    out = () if command == "web" else ("--out", tool.home / "out")
    arguments = (*WRITERS[command].split(), url, "--yes", *out)
    return tool.run(command, *arguments, QUORUMETER_PASSWORD=SECRET)


@pytest.mark.smoke
def test_every_command_with_an_address_is_covered():
    with_address = {
        name
        for name, command in cli.commands.items()
        if any({"url", "--attach"} & {*option.opts} for option in command.params)
    }
    assert with_address == WRITERS.keys() | OTHERS


@pytest.mark.parametrize(
    ("command", "publication", "is_refused"),
    [
        *(pytest.param(command, ALL_TABLES, True, id=f"{command}-all") for command in WRITERS),
        pytest.param("drill", ONE_SCHEMA, True, id="drill-schema"),
        pytest.param("sweep", ONE_SCHEMA, False, id="sweep-schema"),
        pytest.param("drill", PUBLISH_NEW_TABLES, True, id="drill-trigger"),
        pytest.param("sweep", PUBLISH_NEW_TABLES, True, id="sweep-trigger"),
        pytest.param("drill", "CREATE PUBLICATION shop FOR TABLE orders", False, id="drill-list"),
    ],
)
def test_subscriber_still_receives_rows(servers, subscribe, tool, command, publication, is_refused):
    subscribe(publication)
    url = ordinary_url(servers) if command == "drill" else servers.url(PUBLISHER)
    result = run(tool, command, url)
    wait_for_order(servers, place_order(servers))
    assert ("publication shop" in " ".join(result.stderr.split())) == is_refused, result.stderr
    assert any(tool.home.glob("out/**/summary.json")) != is_refused
    assert result.returncode == 2 or not is_refused
    ours = "SELECT FROM pg_tables WHERE schemaname || tablename LIKE '%quorumeter%'"
    assert not servers.query(PUBLISHER, ours)


def test_drill_runs_in_the_database_that_its_refusal_suggests(servers, subscribe, tool):
    subscribe(ALL_TABLES)
    refusal = run(tool, "drill", servers.url(PUBLISHER)).stderr
    advice = re.search(r"CREATE\s+DATABASE\s+(\w+)", refusal)
    servers.query(PUBLISHER, advice[0])
    run(tool, "drill", f"{servers.url(PUBLISHER).rpartition('/')[0]}/{advice[1]}")
    assert '"ok"' in next(tool.home.glob("out/drill/2*/history.jsonl")).read_text("utf-8")
    wait_for_order(servers, place_order(servers))


def test_drill_does_not_recreate_its_table_on_a_server_that_would_publish_it(servers, subscribe):
    subscribe(ALL_TABLES)
    probe = PostgresProbe(ordinary_url(servers), SECRET, TABLE)
    with (
        closing(probe.connect(for_writes=True)) as session,
        pytest.raises(ProbeError, match="publication shop"),
    ):
        session.create()
    assert not servers.has(PUBLISHER, TABLE)


@pytest.mark.parametrize("options", ["", ", disable_on_error"])
def test_manual_repairs_a_subscriber_that_version_0_3_0_stopped(servers, subscribe, options):
    page = (ROOT / "docs" / "upgrading.md").read_text(encoding="utf-8")
    detect, repair, clean_up = re.findall(r"```sql\n(.*?)```", page, re.DOTALL)
    error = re.search(r"`(logical replication target .*?)`", page)[1]

    def errors():
        return sum(log.read_text("utf-8").count(error) for log in servers.folder.glob("*.log"))

    earlier = errors()
    subscribe(ALL_TABLES, options)
    for statement in ("CREATE TABLE {} (n bigint PRIMARY KEY)", "INSERT INTO {} VALUES (0)"):
        servers.query(PUBLISHER, statement.format(TABLE))
    servers.query(PUBLISHER, f"DROP TABLE {TABLE}")
    order = place_order(servers)
    wait_for(lambda: errors() > earlier, "the error in the subscriber's log")
    enabled = "SELECT subenabled FROM pg_subscription"
    wait_for(lambda: servers.query(SUBSCRIBER, enabled) == [(not options,)], "disable_on_error")
    assert dict(servers.query(PUBLISHER, detect))["my_subscription"] > 0
    assert order not in servers.rows(SUBSCRIBER, "orders")

    servers.query(SUBSCRIBER, repair)
    wait_for_order(servers, order)
    servers.query(SUBSCRIBER, clean_up)
    wait_for_order(servers, place_order(servers))
