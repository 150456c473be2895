"""--leader-zone and scenario files describe the same layout to every command, which reports it."""

import json

import pytest

from orchestration.cli.main import cli, run

ALONE = ["--delay", "b=1:2,b=1:2,c=8:10", "--leader-zone", "a"]
FILE = '[cluster]\nleader_zone = "a"\ndelay_ms = "b=1:2,b=1:2,c=8:10"\n'


def output_of(capsys, *arguments):
    assert run(list(arguments)) == 0
    return capsys.readouterr()


def scenario(tmp_path, text):
    path = tmp_path / "mine.toml"
    path.write_text(text, encoding="utf-8")
    return ["--scenario", str(path)]


def test_every_command_with_delay_takes_the_leaders_zone():
    for command in cli.commands.values():
        names = {name for parameter in command.params for name in parameter.opts}
        assert ("--delay" in names) == ("--leader-zone" in names), command.name


@pytest.mark.parametrize("command", ["sweep", "saturate", "chaos", "calibrate"])
def test_layout_is_reported_without_a_warning(command, capsys):
    assert output_of(capsys, command, *ALONE, "--dry-run").err.splitlines()[0] == (
        "Layout: leader in zone a; 2 followers in zone b at 1 to 2 ms; 1 follower in zone c at 8 "
        "to 10 ms."
    )


def test_leader_alone_in_its_zone_needs_only_k_1(capsys):
    printed = output_of(capsys, "predict", *ALONE)
    assert "(k=1)" in printed.out
    assert "and its zone" in " ".join(printed.out.split())
    assert "assumed" not in printed.err
    assert "Pass --leader-zone" in output_of(capsys, "predict", *ALONE[:2]).err


@pytest.mark.parametrize(
    ("options", "leader", "followers"),
    [([], "a", "bbc"), (["--leader-zone", "c"], "c", "bbc"), (["--delay", "x=1,y=2"], "a", "xy")],
)
def test_each_option_overrides_only_its_part_of_a_scenario(
    options, leader, followers, tmp_path, capsys
):
    arguments = [*scenario(tmp_path, FILE), *options, "--dry-run", "--json"]
    links = json.loads(output_of(capsys, "sweep", *arguments).out)["scenario"]["links"]
    assert [(link["leader_zone"], link["zone"]) for link in links] == [
        (leader, zone) for zone in followers
    ]


@pytest.mark.parametrize(
    ("text", "options", "followers"),
    [
        ("[[followers]]\ndelay_ms = 1", [], 1),
        ("[[followers]]\ndelay_ms = 1", ["--followers", "3"], 3),
        ("[[followers]]\ndelay_ms = 1", ["--delay", "1,2"], 2),
        ("[cluster]\nfollowers = 2", [], 2),
    ],
)
def test_predict_and_sweep_agree_on_the_followers_of_a_scenario(
    text, options, followers, tmp_path, capsys
):
    arguments = [*scenario(tmp_path, text), *options, "--json"]
    assert json.loads(output_of(capsys, "predict", *arguments).out)[-1]["k"] == followers
    plan = json.loads(output_of(capsys, "sweep", *arguments, "--dry-run").out)
    assert plan["scenario"]["followers"] == followers


def test_leader_zone_without_links_is_refused(tmp_path, capsys):
    assert run(["predict", "--leader-zone", "a"]) == 64
    assert "requires the zones of the followers" in capsys.readouterr().err
    assert run(["predict", *scenario(tmp_path, '[cluster]\nleader_zone = "a"')]) == 64
    assert "line 2: cluster.leader_zone requires" in capsys.readouterr().err


def test_too_many_links_are_refused_by_every_command(capsys):
    for name, command in cli.commands.items():
        if any("--delay" in parameter.opts for parameter in command.params):
            assert run([name, "--delay", ",".join(["1"] * 21)]) == 64
            assert "21 followers, but the limit is 20" in capsys.readouterr().err
