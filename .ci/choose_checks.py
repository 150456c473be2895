"""Lists the long checks, which together take hours. Run it in the repository.

choose_checks.py            describes those that cover the change
choose_checks.py required   names those that .ci/run adds to its fixed part for the change
choose_checks.py all        names all of them
"""

import os
import subprocess
import sys
from collections.abc import Sequence
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

# Without CI_BASE, the change consists of the commits of so many hours before the last one.
CHANGE_HOURS: Final = 4
# Compose is one of the README's ways to run Quorumeter, and the fixed part starts no container.
REQUIRED: Final = ("containers",)


class Check(NamedTuple):
    """``name`` is for ``run_step`` in .ci/run. It covers paths that contain one of the words."""

    name: str
    minutes: int
    words: str


_CONTAINERS: Final = "Dockerfile docker compose base-image.sh drill-job.yaml"
_DEPENDENCIES: Final = "pyproject.toml requirements/"
_ENGINES: Final = "engines/base engines/interface system/polling tests/orchestration/engines/test_"
_MEMO: Final = "decide/advise runbook tests/journeys"
_MEMBERS: Final = "attached.py engines/*/cluster.py administration derived_status tests/members"
_STATISTICS: Final = "analysis/percentiles analysis/changes results/pooled results/simulations"
_TRIALS: Final = "load/measuring latency/trials orchestration/workload results/keeping_up"
_REPORTS: Final = "orchestration/report report.py chart blocks.py marks.py incidents.py"
_LATENCY: Final = "orchestration/latency orchestration/load locustfiles"
_CLUSTER: Final = "orchestration/cluster engines/background engines/kv engines/postgres"
_RESULTS: Final = "orchestration/decide orchestration/analysis across_tools cluster/forecasts"
_POOLS: Final = "tests/pools pools.md"
_REHEARSAL: Final = "rehears pooled_app base/dump"
CHECKS: Final = (
    Check("gallery", 4, "reproduce known_failures failover/chaos"),
    Check("simulate", 3, "kv_app/core kv_app/roles kv_app/repl tests/simulation"),
    Check("every_engine", 4, "orchestration/engines/*/local.py compare_engines load/drivers"),
    Check("power", 3, "kv_app/storage campaigns/power"),
    Check("oldest_packages", 3, "pyproject.toml"),
    Check("pip_fallback", 2, f"{_DEPENDENCIES} noxfile.py"),
    Check("browser_audits", 3, f"{_REPORTS} docs/site tests/browser"),
    Check("browser:test_long_sequence", 12, "cluster/web shared_load web_form form.js one_load"),
    Check("properties", 6, f"{_DEPENDENCIES} tests/conftest.py"),
    Check("newest_python_full", 8, f"{_DEPENDENCIES} tests/conftest.py orchestration/system"),
    Check("failovers", 3, "kv_app/failover campaigns/failovers"),
    Check("kills", 2, "kv_app/storage kv_app/replica/ campaigns/kills"),
    Check("truth", 4, "load/measuring load/sending trials/audit tests/truth"),
    Check("catchup", 3, "kv_app/replication campaigns/catchup"),
    Check("fuzz", 3, "kv_app/api kv_app/server campaigns/fuzz"),
    Check("bench", 4, "tests/bench"),
    Check("verdicts", 4, "failover/chaos histories/ campaigns/verdicts campaigns/mutations"),
    Check("interruptions", 2, "base/cleanup attached.py campaigns/interruptions"),
    Check("wine", 3, "orchestration/system /runs/ /records/ shell.py tests/platforms"),
    Check("extended:latency", 9, f"{_LATENCY} {_TRIALS} tests/cluster/test_"),
    Check("extended:failover", 7, "orchestration/failover cluster/drill test_chaos shop"),
    Check("extended:cluster", 6, f"{_CLUSTER} {_ENGINES} tests/cluster/test_"),
    Check("extended:results", 5, f"{_RESULTS} {_REPORTS} outcome.py one_scenario runbook"),
    Check("extended:quiet", 4, f"{_STATISTICS} {_TRIALS} test_percentiles test_scheduled_tasks"),
    Check("extended:examples", 3, "shop plugin engines/interface saturate decide/advise"),
    Check("extended:readme", 9, "test_readme decide/advise failover/chaos postgres/local"),
    Check("extended:tools", 5, "tests/bench tests/campaigns tests/truth"),
    Check(
        "extended:searches", 5, f"{_STATISTICS} guarantees drill/analysis/recovery recovery_bounds"
    ),
    Check("extended:forecasts", 13, "decide/estimate postgres/observer postgres/change forecasts"),
    Check("extended:patroni", 5, f"{_ENGINES} patroni set_quorum quorum_command"),
    Check("extended:mariadb", 4, f"{_ENGINES} mariadb mysql semisync"),
    Check("extended:mysql", 5, f"{_ENGINES} mysql semisync lagging-replica replica_guide"),
    Check("extended:mongodb", 5, f"{_ENGINES} mongo"),
    Check("extended:valkey", 5, f"{_ENGINES} valkey redis sentinel background"),
    Check("extended:etcd_nats", 3, f"{_ENGINES} etcd nats"),
    Check("drills", 3, "failover/drill postgres/probe campaigns/drills"),
    Check("patroni_drills", 4, "failover/drill campaigns/patroni"),
    Check("hosts:test_drills", 7, "failover/drill probe.py tests/hosts"),
    Check("hosts:test_workers", 7, "worker latency/saturate tests/hosts"),
    Check("journeys:[postgres]", 4, f"{_MEMO} engines/postgres"),
    Check("journeys:patroni_two", 5, f"{_MEMO} engines/patroni"),
    Check("journeys:patroni_three", 5, f"{_MEMO} engines/patroni"),
    Check("journeys:test_patroni", 7, "engines/patroni crash.sh tests/journeys"),
    Check("journeys:mysql]", 5, f"{_MEMO} engines/mysql"),
    Check("journeys:mariadb]", 5, f"{_MEMO} engines/mysql"),
    Check("journeys:test_partition", 6, "engines/mysql mysql-partition.sh tests/journeys"),
    Check("journeys:mongodb]", 5, f"{_MEMO} engines/mongodb"),
    Check("journeys:redis_sentinel", 5, f"{_MEMO} engines/valkey"),
    Check("journeys:valkey_sentinel", 5, f"{_MEMO} engines/valkey"),
    Check("journeys:stock-", 10, _MEMO),
    Check("journeys:imitated-", 8, f"{_MEMO} managers revealed"),
    Check("pools:SQLAlchemy", 4, _POOLS),
    Check("pools:Django", 4, _POOLS),
    Check("pools:psycopg]", 4, _POOLS),  # without the bracket, -k would also select psycopg2
    Check("pools:node-postgres", 4, _POOLS),
    Check("pools:HikariCP", 4, f"{_POOLS} pool-packages"),
    Check("pools:Connector", 6, f"{_POOLS} pool-packages"),
    Check("pools:pgx", 4, f"{_POOLS} pool-packages"),
    Check("pools:ActiveRecord", 4, f"{_POOLS} pool-packages"),
    Check("pools:Laravel", 4, f"{_POOLS} pool-packages"),
    Check("pools:psycopg2", 4, _POOLS),
    Check("pools:asyncpg", 4, _POOLS),
    Check("pools:Knex", 4, _POOLS),
    Check("pools:TypeORM", 4, _POOLS),
    Check("pools:Prisma", 4, _POOLS),
    Check("pools:PyMySQL", 6, _POOLS),
    Check("pools:mysql2", 6, _POOLS),
    Check("pools:PgBouncer", 5, f"{_POOLS} pool-packages"),
    Check("pools:test_guide", 6, "guides/application guides/rehearsal examples/shop test_guide"),
    Check("pools:test_every_snippet", 1, _POOLS),
    Check("rehearsals:test_faults", 7, _REHEARSAL),
    Check("rehearsals:test_healthy", 8, _REHEARSAL),
    Check("rehearsals:test_writes", 10, _REHEARSAL),
    Check("members:test_members", 17, _MEMBERS),
    Check("packaging", 10, f"{_DEPENDENCIES} installation.py tests/packaging"),
    Check("containers", 10, f"{_DEPENDENCIES} {_CONTAINERS}"),
    Check("wine_full", 20, "orchestration/system windows- tests/platforms"),
)


