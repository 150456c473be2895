"""Scenario files: how they are read, and how errors are located."""

import tomllib
from copy import replace

import pytest

from orchestration.analysis.links import same_links
from orchestration.config.custom_workload import RESERVED_NAMES
from orchestration.config.links import followers_of
from orchestration.config.request import SweepRequest, to_scenario
from orchestration.config.scenario_file import SHIPPED, read_scenario, shipped_scenarios
from orchestration.errors import UsageError
from orchestration.input_files import SCENARIO
from orchestration.latency.results.plan_warnings import foreseen
from tests.orchestration.requests import sweep_request

WHOLE = """\
name = "all-of-it"
description = "Every setting once"
thresholds = ["p99 < 50ms at k=1"]

[cluster]
followers = 3
delay_ms = [1, 20.5]
delay_model = "fifo"
ack = ["memory", "fsync"]
pin = true
engine = "local"

[load]
workload = "ycsb-a"
rate = 150
arrivals = "poisson"
record_count = 5_000
request_distribution = "latest"
value_bytes = [100, 200]
read_share = 0.9
read_from = "followers"
processes = 2
warmup = "500ms"
duration = 3

[sweep]
k = "0-2"
trials = 7
seed = 11
"""


def write(tmp_path, text):
    path = tmp_path / "mine.toml"
    path.write_text(text, encoding="utf-8")
    return str(path)


def test_every_setting_reaches_the_request(tmp_path):
    assert read_scenario(write(tmp_path, WHOLE)) == sweep_request(
        name="all-of-it",
        workload="ycsb-a",
        quorums="0-2",
        quorums_name=f"{tmp_path / 'mine.toml'}, line 27: sweep.k",
        trials=7,
        warmup_s=0.5,
        duration_s=3.0,
        rate_per_s=150.0,
        followers=3,
        links=same_links(1, (1.0, 20.5)),
        delay_model="fifo",
        engine="local",
        load={
            "record_count": 5_000,
            "arrivals": "poisson",
            "request_distribution": "latest",
            "value_bytes": (100, 200),
            "read_share": 0.9,
            "read_from": "followers",
        },
        processes=2,
        acks=("memory", "fsync"),
        is_pinned=True,
        thresholds=("p99 < 50ms at k=1",),
        seed=11,
    )


def test_a_short_file_leaves_the_rest_to_the_defaults(tmp_path):
    """One line is a scenario; its name is that of the file."""
    request = read_scenario(write(tmp_path, "[load]\nusers = 4\n"))
    assert request == sweep_request(name="mine", users=4)


def test_cluster_may_be_written_as_on_the_command_line(tmp_path):
    """An address of any engine, and a kind of acknowledgment twice."""
    url = "postgresql://app@db1.example/shop"
    assert (
        read_scenario(write(tmp_path, f"[cluster]\nattach = '{url}'\n")).cluster.attach_url == url
    )
    twice = write(tmp_path, "[cluster]\nack = ['memory', 'memory']\n")
    assert read_scenario(twice).cluster.acks == ("memory",)


def test_setting_of_an_engine_may_be_a_number(tmp_path):
    """Their names and values go to the engine as they are written."""
    request = read_scenario(write(tmp_path, "[cluster.settings]\na = 3\nb = 'on'\n"))
    assert request.cluster.settings == ("a=3", "b=on")


