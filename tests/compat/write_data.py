"""Writes ``data.zip``: what three nodes of an earlier version leave on their disks.

The zip has a data folder for each node and, in ``shown.json``, what the nodes answered at the end.
RocksDB writes the name of the machine into its files, so give it a neutral one::

    unshare --uts sh -c "hostname example; python tests/compat/write_data.py 7f12491"
"""

import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path
from zipfile import ZIP_DEFLATED, ZipFile

import httpx

HERE = Path(__file__).parent
# A neutral path, for it may get into the data. It must not be there yet: it is removed at the end.
FOLDER = Path("/srv/example-nodes")
# Ports that no other test takes. One cluster has URLs that are spelt otherwise today.
URLS = {
    "7f12491": ["http://127.0.0.1:19411", "http://127.0.0.1:19412", "http://127.0.0.1:19413"],
    "b25db94": ["http://LOCALHOST:19421", "http://LOCALHOST:19422", "http://127.1:19423"],
    "af77791e": ["http://127.0.0.1:19431", "http://127.0.0.1:19432", "http://127.0.0.1:19433"],
    "f160bd3e": ["http://127.0.0.1:19441", "http://127.0.0.1:19442", "http://127.0.0.1:19443"],
}
NAMES = ["leader", "follower1", "follower2"]


def main(commit: str) -> None:
    """Runs a cluster of a version, writes to it, and packs its data folders."""
    FOLDER.mkdir()
    urls = URLS[commit]
    nodes = [start(commit, name, urls) for name in NAMES]
    with httpx.Client(trust_env=False, timeout=20) as client:
        shown = fill(client, urls)
    nodes[0].terminate()
    for node in nodes[1:]:
        node.kill()  # what came last is in RocksDB's log then
    for node in nodes:
        node.wait()
    with ZipFile(HERE / commit / "data.zip", "w", ZIP_DEFLATED, compresslevel=9) as archive:
        archive.writestr("shown.json", json.dumps(shown, indent=1))
        for path in sorted(FOLDER.rglob("*")):
            if path.is_file() and not path.name.startswith("LOG"):  # RocksDB's own diary
                archive.write(path, path.relative_to(FOLDER))
    shutil.rmtree(FOLDER)


def start(commit: str, name: str, urls: list[str]) -> subprocess.Popen[bytes]:
    """Starts a node."""
    url, is_leader = urls[NAMES.index(name)], name == "leader"
    settings = {
        "PATH": os.environ["PATH"],
        "PYTHONPATH": str(HERE / commit / "kv_app.zip"),
        "ROLE": "leader" if is_leader else "follower",
        "NODE_ID": name,
        "PORT": url.rpartition(":")[2],
        "ADVERTISE_URL": url,
        "FOLLOWER_URLS": ",".join(urls[1:]) if is_leader else "",
        "DATA_DIR": str(FOLDER / name),
        "LOG_ENTRIES": "100",  # so that some is checkpointed, and some is in the log
        "MAX_IN_FLIGHT": "100",
    }
    return subprocess.Popen([sys.executable, "-P", "-m", "kv_app"], env=settings)


def fill(client: httpx.Client, urls: list[str]) -> dict[str, object]:
    """Writes, deletes, changes k and the leader; returns what is shown in the end."""
    leader, successor = urls[:2]
    wait(client, f"{leader}/ready")
    retries = {}
    for number in range(300):
        key, value, headers = f"key-{number % 250}", f"value {number}", {}
        if number % 10 == 0:
            headers["Idempotency-Key"] = f"first-{number}"
        answer = client.put(f"{leader}/kv/{key}", json={"value": value}, headers=headers)
        answer.raise_for_status()
        if headers:
            retries[f"first-{number}"] = [key, value, answer.json()["seq"]]
    for number in range(0, 250, 25):
        client.delete(f"{leader}/kv/key-{number}").raise_for_status()
    client.post(f"{leader}/admin/quorum", json={"write_quorum": 2}).raise_for_status()
    wait(client, f"{successor}/ready")
    client.post(f"{successor}/admin/promote", json={}).raise_for_status()
    puts = [{"op": "put", "key": f"batch/{number}", "value": "ü"} for number in range(20)]
    batch = {"operations": [*puts, {"op": "delete", "key": "key-1"}]}
    client.post(f"{successor}/kv", json=batch).raise_for_status()
    keys = [f"key-{number}" for number in range(250)] + [put["key"] for put in puts]
    return {
        "urls": urls,
        "retries": retries,
        "write_quorum": client.get(f"{successor}/admin/quorum").json()["write_quorum"],
        "keys": {key: version(client.get(f"{successor}/kv/{key}").json()) for key in keys},
    }


def version(answer: dict[str, object]) -> list[object]:
    """Returns the value and the position in the answer to a read."""
    held = answer.get("error", answer)
    return [answer.get("value"), held["epoch"], held["seq"]]


def wait(client: httpx.Client, url: str) -> None:
    """Waits until a node answers with 200."""
    while True:
        try:
            if client.get(url).status_code == 200:
                return
        except httpx.HTTPError:
            pass
        time.sleep(0.05)


if __name__ == "__main__":
    main(sys.argv[1])
