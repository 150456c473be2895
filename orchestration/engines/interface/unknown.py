"""What an existing cluster does not show: a hidden k, or an unknown acknowledgment level; pure.

Run files store these as k=0 and "unknown". Code that draws a conclusion from either value takes the
types of this module instead.
"""

from typing import Final

import msgspec

UNKNOWN_ACK: Final = "unknown"


class HiddenQuorum(msgspec.Struct, frozen=True, kw_only=True):
    """The write quorum of a cluster that may replicate in a way that its server does not show.

    Attributes:
        owner: the service or product that replicates, such as "Amazon RDS". It is empty if none was
            recognized, and no follower is visible.
        setting: the service's name for its choice of replication, or empty.
        can_sweep: whether ``sweep --attach`` can measure the cluster's latency.
    """

    owner: str = ""
    setting: str = ""
    can_sweep: bool = True

    def describe(self, follower_noun: str) -> str:
        """Return a sentence on why k is unknown."""
        if self.owner:
            return f"{self.owner} manages this cluster's replication, and k is unknown."
        return (
            f"The server shows no {follower_noun}, but a managed service can have a hidden one, "
            "so k is unknown."
        )

    @property
    def how_to_find_out(self) -> str:
        if self.setting:
            return f"Check {self.setting} in {self.owner}."
        return f"Check the settings of {self.owner or 'your provider, if you have one'}."


# Unlike None, a `HiddenQuorum` is true, so that `if not k` cannot mistake it for 0.
SeenQuorum = int | HiddenQuorum


def known_ack(stored: str) -> str | None:
    return None if stored in {"", UNKNOWN_ACK} else stored


def acks_differ(first: str | None, second: str | None) -> bool:
    return first is not None and second is not None and first != second
