"""Folders of simulated runs on a user's cluster."""

import itertools
import json

import msgspec
import numpy as np

from orchestration.decide.estimate.results import Activity, Waits, estimate_costs
from orchestration.engines.interface.spec import Attached, ClusterSpec, Local
from tests.orchestration.decide.advise.local_runs import write_losses
from tests.orchestration.failover.drill.scripted import Incident, Simulation, add_application, ns
from tests.orchestration.failover.rehearsal.simulated import Behavior, save
from tests.orchestration.report import simulated, simulated_custom

URL = "postgresql://app@db.example/shop"
OURS = {"cluster_id": "7", "manager": "patroni", "followers": 2}
POSTGRES = {"engine": "postgres", "followers": 2, "ack": "fsync"}
LIGHT = Activity(20.0)
BUSY = {"stamp": "machine-bound", "reason": "no free core"}
SHOP = simulated_custom.LOCUSTFILE | {"app": "./shop"}
FAULTS = ("crash", "read-only", "dead-host", "one-standby", "no-quorum")
PASSES = dict.fromkeys(FAULTS, Behavior())


class Reports:
    """A folder of runs, each of which is newer than the one before."""

    def __init__(self, root):
        self.root, self._numbers = root, itertools.count(10)

    def _name(self, kind):
        return f"{kind}/{next(self._numbers)}"

    def sweep(
        self, custom=simulated_custom.LOCUSTFILE, *, url=URL, busy_k=None, row=(), **revealed
    ):
        name = self._name("sweep")
        spec = ClusterSpec(**POSTGRES, location=Attached(url) if url else Local())
        rows = [
            trial | dict(row) | (BUSY if trial["k"] == busy_k else {})
            for trial in simulated_custom.sweep()
        ]
        manifest = simulated_custom.manifest(custom) | POSTGRES
        manifest |= {"run": name, "clusters": [msgspec.to_builtins(spec)]}
        manifest["revealed"] = OURS | revealed if url else {}
        simulated.write_run(self.root / name, rows, **manifest)
        return name

    def estimate(
        self,
        *,
        hanging=(False, False),
        activity=LIGHT,
        selection=None,
        url=URL,
        replicas=(),
        **revealed,
    ):
        name = self._name("estimate")
        observed = Waits(
            10.0, np.linspace(0, 10, 200), np.tile([[0.002], [0.005]], 200), [*hanging]
        )
        spec = ClusterSpec(engine="postgres", followers=2, location=Attached(url, (), replicas))
        manifest = {
            "kind": "estimate",
            "run": name,
            "clusters": [spec],
            "revealed": OURS | revealed,
            "estimate": estimate_costs(observed, ["s1", "s2"], "fsync", activity, selection),
            "quorum_in_force": 0,
            "assumed": "synchronous_commit = on",
            "notes": [],
            "follower_names": replicas,
        }
        (self.root / name).mkdir(parents=True)
        (self.root / name / "manifest.json").write_bytes(msgspec.json.encode(manifest))
        return name

    def drill(
        self,
        k,
        down_s=21,
        lost_s=0,
        *,
        is_final=True,
        trigger="",
        successor="new",
        hang_s=0,
        require="",
        app_down_s=0,
        **revealed,
    ):
        name = self._name("drill")
        steady_s = 30 if app_down_s else 3 + hang_s
        incident = Incident(
            phases=(("refused", down_s),), lost_s=lost_s, successor=successor, steady_s=steady_s
        )
        simulation = Simulation([incident] if down_s else [])
        if hang_s:
            (truth,) = simulation.truths
            end_ns = truth.start_ns + ns(hang_s)
            simulation._add(
                truth.start_ns, "failed", truth.old_server, symptom="refused", end_ns=end_ns
            )
            simulation.writes.sort()
        run = simulation.save(
            self.root / name,
            run=name,
            revealed=OURS | {"quorum": k} | revealed,
            is_final=is_final,
            trigger=trigger,
            require=require,
        )
        if app_down_s:
            add_application(run, {"POST /cart": (3, 3 + app_down_s)})
        return name

    def chaos(self, failovers=60, **plan):
        name = self._name("chaos")
        write_losses(self.root / name, failovers, **POSTGRES | plan)
        self.edit(name, run=name)
        return name

    def rehearsal(self, behaviors=PASSES, require="", **plan):
        """By default, the application of `SHOP` recovers from every fault."""
        name = self._name("rehearsal")
        manifest = save(self.root / name, behaviors, require) / "manifest.json"
        own = json.loads(manifest.read_text())["plan"] | {"app": SHOP["app"], "workload": SHOP}
        self.edit(name, plan=own | plan)
        return name

    def edit(self, name, **fields):
        path = self.root / name / "manifest.json"
        path.write_text(json.dumps(json.loads(path.read_text()) | fields))
        return name

    def of_scenario(self, name, file):
        """Make a sweep one of this scenario."""
        return self.edit(name, command=["quorumeter", "sweep", "--scenario", file])
