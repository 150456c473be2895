"""Interrupts each command that writes to a user's cluster, at every statement that changes it.

After SIGINT, SIGTERM or one closed connection, all settings and objects must be as they were. After
SIGKILL, or if the server goes silent, the command must fail within a minute. Then, at random, the
printed statements must restore the cluster ("pasted"), or else the next run from an empty state
folder must do so ("repaired") or print the statements that do ("named").
"""

import random
import traceback
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from itertools import product

from tests.campaigns.campaign import Stage, Violation, parser_of, removed, run_campaign
from tests.campaigns.interruptions.owner import owned_cluster
from tests.campaigns.interruptions.proxy import Proxy
from tests.campaigns.interruptions.subject import WAYS, Subject

SQL = ("postgres", "mariadb", "mysql")
DRILLED = (*SQL, "kv", "valkey", "redis", "mongodb")
PAIRS = [
    *product(("sweep", "saturate", "web"), (*DRILLED, "etcd")),
    *product(["set-quorum"], SQL),
    *product(["drill"], DRILLED),
    ("chaos", "kv"),
]
SHORT_PAIRS = [*product(["sweep"], ("postgres", "mariadb", "kv")), ("drill", "postgres")]
OTHER_STATEMENTS = 2


def try_pair(stage: Stage, pair: tuple[str, str]) -> int | Violation:
    (command, engine), options = pair, stage.options
    choices = random.Random(f"{options.seed} {pair}")
    folder = stage.room(f"{command}-{engine}")
    results, longest_s = Counter(), 0
    try:
        with removed(folder), owned_cluster(engine, folder) as cluster, closing(Proxy()) as proxy:
            subject = Subject(cluster, command, proxy, folder, choices)
            statements = subject.find_statements(0 if options.short else OTHER_STATEMENTS)
            sample = min(
                options.sample or (1 if options.short else len(statements)), len(statements)
            )
            for way in WAYS:
                for statement in choices.sample(statements, sample):
                    result, after_s = subject.interrupt(statement, way)
                    results[result] += 1
                    longest_s = max(longest_s, after_s)
    except Violation as violation:
        stage.console.print(violation.sentence, *violation.evidence, sep="\n  ", markup=False)
        return violation
    except Exception as error:  # noqa: BLE001 - the other pairs go on
        stage.console.print(traceback.format_exc(), markup=False)
        return Violation(f"{command} on {engine} could not be tested: {error!r}")
    counts = ", ".join(f"{number} {result}" for result, number in results.most_common())
    stage.say(
        f"{command} on {engine}, {sample} of {len(statements)} statements: {counts}; ended within "
        f"{longest_s:.0f} s"
    )
    return results.total() - results["not reached"]


def campaign(stage: Stage) -> str:
    options = stage.options
    stage.folder.chmod(0o755)  # PostgreSQL does not run as root
    pairs = [
        (command, engine)
        for command, engine in (SHORT_PAIRS if options.short else PAIRS)
        if not options.only or {command, engine, f"{command}:{engine}"} & {*options.only}
    ]
    pool = ThreadPoolExecutor(options.jobs)
    try:
        outcomes = [*pool.map(partial(try_pair, stage), pairs)]
    finally:
        pool.shutdown(wait=False, cancel_futures=True)
    if failures := [each.sentence for each in outcomes if isinstance(each, Violation)]:
        raise Violation(f"{len(failures)} of {len(pairs)} commands and engines failed.", failures)
    if not sum(outcomes):
        raise Violation("No run was interrupted.")
    return f"{sum(outcomes)} interrupted runs left nothing that they did not report."


parser = parser_of("interruptions", __doc__)
parser.add_argument("--only", nargs="+", help="commands, engines, or pairs such as sweep:postgres")
parser.add_argument("--sample", type=int, help="how many statements to try with each interruption")
parser.add_argument("--jobs", type=int, default=4, help="how many clusters run at the same time")
run_campaign(parser, campaign)