@pytest.mark.parametrize(
    ("text", "line", "words"),
    [
        ("[load]\nrate = 0\n", 2, "load.rate was given '0'"),
        (
            "[load]\n\nrate = 'fast'\n",
            3,
            "load.rate was given 'fast', but it must be a number from 0.1",
        ),
        ("[load]\nspeed = 3\n", 2, "there is no setting load.speed"),
        ("[load]\nrecord-count = 3\n", 2, "Did you mean record_count in [load]?"),
        ("[cluster]\ndelay = 3\n", 2, "Did you mean delay_ms in [cluster]?"),
        ("Load.Rate = 3\n", 1, "Did you mean load above the first table?"),
        ("[load]\nk = 3\n", 2, "Did you mean k in [sweep]?"),
        ("[sweep]\nthresholds = []\n", 2, "Did you mean thresholds above the first table?"),
        ("speed = 3\n[load]\nrate = 10\n", 1, "there is no setting speed"),
        ("[load]\nrate = 10\nduration = '5 parsecs'\n", 3, "load.duration was given"),
        ("[cluster]\ndelay_ms = [\n  30,\n  10,\n]\n", 5, "cluster.delay_ms was given"),
        ("[cluster]\nfollowers = 99\n", 2, "cluster.followers"),
        (
            "[cluster]\nack = 'paper'\n",
            2,
            "'paper', but it must be one or more of memory, fsync, ",
        ),
        ("[cluster]\ndelay_model = 'lifo'\n", 2, "it must be independent or fifo."),
        ("[cluster]\nengine = 'redish'\n", 2, "cluster.engine was given 'redish'"),
        ("[cluster]\nin = 'space'\n", 2, "it must be local or compose."),
        ("[cluster]\nin = 'attached'\n", 2, "it must be local or compose."),
        ("[cluster]\nack = ''\n", 2, "cluster.ack was given ''"),
        ("[cluster]\nattach = 'valkey://u:p@a'\n", 2, "contains a password"),
        ("[load]\nworkload = 'ycsb-z'\n", 2, "it must be writes, mixed, "),
        ("[load]\nvalue_bytes = 3\n", 2, "load.value_bytes"),
        ("[cluster]\nattach = 'http://a:b'\n", 2, "cluster.attach must be the URL of a node"),
        ("load.rate = 10\nload.record_count = 0\n", 2, "load.record_count"),
        ("load.rate = 10\nload.record_count = 0\nload.users = 1\n", 2, "load.record_count"),
        ("load.keys = 5\n", 1, "there is no setting load.keys. See docs/"),
        ("name = 'Not A Name'\n", 1, "name must consist of"),
        ('thresholds = [\n "p99 < 1s",\n "p980 < 1s",\n]\n', 4, "p980"),
        (
            "[sweep]\ntrials = 1\nk = true\n",
            3,
            "it must be a list of write quorums from 0 to 20 (the number of followers)",
        ),
        ("[sweep]\nk = [1,\n'b']\n", 3, "sweep.k was given '1,b'"),
        (
            "[sweep]\nsize = [1, 2]\n",
            2,
            "sweep.size was given '1,2', but it must be a list of odd cluster sizes",
        ),
        ("thresholds = 'p99 < 1s'\n", 1, "it must be a list of strings."),
        ("[load]\nread_share = 50\n", 2, "a number from 0 to 1 (the fraction of reads)."),
        ("[load]\narrivals = ['poisson']\n", 2, "it must be constant or poisson."),
        ("[cluster]\npin = 1\n", 2, "it must be true or false."),
        (
            "[cluster]\ndelay_ms = [1, 2, 3]\n",
            2,
            "it must be a range of delays in ms, such as 0:100",
        ),
        ("[cluster]\nsettings = {a = true}\n", 2, "it must be a table of strings and numbers."),
        ('[load]\ninit = "a\\u0000b"\n', 2, "load.init has a NUL character"),
        ('[load]\npgbench = ["a\\u0000b"]\n', 2, "load.pgbench has a NUL character"),
        ("\ncluster = 3\n", 2, "cluster was given '3', but it must be a table."),
    ],
)
def test_invalid_setting_is_refused_with_its_line(tmp_path, text, line, words):
    """The message has the file, the line and the setting."""
    path = write(tmp_path, text)
    with pytest.raises(UsageError) as refusal:
        read_scenario(path)
    assert str(refusal.value).startswith(f"{path}, line {line}: ")
    assert words in str(refusal.value)


def test_a_value_may_be_written_as_its_option_takes_it(tmp_path):
    text = """
    [cluster]
    followers = "3"
    delay_ms = "0:5"
    [load]
    rate = "1e2"
    value_bytes = "64:1024"
    warmup = "1 s"
    duration = "1m30s"
    """
    request = read_scenario(write(tmp_path, text))
    assert (request.cluster.followers, request.cluster.links, request.rate_per_s) == (
        3,
        same_links(1, (0.0, 5.0)),
        100.0,
    )
    assert (request.load, request.warmup_s, request.duration_s) == (
        {"value_bytes": (64, 1024)},
        1.0,
        90.0,
    )
    assert read_scenario(write(tmp_path, "load.users = 4.0")).users == 4
    assert read_scenario(write(tmp_path, "sweep.size = [1, 3]")).cluster.sizes == "1,3"


def test_quorums_that_the_cluster_cannot_have_are_refused_with_their_line(tmp_path):
    """The error names the line, although the number of followers is known only later."""
    path = write(tmp_path, "[cluster]\nfollowers = 2\n[sweep]\nk = [1, 3]\n")
    with pytest.raises(UsageError, match=r"line 4: sweep\.k was given '1,3'"):
        to_scenario(read_scenario(path), fresh_seed=1)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("[load\n", "is not valid TOML: .*line 1"),
        ("[sweep]\nk = 0-3\n", "Strings must be in quotes"),
        (f"[sweep]\nseed = {'9' * 5_000}", "is not valid TOML: Exceeds the limit"),
        (f"thresholds = {'[' * 3_000}", "is not valid TOML: "),
        ("[load]\nrate = 10\nusers = 3\n", "Pass only one of them"),
        ("[cluster]\nattach = 'http://a'\nfollowers = 2\n", "--followers cannot be used"),
        ("#" * (SCENARIO.max_bytes + 1), "larger than"),
    ],
)
def test_unusable_file_is_refused(tmp_path, text, words):
    """One sentence, with the file's name."""
    with pytest.raises(UsageError, match=rf"mine\.toml.*{words}"):
        read_scenario(write(tmp_path, text))


