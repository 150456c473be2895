"""Mutates the store in a scratch copy, and checks that ``quorumeter chaos`` detects it.

Failovers run at several seeds on builds that deliberately lose acknowledged writes. Each run must
end as violated, with a witness of at most three operations. The correct build must be valid with
the same seeds.
"""

import json
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from tests.campaigns.campaign import Stage, Violation, parser_of, run_campaign
from tests.campaigns.mutations import Mutation
from tests.campaigns.scratch_trees import broken, make_trees, run_python, try_each

SEEDS = 10
LIMIT_S = 900.0
WORKERS = 2
MOST_OPERATIONS = 3

TOO_EARLY = Mutation(
    "a write is acknowledged one follower early",
    "kv_app/roles/write_path.py",
    "self.now_ns(), self.delays, k, k)",
    "self.now_ns(), self.delays, k, max(k - 1, 0))",
    (),
)
FORGETFUL = Mutation(
    "a promotion forgets what one node holds",
    "kv_app/failover/promotion.py",
    "        merged = plan_merge(sources, staged.held)\n",
    "        sources.pop(next((url for url in sources if url != seals.own_url), ''), None)\n"
    "        merged = plan_merge(sources, staged.held)\n",
    (),
)


class Build(NamedTuple):
    """A store, and how its leaders are replaced.

    Attributes:
        name: of the table's row.
        k: the write quorum.
        verdict: what has to be said of it.
        mutation: what is broken; None if it is sound.
        rule: of promotion.
        kills: the failovers of one run.
    """

    name: str
    k: int
    verdict: str
    mutation: Mutation | None = None
    rule: str = "quorum"
    kills: int = 5


BUILDS = (
    Build("sound", 1, "valid"),
    Build("acknowledges too early", 1, "violated", TOO_EARLY),
    # This loses a write only if the forgotten node has its only copy, which is seldom the case.
    Build("forgets a node's log", 1, "violated", FORGETFUL, kills=20),
    *(
        Build("promotes the most advanced follower", k, "violated", rule="most-received")
        for k in (1, 2, 3)
    ),
)


class Try(NamedTuple):
    """One run of one build."""

    build: Build
    seed: int


def campaign(stage: Stage) -> str:
    """Tries all builds at some seeds.

    Raises:
        Violation: One was judged wrongly.
    """
    seeds = [stage.random.randrange(1 << 32) for _ in range(1 if stage.options.short else SEEDS)]
    only = stage.options.only
    builds = [build for build in BUILDS if only in {None, build.name}]
    if stage.options.short:
        builds = [build for build in builds if build.k == 1]
    tries = [Try(build, seed) for build in builds for seed in seeds]
    results = try_each(make_trees(stage, WORKERS), tries, partial(run, stage))
    wrong = []
    for build in builds:
        ends = [next(results) for _ in seeds]
        right = [operations for verdict, operations in ends if verdict == build.verdict]
        largest = max(right, default=0)
        stage.say(
            f"  {build.name}, k={build.k}: {build.verdict} at {len(right)} of {len(ends)} seeds, "
            f"with at most {largest} operations as the witness"
        )
        if len(right) < len(ends) or largest > MOST_OPERATIONS:
            wrong.append(f"{build.name}, k={build.k}: {ends}")
    if wrong:
        raise Violation("Some builds were judged wrongly.", wrong)
    return f"{len(builds)} builds at {len(seeds)} seeds, each judged rightly."


def run(stage: Stage, tree: Path, attempt: Try) -> tuple[str, int]:
    """Runs failovers on a build, and returns the verdict and the size of its witness."""
    build = attempt.build
    out = stage.folder / "out" / f"{build.name}-{build.k}-{attempt.seed}".replace(" ", "-")
    # Messages in flight from a crashed leader still arrive, but not if its zone has failed.
    arguments = ("--k", str(build.k), "--kills", str(build.kills), "--faults", "zone")
    more = (
        "--rule",
        build.rule,
        "--seed",
        str(attempt.seed),
        "--out",
        str(out),
        "--quiet",
        "--json",
    )
    command = ["-m", "orchestration", "chaos", *arguments, *more]
    variables = {"QUORUMETER_STATE_DIR": str(stage.folder / "state")}
    mutation = build.mutation
    if mutation is None:
        process = run_python(tree, command, LIMIT_S, variables)
    else:
        with broken(tree / mutation.path, lambda text: text.replace(mutation.old, mutation.new)):
            process = run_python(tree, command, LIMIT_S, variables)
    if not process.stdout:
        raise Violation(f"{build.name} was not judged.", process.stderr.splitlines())
    summary: dict[str, Any] = json.loads(process.stdout)
    (parts,) = out.glob("*/*/parts.jsonl")
    witnesses = [json.loads(line)["witness"] for line in parts.read_text().splitlines()]
    return summary["verdict"], max(map(len, witnesses))


def main() -> None:
    """Runs the campaign."""
    parser = parser_of("verdicts", __doc__ or "")
    names = dict.fromkeys(build.name for build in BUILDS)
    parser.add_argument("--only", choices=list(names), help="only this build")
    run_campaign(parser, campaign)


if __name__ == "__main__":
    main()
