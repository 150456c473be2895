"""What a run's folder keeps of its clusters, and for how long."""

import os

from orchestration.runs.folder import MOST_VIOLATED, RunFolder


def violated(run, cluster, second):
    """Keep the data of a cluster that was started at this time."""
    data = run.make_node_data() / cluster
    (data / "leader").mkdir(parents=True)
    os.utime(data, (second, second))
    saved = run.keep_node_data(cluster)
    run.remove_node_data()
    return saved


def test_data_of_the_newest_violations_stay(tmp_path):
    """Those of earlier runs go first, and no run of another kind loses any."""
    runs = [RunFolder(tmp_path / "chaos" / name, tmp_path) for name in ("1", "2")]
    other = RunFolder(tmp_path / "gallery" / "1", tmp_path)
    for run in (*runs, other):
        run.path.mkdir(parents=True)
    elsewhere = other.path / violated(other, "k1-0", 0)
    # A run that was resumed may have newer ones than the run after it.
    first = [runs[0].path / violated(runs[0], f"k1-{number}", 10 * number) for number in range(3)]
    second = runs[1].path / violated(runs[1], "k3-0", 15)
    assert [path.is_dir() for path in (*first, second)] == [False, True, True, True]
    assert len(first) == MOST_VIOLATED
    assert (elsewhere / "leader").is_dir()


def test_nodes_that_remove_their_data_themselves_push_out_nobody_elses(tmp_path):
    """An empty folder is no evidence, and does not count among the newest."""
    run = RunFolder(tmp_path, tmp_path.parent)
    (run.make_node_data() / "k1-0").mkdir()
    assert run.keep_node_data("k1-0") == ""
    assert not (tmp_path / "violated_data").exists()


def test_nodes_without_a_disk_leave_nothing_to_keep(tmp_path):
    """There is no folder to name then."""
    run = RunFolder(tmp_path, tmp_path.parent)
    assert run.keep_node_data("k1-0") == ""
    assert [*tmp_path.iterdir()] == []