def test_a_file_of_64_kib_is_read_and_no_longer_one(tmp_path):
    assert read_scenario(write(tmp_path, "#" * 65_536)).cluster.quorums is None
    with pytest.raises(UsageError, match="larger than 64 KiB"):
        read_scenario(write(tmp_path, "#" * 65_537))


def test_a_file_that_is_not_there_or_no_text_is_refused(tmp_path):
    """The message has the path, or the available scenarios if a name was passed."""
    with pytest.raises(UsageError, match="Cannot read"):
        read_scenario(str(tmp_path / "nowhere.toml"))
    (tmp_path / "mine.toml").write_bytes(b"# caf\xe9")
    with pytest.raises(UsageError, match="Save it as UTF-8"):
        read_scenario(str(tmp_path / "mine.toml"))
    with pytest.raises(UsageError, match="disks, sessions, wan"):
        read_scenario("no-such-name")


@pytest.mark.parametrize("name", shipped_scenarios())
def test_shipped_scenario_can_be_run(name):
    """Each has a description, makes a scenario on its own cluster, and decides its thresholds."""
    request = read_scenario(name)
    assert tomllib.loads((SHIPPED / f"{name}.toml").read_text("utf-8"))["description"]
    scenario = to_scenario(request, fresh_seed=1)
    assert scenario.name == name
    assert foreseen(scenario) == []


def test_options_win_over_the_file(tmp_path):
    """Options replace the file's settings, and any settings that conflict with them."""
    file = read_scenario(write(tmp_path, WHOLE))
    assert sweep_request(trials=1, seed=0).over(file).trials == 1
    assert sweep_request(trials=1, seed=0).over(file).seed == 0
    more = sweep_request(thresholds=("errors < 1%",)).over(file)
    assert more.thresholds == (*file.thresholds, "errors < 1%")
    named = sweep_request(quorums="9").over(file)
    assert (named.cluster.quorums, named.cluster.quorums_name) == ("9", "--k")
    closed = sweep_request(users=3).over(file)
    assert (closed.users, closed.rate_per_s) == (3, None)
    local = sweep_request(engine="local").over(file)
    assert (local.cluster.engine, local.cluster.acks, local.is_pinned) == (
        "local",
        file.cluster.acks,
        file.is_pinned,
    )
    plain = replace(file, is_pinned=None).with_cluster(acks=None)
    attached = sweep_request(attach_url="http://a").over(plain)
    assert (attached.cluster.followers, attached.cluster.links, attached.cluster.delay_model) == (
        None,
        None,
        None,
    )
    composed = sweep_request(engine="compose").over(plain)
    assert (composed.cluster.engine, composed.workload) == ("compose", "ycsb-a")


@pytest.mark.parametrize("elsewhere", [{"engine": "compose"}, {"attach_url": "http://a"}])
@pytest.mark.parametrize(("setting", "name"), [("acks", "ack"), ("is_pinned", "pin")])
def test_setting_that_a_cluster_does_not_support_is_refused(tmp_path, elsewhere, setting, name):
    """Otherwise a scenario that compares memory and disk would silently measure something else."""
    file = replace(read_scenario(write(tmp_path, WHOLE)), thresholds=(), load={})
    file = replace(file, is_pinned=None) if setting == "acks" else file.with_cluster(acks=None)
    request = sweep_request(**elsewhere, quorums="0").over(file.with_cluster(followers=None))
    with pytest.raises(UsageError, match=f"{name} (in a|from the) scenario file"):
        to_scenario(request, fresh_seed=1)


@pytest.mark.parametrize("name", RESERVED_NAMES)
def test_reserved_name_is_refused(tmp_path, name):
    """Neither the file's name nor its setting may send a run to reports/latest."""
    named = tmp_path / f"{name}.toml"
    named.write_text("[sweep]\ntrials = 1\n")
    with pytest.raises(UsageError, match=f"{name}.toml, .*Give the scenario another name"):
        read_scenario(str(named))
    with pytest.raises(UsageError, match=r"line 2: .*Give the scenario another name"):
        read_scenario(write(tmp_path, f"\nname = '{name}'\n"))
    named.write_text("name = 'mine'\n")
    assert read_scenario(str(named)).name == "mine"


