"""Opens data folders, one per input line, in a separate process that may crash on them.

Run as a program. For each folder it prints a line of JSON with either the refusal or the state that
a node would recover.
"""

import gc
import json
import sys
from pathlib import Path

from kv_app.core.membership import Role
from kv_app.errors import StorageError
from kv_app.replica.recovery import open_storage, recover


def open_one(folder: Path) -> dict[str, object]:
    """Opens a folder as a node does when it starts."""
    try:
        storage = open_storage(folder, "n", Role.FOLLOWER)
        recovered = recover(storage, 1000)
        storage.close()
    except StorageError as error:
        return {"refusal": str(error)}
    remembered = list(recovered.idempotency.remembered(1 << 62))
    return {
        "notice": storage.notice,
        "held": [recovered.held.contiguous, recovered.held.max_seq],
        "values": recovered.state.values(),
        "keys": [write.idempotency_key for write in remembered],
        "cluster_id": storage.hard_state.cluster_id,
    }


if __name__ == "__main__":
    gc.freeze()
    for line in sys.stdin:
        answer = open_one(Path(line.strip()))
        gc.collect()  # closes a refused database, which Windows could otherwise not delete
        print(json.dumps(answer), flush=True)  # noqa: T201  its answer
