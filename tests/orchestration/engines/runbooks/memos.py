"""The memo that `quorumeter advise` writes for a policy, read back from its Markdown."""

import re
import tempfile
import textwrap
from pathlib import Path
from typing import NamedTuple

import msgspec

from orchestration.analysis.links import Link
from orchestration.decide.advise.choice.requirements import parse
from orchestration.decide.advise.summary import Conditions
from orchestration.decide.advise.wording.report import document, memo_text
from orchestration.failover.chaos.results import summarise
from orchestration.latency.records.run import read_run
from tests.orchestration.decide.advise.joined import advise
from tests.orchestration.failover.chaos.simulated import changed_plan, cluster, lost_leader, run_of
from tests.orchestration.report.simulated import sweep, write_run

_BLOCK = re.compile(r"([^\n]+)\n\n( *```\w*\n.*?\n *```)", re.DOTALL)


class Paste(NamedTuple):
    """A block of code, and the paragraph before it."""

    instruction: str
    code: str


class Memo:
    def __init__(self, markdown):
        answer, *parts = re.split(r"^## (.+)\n", markdown, flags=re.MULTILINE)
        self.answer = answer
        self.title = answer.partition("\n")[0].removeprefix("# ")
        rows = re.findall(r"^\| (.+?) \| (.+) \| (.+) \|$", answer, flags=re.MULTILINE)
        self.comparison = {name: cells for name, *cells in rows[2:]}
        self.sections = dict(zip(parts[::2], parts[1::2], strict=True))
        self.results = dict(re.findall(r"^- \*\*(.+?):\*\* (.*)", answer, flags=re.MULTILINE))

    def __getitem__(self, heading):
        return self.sections[heading]

    def pastes(self, heading):
        return [
            Paste(instruction, "\n".join(textwrap.dedent(block).splitlines()[1:-1]))
            for instruction, block in _BLOCK.findall(self[heading])
        ]

    def code(self, heading):
        return [paste.code for paste in self.pastes(heading)]


def advice_for(
    engine,
    *,
    k=1,
    followers=2,
    ack="fsync",
    names=(),
    zones="",
    settings=(),
    left_out=(),
    quorums=(),
    require="",
):
    """Advice from simulated runs in which 60 failovers lost nothing at k and above."""
    links = tuple(
        Link(((0.0, float(at)), (1.0, 2.0 * at)), zone=zone) for at, zone in enumerate(zones, 1)
    )
    quorums = quorums or tuple(range(followers + 1))
    with tempfile.TemporaryDirectory() as folder:
        manifest = {
            "engine": engine,
            "ack": ack,
            "followers": followers,
            "follower_names": list(names),
            "left_out_names": list(left_out),
            "scenario": {"settings": list(settings), "links": msgspec.to_builtins(links)},
            "command": ["quorumeter", "sweep", "--engine", engine, "--ack", ack],
        }
        rows = sweep(quorums, n=followers, writes=100)
        measured = read_run(write_run(Path(folder), rows, **manifest))
    rounds = [lost_leader(number, k=each, part=each) for each in quorums for number in range(60)]
    faults = run_of(rounds, *(cluster(k=each, part=each) for each in quorums))
    faults.manifest.plan = changed_plan(
        faults.manifest.plan,
        engine=engine,
        ack=ack,
        followers=followers,
        quorums=quorums,
        settings=measured.manifest.cluster.settings,
        links=links,
        delay_model=None,
    )
    faults.manifest.command = ["quorumeter", "chaos", f"--engine={engine}", f"--ack={ack}"]
    if k > 1:
        require = f"further_losses>={k - 1}"
    requirements = parse(require, "--require") if require else ()
    conditions = Conditions(failures_per_year=2.0, writes_per_s=None, requirements=requirements)
    return advise([measured], [summarise(faults)], conditions)


def memo_of(advice):
    return Memo(memo_text(document(advice)))


def memo_for(engine, **policy):
    return memo_of(advice_for(engine, **policy))


def filled_in(code, **values):
    for placeholder, value in values.items():
        assert placeholder in code
        code = code.replace(placeholder, str(value))
    return code