def test_byte_order_mark_is_ignored(tmp_path):
    """Notepad and PowerShell write one."""
    path = tmp_path / "mine.toml"
    path.write_bytes(b"\xef\xbb\xbf[sweep]\ntrials = 2\n")
    assert read_scenario(str(path)).trials == 2
    path.write_bytes("[sweep]\ntrials = 2\n".encode("utf-16"))
    assert read_scenario(str(path)).trials == 2


def test_nothing_given_leaves_the_file_as_it_is(tmp_path):
    """No default of an option hides what a file says."""
    file = read_scenario(write(tmp_path, WHOLE))
    assert SweepRequest().over(file) == file


TABLE = "[[followers]]\ndelay_ms = 1\n"


@pytest.mark.parametrize(
    ("text", "followers"),
    [(TABLE, 1), (f"{TABLE}count = 1", 1), (f"{TABLE}count = 3", 3), (TABLE * 2, 2)],
)
def test_each_table_describes_one_follower_unless_it_has_a_count(tmp_path, text, followers):
    request = read_scenario(write(tmp_path, text))
    assert followers_of(request.cluster.links, request.cluster.followers, 5) == followers


def test_zone_within_the_delay_is_kept(tmp_path):
    text = "[[followers]]\ndelay_ms = 'a=1'\n[[followers]]\ndelay_ms = 'b=2'\nzone = 'b '"
    assert [link.zone for link in read_scenario(write(tmp_path, text)).cluster.links] == ["a", "b"]


@pytest.mark.parametrize("section", ["[[followers]]", "[cluster]"])
def test_file_of_round_trips_is_found_beside_the_scenario(tmp_path, section):
    (tmp_path / "db2.log").write_text("7.5\n" * 10)
    (link,) = read_scenario(write(tmp_path, f"{section}\ndelay_ms = 'db2.log'")).cluster.links
    assert link.max_ms == 7.5


@pytest.mark.parametrize(
    ("text", "line", "words"),
    [
        (f"{TABLE * 2}[[followers]]\nzone = 'c'\ndelay = 3\n", 7, "Did you mean delay_ms?"),
        (f"{TABLE}\n[[followers]]\nzone = 'c'\n{TABLE}", 4, "needs delay_ms"),
        (f"{TABLE}[[followers]]\ndelay_ms = '0,5'\n", 4, "Use a decimal point"),
        (f"{TABLE}[[followers]]\ndelay_ms = 'a=1'\nzone = 'b'\n", 5, "names zone 'a'"),
        (f"{TABLE}[[followers]]\ndelay_ms = 'gone.log'\n", 4, "no such file"),
        (f"{TABLE}[[followers]]\ndelay_ms = [\n[0, 2],\n[1, 1]]\n{TABLE}", 6, "ascending"),
        (f"{TABLE}count = 0\n", 3, "count"),
        (f"{TABLE}count = true\n", 3, "count"),
        (f"{TABLE}zone = 1\n", 3, "a name in quotes"),
        (f"{TABLE}ack_ms = -1\n", 3, "ack_ms"),
        ("[[followers]]\ndelay_ms = []\n", 2, "delay_ms"),
        (f"{TABLE}count = 20\n{TABLE}", 1, "21 followers, but the limit is 20"),
        (f"{TABLE}[cluster]\ndelay_ms = 50\n", 4, "conflicts with the [[followers]] tables"),
        (f"[cluster]\ndelay_ms = 50\n{TABLE}", 2, "conflicts with the [[followers]] tables"),
        (f"[cluster]\nfollowers = 3\n{TABLE}", 2, "tables describe 1 follower."),
        ("followers = 3\n", 1, "put followers in [cluster]"),
        ("[followers]\ndelay_ms = 1\n", 1, "[[followers]] tables"),
        ("followers = [{delay_ms = 1}, {delay = 2}]\n", 1, "Did you mean delay_ms?"),
        (f"{TABLE}[[followers]]\ndelay = 3\n".replace("\n", "\r\n"), 4, "Did you mean"),
    ],
)
def test_error_in_a_table_of_followers_names_its_line(tmp_path, text, line, words):
    path = tmp_path / "mine.toml"
    path.write_bytes(text.encode())
    with pytest.raises(UsageError) as refusal:
        read_scenario(str(path))
    assert str(refusal.value).startswith(f"{path}, line {line}: ")
    assert words in str(refusal.value)


def test_key_with_thousands_of_parts_is_refused_before_it_is_parsed(tmp_path):
    with pytest.raises(UsageError, match="more than 200 dotted parts"):
        read_scenario(write(tmp_path, "a." * 30_000 + "a = 1"))