def covering(paths: Sequence[str]) -> list[Check]:
    """Returns the checks that cover at least one of the paths."""
    return [
        check
        for check in CHECKS
        if any(fnmatchcase(path, f"*{word}*") for word in check.words.split() for path in paths)
    ]


def _git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], text=True).strip()  # noqa: S603, S607


def _changed_paths() -> list[str]:
    start_s = int(_git("log", "-1", "--format=%ct")) - 3_600 * CHANGE_HOURS
    base = os.environ.get("CI_BASE") or _git("rev-list", "-1", f"--before=@{start_s}", "HEAD")
    if not base:  # in a shallow clone, any file may have changed
        return _git("ls-files").splitlines()
    return _git("diff", "--name-only", "--no-renames", base, "HEAD").splitlines()


def _description(checks: Sequence[Check]) -> str:
    if not checks:
        return "No long check covers this change."
    minutes = sum(check.minutes for check in checks)
    heading = f"These long checks cover this change ({minutes} min). Run them with .ci/run NAME..."
    return "\n".join([heading, *(f"{check.minutes:6} min  {check.name}" for check in checks)])


def _output(arguments: Sequence[str]) -> str:
    match arguments:
        case []:
            return _description(covering(_changed_paths()))
        case ["required"]:
            checks = covering(_changed_paths())
            return " ".join(check.name for check in checks if check.name in REQUIRED)
        case ["all"]:
            return " ".join(check.name for check in CHECKS)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    print(_output(sys.argv[1:]))  # noqa: T201 - its result
