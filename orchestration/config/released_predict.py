"""Released versions of ``predict`` took only the links and the delay model from a scenario."""

from orchestration.config.cluster import ClusterRequest


def without_engine(request: ClusterRequest) -> ClusterRequest:
    """Return only the options that ``predict`` had, which no engine's limits could refuse."""
    return ClusterRequest(
        followers=request.followers,
        quorums=request.quorums,
        quorums_name=request.quorums_name,
        links=request.links,
        delay_model=request.delay_model,
    )
