"""Builds requests from flat options, as a command line has them."""

from orchestration.config.cluster import FIELDS, ClusterRequest
from orchestration.config.request import SweepRequest
from orchestration.failover.chaos.plan import ChaosRequest


def _nested(options):
    cluster = ClusterRequest(**{name: options[name] for name in FIELDS & options.keys()})
    return {"cluster": cluster} | {name: options[name] for name in options.keys() - FIELDS}


def sweep_request(**options):
    return SweepRequest(**_nested(options))


def chaos_request(**options):
    return ChaosRequest(**_nested(options))
