"""Small random histories of a store that sometimes serves old versions, or loses writes."""

from random import Random
from typing import Any, NamedTuple

from orchestration.histories.operation import Operation
from tests.orchestration.histories.small import did

WORKLOADS = [
    ["write"],
    ["write", "write", "delete"],
    ["write", "delete"],
    ["write", "cas", "cas", "delete"],
    ["append", "append", "append", "write", "delete", "cas"],
]
OUTCOMES = [*["ok"] * 7, "unknown", "unknown", "under_acknowledged", "failed"]


class Version(NamedTuple):
    value: Any
    position: Any = None


class FaultyStore:
    """Draws its own features, so that each combination of them gets whole histories."""

    def __init__(self, random: Random, model: str, *, fault_rate: float) -> None:
        self.random = random
        self.fault_rate = fault_rate
        is_serializable = model == "serializable"
        self.kinds = random.choice(WORKLOADS[:3] if is_serializable else WORKLOADS)
        self.has_batches = is_serializable and random.random() < 0.5
        self.has_positions = is_serializable or random.random() < 0.3
        self.reads_have_positions = random.random() < (0.9 if is_serializable else 0.5)
        self.repeats_values = random.random() < 0.5
        self.initial = random.choice([None, None, None, "a"])
        self.versions = {key: [Version(self.initial)] for key in random.choice(["x", "x", "xy"])}
        self.writes = 0

    def run(self, most: int) -> list[Operation]:
        """Run up to `most` requests of sequential clients, on a clock so coarse that many touch."""
        random = self.random
        free_at = [0] * random.randint(2, 4)
        requests = []
        for _ in range(random.randint(4, most)):
            process = random.randrange(len(free_at))
            start = free_at[process] + random.randint(0, 2)
            end = start + random.choice([0, 1, 1, 2, 4, 8])
            free_at[process] = max(end, start + 1)
            outcome = random.choice(OUTCOMES)
            moment = random.uniform(start, end if outcome == "ok" else end + 4)
            never_ends = outcome == "unknown" and random.random() < 0.5
            request = {"process": process, "outcome": outcome, "start": start}
            requests.append((moment, request | {"end": None if never_ends else end}))
        history = []
        for number, (_, request) in enumerate(sorted(requests, key=lambda pair: pair[0])):
            key = random.choice(list(self.versions))
            if random.random() < 0.2 + 0.7 * number / len(requests):
                history.append(self._read(key, request))
            elif self.has_batches and random.random() < 0.5:
                history += self._write(list(self.versions), request)
            else:
                history += self._write([key], request)
        random.shuffle(history)
        return history

    def final_reads(self) -> list[Operation]:
        """Read each key from one or two replicas, which often lag."""
        self.fault_rate = 0.7
        request = {"process": "final", "outcome": "ok", "start": 900, "end": 901, "is_final": True}
        replicas = range(self.random.choice([1, 1, 2]))
        return [self._read(key, request) for key in self.versions for _ in replicas]

    def _served(self, key: str) -> Version:
        is_faulty = self.random.random() < self.fault_rate
        return self.random.choice(self.versions[key][-3:]) if is_faulty else self.versions[key][-1]

    def _read(self, key: str, request: dict[str, Any]) -> Operation:
        value, position = self._served(key) if request["outcome"] == "ok" else Version(None)
        forgets_delete = value is None and self.random.random() < 0.6
        if forgets_delete or not self.reads_have_positions:
            position = None
        return did("read", value, key=key, position=position, **request)

    def _write(self, keys: list[str], request: dict[str, Any]) -> list[Operation]:
        self.writes += 1
        position = (self.writes,) if self.has_positions else None
        chance = {"ok": 1, "failed": self.fault_rate / 4}.get(request["outcome"], 0.7)
        happens = self.random.random() < chance
        # A write's position identifies its reads only if no other write has the same value.
        is_unique = self.kinds == ["write"] and not self.repeats_values
        is_reported = request["outcome"] == "ok" or (
            request["outcome"] == "under_acknowledged" and is_unique
        )
        batch = []
        for key in keys:
            kind = self.random.choice(self.kinds)
            text = self.random.choice("ab") if self.repeats_values else chr(ord("a") + self.writes)
            value = None if kind == "delete" else text
            old = self._served(key).value
            if happens:
                new = f"{old or ''}{text}" if kind == "append" else value
                self.versions[key].append(Version(new, position))
            fields = {
                "expected": old if kind == "cas" else None,
                "position": position if is_reported else None,
            }
            batch.append(did(kind, value, key=key, **fields, **request))
        return batch
