"""What a manifest says of the machine."""

from types import SimpleNamespace

import psutil
import pytest

from orchestration.system import machine
from orchestration.system.cores import usable_cores


@pytest.fixture
def system(monkeypatch, tmp_path):
    """A file system of its own for what the kernel and the distribution tell."""
    monkeypatch.setattr(machine, "MACHINE_ID", tmp_path / "machine-id")
    monkeypatch.setattr(machine, "OWN_GROUPS", tmp_path / "own")
    monkeypatch.setattr(machine, "CONTROL_GROUPS", tmp_path / "cgroup")
    return tmp_path


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def test_machines_of_one_type_are_told_apart_without_their_ids(system):
    """Two virtual machines of one type differ, and the confidential id is not exposed."""
    machine_ids = []
    for text in ("1f2e3d4c\n", "5a6b7c8d\n"):
        (system / "machine-id").write_text(text)
        machine_ids.append(machine.machine()["machine_id"])
    assert machine_ids[0] != machine_ids[1]
    assert all(len(name) == 12 and "1f2e" not in name for name in machine_ids)
    (system / "machine-id").write_text("1f2e3d4c")
    assert machine.machine()["machine_id"] == machine_ids[0]


@pytest.mark.parametrize("text", [None, "", "uninitialized\n"])
def test_machine_without_an_id_has_none(system, text):
    """Container images have no id or an empty one, which must not make machines look equal."""
    if text is not None:
        (system / "machine-id").write_text(text)
    assert machine.machine()["machine_id"] is None


GIB = 2**30
# By what Linux says of this process's groups: their files, and what they allow. Version 1 tells
# controllers apart; a container may see its own group as the root, whatever its name is outside.
GROUPS = {
    "version 2, a container": (
        "0::/",
        {"cgroup/cpu.max": "150000 100000", "cgroup/memory.max": f"{GIB}"},
        (1.5, GIB),
    ),
    "version 2, the outer group allows less": (
        "0::/a.slice/b.service",
        {
            "cgroup/a.slice/cpu.max": "50000 100000",
            "cgroup/a.slice/memory.max": "max",
            "cgroup/a.slice/b.service/cpu.max": "max 100000",
            "cgroup/a.slice/b.service/memory.max": f"{GIB}",
        },
        (0.5, GIB),
    ),
    "version 1, a container": (
        "5:cpu,cpuacct:/docker/1f\n4:memory:/docker/1f\n1:name=systemd:/docker/1f",
        {
            "cgroup/cpu,cpuacct/cpu.cfs_quota_us": "25000",
            "cgroup/cpu,cpuacct/cpu.cfs_period_us": "50000",
            "cgroup/memory/memory.limit_in_bytes": f"{GIB}",
        },
        (0.5, GIB),
    ),
    "version 1, without a limit": (
        "2:memory:/\n1:cpu:/",
        {
            "cgroup/cpu/cpu.cfs_quota_us": "-1",
            "cgroup/cpu/cpu.cfs_period_us": "100000",
            "cgroup/memory/memory.limit_in_bytes": "9223372036854771712",
        },
        (None, 64 * GIB),
    ),
    "no control groups": ("", {}, (None, 64 * GIB)),
    "files of a later kernel": ("0::/", {"cgroup/cpu.max": "?"}, (None, 64 * GIB)),
}


@pytest.mark.parametrize("case", GROUPS)
def test_a_container_has_the_cores_and_the_memory_that_it_may_use(system, monkeypatch, case):
    """Half a core of the same processor is another machine, and more memory kills the container."""
    own, files, expected = GROUPS[case]
    monkeypatch.setattr(psutil, "virtual_memory", lambda: SimpleNamespace(total=64 * GIB))
    write(system, {"own": own, **files})
    assert (machine.machine()["cpu_quota"], machine.usable_memory()) == expected


def test_cores_are_those_that_may_be_used():
    """Cores that taskset or a cpuset keeps from the tool measured nothing."""
    description = machine.machine()
    assert description["cores"] == len(usable_cores()) >= description["physical_cores"] > 0
