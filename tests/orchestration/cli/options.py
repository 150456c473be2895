"""Tries each option of a command, and finds those that change nothing and are not commented on."""

import contextlib
import io
import shlex
from pathlib import Path
from unittest import mock

from orchestration.cli.main import cli, run
from orchestration.workload.inspection import inspect_locustfile

SHOP = Path(__file__).parents[3] / "docs" / "examples" / "shop" / "locustfile.py"
SITE = ["-f", str(SHOP), "--host", "http://127.0.0.1:8123"]

# An option has two values if one is the default somewhere. One that is missing here fails the test.
VALUES = {
    "--ack": "memory | fsync",
    "--after-ack": "",
    "--allow-faults": "a,b",
    "--app": "other",
    "--arrivals": "poisson | constant",
    "--confirm": "5",
    "--delay": "7:9",
    "--delay-model": "fifo | independent",
    "--durable": "",
    "--duration": "7s",
    "--engines": "kv",
    "--expect": "failover",
    "--expect-workers": "2",
    "--fault-duration": "7s",
    "--faults": "crash",
    "--follower": "{follower}",
    "--follower-failures": "1",
    "--followers": "2 | 4",
    "--host": "http://127.0.0.1:8124",
    "--in": "local | compose",
    "--init": "{folder}/init.sql",
    "--k": "0 | 1",
    "--kills": "3",
    "--lagging": "1",
    "--leader-zone": "a",
    "--locust-options": "'--tags checkout'",
    "--locustfile": "{folder}/users.py",
    "--master-bind": "127.0.0.2",
    "--outage": "7s",
    "--outages": "7",
    "--password-file": "{folder}/no-such-file",
    "--pgbench": "simple-update",
    "--pgbench-options": "'--protocol prepared'",
    "--pin": "",
    "--precision": "5%",
    "--processes": "2",
    "--promoter": "patroni",
    "--quick": "",
    "--rate": "7",
    "--read-from": "followers",
    "--read-share": "0.7",
    "--reader": "{follower}",
    "--record-count": "77",
    "--replica": "other",
    "--request-distribution": "uniform | zipfian",
    "--require": "lost=0",
    "--resume": "{folder}",
    "--rule": "most-received | quorum",
    "--runs": "7",
    "--scale": "7",
    "--scenario": "{folder}/scenario.toml",
    "--seed": "7",
    "--set": "synchronous_standbys=FIRST",
    "--set-quorum": "true",
    "--settle": "7s",
    "--size": "3 | 5",
    "--slo": "'p99 < 7ms'",
    "--spawn-rate": "7",
    "--start": "777",
    "--threshold": "'p99 < 7ms'",
    "--timeout": "77s",
    "--times": "2",
    "--trials": "2",
    "--trigger": "true",
    "--users": "7",
    "--value-bytes": "77",
    "--warmup": "2s",
    "--workers": "2",
    "--workload": "mixed",
    "--writes-per-s": "7",
}
# These make up the situations in which the others are tried.
OF_SITUATION = {"--engine", "--attach", "--dry-run", "--json"}
# These concern only what a real run asks, prints or stores, which no plan shows.
OF_OUTPUT = {"--out", "--label", "--quiet", "--yes", "--strict", "--locust-html"}


def options_of(name):
    options = {param.opts[0] for param in cli.commands[name].params}
    return sorted(option for option in options - OF_SITUATION - OF_OUTPUT if option[0] == "-")


_inspected = {}


def _inspect_once(path, *arguments, **options):
    """Each inspection starts Locust, and each test has its own copy of the same file."""
    key = repr((path.name, path.read_bytes(), arguments, options))
    if key not in _inspected:
        _inspected[key] = inspect_locustfile(path, *arguments, **options)
    return _inspected[key]


def outcome(arguments):
    """The exit code, the plan and the warnings."""
    out, err = io.StringIO(), io.StringIO()
    with (
        contextlib.redirect_stdout(out),
        contextlib.redirect_stderr(err),
        mock.patch("orchestration.workload.preparation.inspect_locustfile", _inspect_once),
        mock.patch("orchestration.config.limits.random_seed", return_value=1),
        mock.patch("orchestration.failover.drill.command.new_table_name", return_value="table"),
    ):
        return run(arguments), out.getvalue(), err.getvalue()


def ignored_options(arguments, folder, follower="postgresql://app@127.0.0.1:2/shop"):
    """Return the options that make no difference when they are added to these arguments."""
    (folder / "init.sql").write_text("CREATE TABLE t (n int);")
    (folder / "users.py").write_bytes(SHOP.read_bytes())
    (folder / "scenario.toml").write_text('[cluster]\ndelay = "7:9"\n')
    arguments = [*arguments, "--json"]
    if arguments[0] != "predict":
        arguments.append("--dry-run")
    usual = outcome(arguments)
    assert usual[0] == 0, usual
    assert outcome(arguments) == usual

    def outcomes(option):
        for value in VALUES[option].split("|"):
            words = [word.format(folder=folder, follower=follower) for word in shlex.split(value)]
            yield outcome([*arguments, option, *words])

    options = [option for option in options_of(arguments[0]) if option not in arguments]
    return [option for option in options if all(new == usual for new in outcomes(option))]
