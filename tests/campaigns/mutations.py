"""The mutations that ``mutants`` applies to the store, and the tests that must detect them.

``random_mutants`` cannot produce these by changing one expression. Each replaces text that occurs
exactly once. If you change that text, update it here too.
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Mutation:
    """A change that removes a guarantee from the code.

    Attributes:
        name: What it breaks.
        path: The file, relative to the project root.
        old: Text that occurs exactly once in the file.
        new: The replacement.
        tests: The tests that must fail, as pytest arguments.
    """

    name: str
    path: str
    old: str
    new: str
    tests: tuple[str, ...]


ATTEMPTS = ("tests/simulation/test_attempts.py",)
CATCH_UP = (
    "tests/kv_app/roles/test_catch_up.py",
    "tests/kv_app/roles/test_follower_catch_up.py",
)
COMMIT = ("tests/kv_app/storage/test_group_commit.py",)
FOLLOWER = ("tests/kv_app/roles/test_follower.py", "tests/kv_app/replication/test_session.py")
FOLLOWER_DISK = ("tests/kv_app/roles/test_follower_disk.py",)
LEADER = (
    "tests/kv_app/roles/test_leader.py",
    "tests/kv_app/roles/test_opening.py",
    "tests/kv_app/roles/test_write_path.py",
    "tests/kv_app/roles/test_write_refusals.py",
)
LEADER_DISK = ("tests/kv_app/roles/test_leader_disk.py",)
PEERS = ("tests/kv_app/replication/test_peers.py",)
PROMOTER = ("tests/kv_app/failover/test_promotion.py",)
RECOVERY = ("tests/kv_app/replica/test_recovery.py",)
SCRIPTED = ("tests/simulation/test_scripted.py",)
SNAPSHOT = ("tests/kv_app/replica/test_snapshot.py",)
STATE = ("tests/kv_app/replica/test_state.py",)
STORAGE = ("tests/kv_app/storage/test_storage.py", "tests/kv_app/storage/test_storage_model.py")
SWITCH = ("tests/kv_app/replica/test_switch.py",)
VOTERS = ("tests/kv_app/roles/test_voters.py",)
WAL = ("tests/kv_app/storage/test_wal_check.py",)

MUTATIONS = (
    Mutation(
        "a batch loses all but its first change",
        "kv_app/replica/state.py",
        "            for change in entry.changes:\n                self.install(",
        "            for change in entry.changes[:1]:\n                self.install(",
        STATE,
    ),
    Mutation(
        "k counts one too few",
        "kv_app/roles/write_path.py",
        "_encode_entry(entry), self.now_ns(), self.delays, k, k)",
        "_encode_entry(entry), self.now_ns(), self.delays, k, max(0, k - 1))",
        LEADER,
    ),
    Mutation(
        "the leader shows a value before it is committed",
        "kv_app/roles/write_path.py",
        "self.delays, k, k)\n        self.log.append(record)\n",
        "self.delays, k, k)\n        self.log.append(record)\n        self.state.apply(entry)\n",
        LEADER,
    ),
    Mutation(
        "deletions are forgotten of which a follower is still to be told",
        "kv_app/roles/write_path.py",
        "                    forgotten = min(forgotten, needed)\n",
        "                    pass\n",
        CATCH_UP,
    ),
    Mutation(
        "a snapshot has more buckets than there are",
        "kv_app/replica/snapshot.py",
        "is_next = chunk.bucket == self._bucket < BUCKETS",
        "is_next = chunk.bucket == self._bucket",
        SNAPSHOT,
    ),
    Mutation(
        "what was added counts as durable before its sync",
        "kv_app/storage/group_commit.py",
        "        self._waiting.append(done)\n",
        "        self._waiting.append(done)\n        done()\n",
        COMMIT,
    ),
    Mutation(
        "what is not committed yet is checkpointed away",
        "kv_app/roles/write_path.py",
        "commits.checkpoints.settled = (self._epoch, self.tracker.stable_seq)",
        "commits.checkpoints.settled = (self._epoch, last_seq)",
        LEADER_DISK,
    ),
    Mutation(
        "a snapshot's versions reach the disk only if they are new in memory",
        "kv_app/replica/replica.py",
        "        for key, version in versions.items():\n"
        "            self.state.install_settled(key, version)\n",
        "        versions = {k: v for k, v in versions.items() if self.state.install(k, v)}\n",
        (*SNAPSHOT, *RECOVERY),
    ),
    Mutation(
        "a checkpoint keeps a key's first version",
        "kv_app/storage/database.py",
        "self._versions[entry.key] = Version(entry.value, epoch, seq)",
        "self._versions.setdefault(entry.key, Version(entry.value, epoch, seq))",
        STORAGE,
    ),
    Mutation(
        "only the promoter's own log is merged",
        "kv_app/failover/promotion.py",
        "        for url, ranges in plan.fetches.items():\n",
        "        for url, ranges in ():\n",
        SCRIPTED,
    ),
    Mutation(
        "what an older voter holds beside the base stays",
        "kv_app/roles/follower.py",
        "            self._sink = replica.stage(keep)\n",
        "            self._sink = replica.stage(keep)\n"
        "            self._sink.take(replica.log.above(keep))\n",
        SCRIPTED,
    ),
    Mutation(
        "a leader whose cluster is still to be made is followed for good",
        "kv_app/roles/follower.py",
        "        if hello.is_formed:\n            self._adopt(hello, wanted)\n",
        "        self._adopt(hello, wanted)\n        if hello.is_formed:\n            pass\n",
        FOLLOWER,
    ),
    Mutation(
        "what is not committed is settled, and forgotten as an entry",
        "kv_app/replica/replica.py",
        "settled = min(self.stable_seq, self.held.contiguous)",
        "settled = self.held.contiguous",
        SCRIPTED,
    ),
    Mutation(
        "a node that wants to lead promises last",
        "kv_app/failover/promotion.py",
        "        own = await self._node.seal(seal)\n"
        "        if isinstance(own, Rejected):\n"
        "            raise _outbid(own)\n"
        "        urls = self._request.urls or [member.url for member in survey.members]\n"
        "        asked = dict.fromkeys(recorded_url(survey.members, url) for url in urls)\n"
        "        others = [url for url in asked if url != survey.own_url]\n"
        "        answers = await ask_all(self._peers, others, seal, SEAL_TIMEOUT_S)\n",
        "        urls = self._request.urls or [member.url for member in survey.members]\n"
        "        asked = dict.fromkeys(recorded_url(survey.members, url) for url in urls)\n"
        "        others = [url for url in asked if url != survey.own_url]\n"
        "        answers = await ask_all(self._peers, others, seal, SEAL_TIMEOUT_S)\n"
        "        own = await self._node.seal(seal)\n"
        "        if isinstance(own, Rejected):\n"
        "            raise _outbid(own)\n",
        PROMOTER,
    ),
    Mutation(
        "a promise is kept in memory only",
        "kv_app/failover/responder.py",
        "            replica.join(seal.cluster_id, seal.promise)\n",
        "            storage, replica.storage = replica.storage, None\n"
        "            replica.join(seal.cluster_id, seal.promise)\n"
        "            replica.storage = storage\n",
        ATTEMPTS,
    ),
    Mutation(
        "who was sealed by too few has promised nothing",
        "kv_app/failover/promotion.py",
        "        base, config = require(seal_quorum, _NODES_WAIT, force=self._request.force)\n",
        "        try:\n"
        "            base, config = require(seal_quorum, _NODES_WAIT, force=False)\n"
        "        except Exception:\n"
        "            self._replica.save(promise=None)\n"
        "            raise\n",
        PROMOTER,
    ),
    Mutation(
        "a no-op is of the epoch that is over",
        "kv_app/failover/promotion.py",
        "            Entry(promise.epoch, seq, int(Operation.NOOP)",
        "            Entry(epoch, seq, int(Operation.NOOP)",
        PROMOTER,
    ),
    Mutation(
        "a base is written before its entries",
        "kv_app/storage/database.py",
        "        self._next.delete_range(log_key_after(above), end_of(LOG))\n",
        "        self._put_hard_state(hard_state)\n        self._write()\n"
        "        self._next.delete_range(log_key_after(above), end_of(LOG))\n",
        SWITCH,
    ),
    Mutation(
        "a base is saved before its log is switched",
        "kv_app/replica/rebase.py",
        "        replica.group_commit.drop(staged.keep)\n",
        "        replica.save(base=record, promise=promise)\n"
        "        replica.group_commit.drop(staged.keep)\n",
        SWITCH,
    ),
    Mutation(
        "a node leads before its epoch opens",
        "kv_app/roles/node.py",
        "        self.pending_leader = candidate\n        candidate.start()\n",
        "        self.pending_leader = self.leader = candidate\n        candidate.start()\n",
        ATTEMPTS,
    ),
    Mutation(
        "a follower checkpoints what is not settled",
        "kv_app/replica/replica.py",
        "checkpoints.settled = (self.promised, settled)",
        "checkpoints.settled = (self.promised, self.held.contiguous)",
        FOLLOWER_DISK,
    ),
    Mutation(
        "one voter's word lets a learner in",
        "kv_app/roles/voters.py",
        "        needed = confirmations_of(self._leader.quorums.floor, followers)\n",
        "        needed = min(1, self._leader.quorums.floor)\n",
        VOTERS,
    ),
    Mutation(
        "f voters have to confirm before a learner is let in",
        "kv_app/roles/voters.py",
        "        needed = confirmations_of(self._leader.quorums.floor, followers)\n",
        "        needed = self._leader.quorums.floor\n",
        VOTERS,
    ),
    Mutation(
        "a word from before a learner connected lets it in",
        "kv_app/roles/voters.py",
        "                self._admissions[link.index] = number\n",
        "                self._admissions[link.index] = 1\n",
        VOTERS,
    ),
    Mutation(
        "a node that answers drop by drop holds up a promotion",
        "kv_app/replication/peers.py",
        "asyncio.timeout(timeout_s) as timeout",
        "asyncio.timeout(None) as timeout",
        PEERS,
    ),
    Mutation(
        "an empty log keeps the end of the one before it from being cut off",
        "kv_app/storage/wal_check.py",
        " if path.stat().st_size]",
        "]",
        WAL,
    ),
)
