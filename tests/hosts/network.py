"""Hosts in network namespaces, with names, on a bridge that leads nowhere else.

The tests themselves are the host `ctl`. `nox -s hosts` gives them their own namespaces for the
network, mounts and processes, so the kernel removes everything when they end.
"""

import os
import signal
import socket
import subprocess
from contextlib import suppress
from pathlib import Path

DATABASES = ("db1", "db2", "db3")
WORKERS = ("w1", "w2", "w3")
ADDRESSES = {
    name: f"10.77.0.{number}" for number, name in enumerate(("ctl", *DATABASES, *WORKERS), 1)
}
# No interface has it, so frames for it vanish without an error on either side.
NOBODY = "02:00:00:00:00:00"


def _ip(host, command):
    namespace = [] if host == "ctl" else ["-n", host]
    return subprocess.check_output(["ip", *namespace, *command.split()], text=True)


def is_isolated():
    return os.getppid() == 1 and all(name != "eth0" for _, name in socket.if_nameindex())


def build(folder):
    Path("/run/netns").mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "none", "/run/netns"], check=True)
    lines = [f"{address} {name}.test {name}\n" for name, address in ADDRESSES.items()]
    (folder / "hosts").write_text("".join(["127.0.0.1 localhost\n", *lines]))
    subprocess.run(["mount", "--bind", folder / "hosts", "/etc/hosts"], check=True)
    _ip("ctl", "link add lan up type bridge")
    for name, address in ADDRESSES.items():
        device = "lan" if name == "ctl" else "eth0"
        if name != "ctl":
            _ip("ctl", f"netns add {name}")
            _ip("ctl", f"link add {name} up master lan type veth peer name eth0 netns {name}")
        _ip(name, f"address add {address}/24 dev {device}")
        _ip(name, f"link set {device} up")
        _ip(name, "link set lo up")


def on(host, *command):
    """Return a command that runs on a host."""
    named = ["unshare", "--uts", "sh", "-c", 'hostname "$0" && exec "$@"', host]
    return ["ip", "netns", "exec", host, *named, *map(str, command)]


class Hosts:
    """Starts programs and causes faults. `close` undoes both."""

    def __init__(self, folder):
        self.folder, self._children = folder, []

    def start(self, host, *command, **variables):
        with (self.folder / f"{host}.log").open("ab") as log:
            child = subprocess.Popen(
                on(host, *command),
                env=os.environ | variables,
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
        self._children.append(child)
        return child

    def run(self, host, *command, **variables):
        code = self.start(host, *command, **variables).wait()
        assert code == 0, (self.folder / f"{host}.log").read_text()

    @staticmethod
    def cut_off(host, others=ADDRESSES):
        """Drop all packets between a host and the others."""
        for other in set(others) - {host}:
            for sender, receiver in ((host, other), (other, host)):
                device = "lan" if sender == "ctl" else "eth0"
                entry = f"{ADDRESSES[receiver]} lladdr {NOBODY} nud permanent dev {device}"
                _ip(sender, f"neighbor replace {entry}")

    @staticmethod
    def heal():
        for host in ADDRESSES:
            _ip(host, "neighbor flush nud permanent")

    @staticmethod
    def kill(host):
        while pids := _ip("ctl", f"netns pids {host}").split():
            for pid in pids:
                with suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)

    def close(self):
        for host in (*DATABASES, *WORKERS):
            self.kill(host)
        for child in self._children:
            child.wait()
        self.heal()
