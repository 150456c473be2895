"""Reads the writes of a running drill."""


def attempts(drill, symptom):
    return [write for write in drill.lines("history.jsonl") if write.get("symptom") == symptom]


def writes_on(drill, port):
    return [write for write in drill.acknowledged() if f":{port} " in write["node"]]


def wait_for_writes_on(drill, port, more=10):
    wanted = len(writes_on(drill, port)) + more
    drill.wait_until(lambda: len(writes_on(drill, port)) >= wanted, f"writes on port {port}")
