"""Records the interface of the release in `baseline.COMMIT`. No server is started::

    python tests/compat/write_baseline.py

The values come from that version's own code and manual. For each kind of command,
``defaults.json`` has the usual cluster and load, and then the values in which each command line
differs. The script prints the commands that it omits.
"""
# ruff: noqa: T201 - it is a script

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections import defaultdict
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory

import interface
from baseline import COMMIT, FOLDER
from plans import plan_of, write_inputs

HERE = Path(__file__).parent.resolve()
KINDS = "sweep|saturate|calibrate|compare-engines|chaos|drill|rehearse|up|web"
COMMAND = re.compile(rf"(?m)(?:^(?:\$ )?|`)((?:quorumeter (?:{KINDS})\b|locust -f )[^`#\n]*)")
# Synopses, and commands whose plan comes from a running cluster, a stored run or a plugin.
WITHOUT_PLAN = re.compile(r"\[OPTIONS|\.\.\.|FILE|--help| -h\b|--attach|--resume|minidb")
PLACEHOLDERS = {
    r"\$URL|postgresql://\S+": "postgresql://app@127.0.0.1:1/shop",
    r"\$READER_URL": "postgresql://app@127.0.0.1:2/shop",
    r"\$APP|https://\S+": "http://127.0.0.1:28000",
    r" --dry-run| --json": "",
}
# The manuals describe these without showing them. Each has a default that depends on an option.
VARIANTS = (
    "locust -f locustfiles/writes.py --headless --host http://127.0.0.1:8100 -u 10",
    "quorumeter sweep --engine postgres -f locustfiles/checkout.py --rate 12",
    "quorumeter saturate --engine postgres -f locustfiles/checkout.py",
    "quorumeter sweep -f erase.py",
    "quorumeter sweep --users 10",
    "quorumeter compare-engines --engines kv,postgres --delay 0:20",
    "quorumeter compare-engines --engines kv,etcd,nats --k 0,2",
    *(f"quorumeter sweep --workload {name}" for name in ("mixed", "ycsb-a", "seed")),
    *(f"quorumeter sweep --scenario {name}" for name in ("disks", "sessions", "wan", "zones")),
    *(
        f"quorumeter {kind} --engine {engine}"
        for kind in ("sweep", "chaos")
        for engine in [
            "postgres",
            "patroni",
            "mysql",
            "mariadb",
            "mongodb",
            "valkey",
            "redis",
            "etcd",
            "nats",
        ]
    ),
)


def documented_commands(manual):
    for line in COMMAND.findall(manual.replace("\\\n", " ")):
        command = line
        for pattern, value in PLACEHOLDERS.items():
            command = re.sub(pattern, value, command)
        if WITHOUT_PLAN.search(command):
            print(f"Omitted {line}")
        else:
            yield shlex.join(shlex.split(command))


def condensed(plans):
    """Returns the lines of one kind of command."""
    usual = {}
    for name in next(iter(plans.values())):
        values = [plan[name] for plan in plans.values() if name in plan]
        if len(values) == len(plans):
            usual[name] = max(values, key=values.count)
    entries = {"usual": usual} | {
        command: {name: value for name, value in plan.items() if (name, value) not in usual.items()}
        for command, plan in plans.items()
    }
    return ",\n".join(f"  {json.dumps(name)}: {json.dumps(plan)}" for name, plan in entries.items())


def record_defaults(tree, target):
    pages = [tree / "README.md", *sorted(tree.glob("docs/**/*.md"))]
    manual = "\n".join(page.read_text("utf-8") for page in pages)
    write_inputs(tree)
    scenario = next(
        text for text in re.findall(r"(?s)```toml\n(.*?)```", manual) if "[load]" in text
    )
    for folder in (target, Path()):
        (folder / "my-experiment.toml").write_text(scenario, "utf-8")
    kinds = defaultdict(dict)
    for command in sorted({*documented_commands(manual), *VARIANTS}):
        try:
            plan = plan_of(command)
        except AssertionError, ValueError, subprocess.CalledProcessError:
            plan = None
        if plan:
            kinds[command.split()[1]][command] = plan
        else:
            print(f"Omitted, because this version prints no plan for it: {command}")
    groups = "\n}, {\n".join(map(condensed, kinds.values()))
    (target / "defaults.json").write_text(f"[{{\n{groups}\n}}]\n", "utf-8")


def record_names(tree, target):
    listing = subprocess.check_output(["nox", "--list"], cwd=tree, text=True)
    for name, lines in {
        "options": interface.options(),
        "fields": interface.fields(tree),
        "imports": interface.imports(tree),
        "sessions": interface.sessions(listing),
    }.items():
        text = "".join(f"{line}\n" for line in sorted(set(lines)))
        (target / f"{name}.txt").write_text(text, "utf-8")


def main():
    FOLDER.mkdir(exist_ok=True)
    with TemporaryDirectory() as scratch, chdir(scratch):
        tree, archive = Path(scratch, "release"), Path(scratch, "release.zip")
        subprocess.run(
            ["git", "archive", "-0", "-o", archive, COMMIT], cwd=HERE.parents[1], check=True
        )
        shutil.unpack_archive(archive, tree)
        os.environ.update(PYTHONPATH=str(tree), QUORUMETER_STATE_DIR=str(Path(scratch, "state")))
        sys.path.insert(0, str(tree))
        record_defaults(tree, FOLDER)
        record_names(tree, FOLDER)
        assert Path(sys.modules["orchestration"].__file__).is_relative_to(tree)


if __name__ == "__main__":
    main()
