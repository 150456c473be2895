"""The README's commands for the built-in store."""

import json
import shlex
import subprocess

from tests.docs.pages import ROOT, code_after


def test_commands_store_a_key_change_k_and_check_parity(tool, require_program):
    curl = (require_program("curl"), "--noproxy", "*", "--fail")
    lines = code_after(ROOT / "README.md", "The store").splitlines()
    up, put, get, change_k, parity, down = (shlex.split(line, comments=True) for line in lines)
    port = up.pop(up.index("--port") + 1)
    up.remove("--port")  # another program may have it
    try:
        leader_url = json.loads(tool.run(*up[1:], "--json").stdout)["leader_url"]

        def response_to(words):
            words = [word.replace(f"http://127.0.0.1:{port}", leader_url) for word in words[1:]]
            return json.loads(subprocess.check_output([*curl, *words]))

        assert response_to(put)["quorum_met"]
        assert response_to(get)["value"] == "hello"
        assert json.loads(tool.run("status", "--json").stdout)["write_quorum"] == 1
        assert response_to(change_k) == {"write_quorum": 5, "followers": 5}
        assert response_to(put)["follower_acks"] == 5
        checked = tool.run(*parity[1:])
        assert (checked.returncode, "matched" in checked.stdout) == (0, True), checked.stdout
    finally:
        assert tool.run(*down[1:]).returncode == 0
