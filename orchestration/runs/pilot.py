"""The record of a pilot, which chooses the rate of a run if the user gave none."""

import msgspec

from orchestration.text import exact


class Pilot(msgspec.Struct, frozen=True, kw_only=True):
    """``pilot`` in the manifest. The chosen rate is also stored with the run's other settings.

    Attributes:
        rate_per_s: the chosen rate; None until the pilot has ended.
        is_sustained: false if none of the rates that the pilot tried gave valid results.
        may_lengthen: whether trials could be lengthened, because the user gave no duration.
    """

    default_rate_per_s: float
    rate_per_s: float | None = None
    is_sustained: bool = True
    may_lengthen: bool = False

    @property
    def is_lowered(self) -> bool:
        return self.rate_per_s is not None and self.rate_per_s < self.default_rate_per_s

    def describe(self) -> str:
        """Return what the pilot found; "" if it has not ended, or has confirmed the default."""
        if self.rate_per_s is None or (self.is_sustained and not self.is_lowered):
            return ""
        default, chosen = exact(self.default_rate_per_s), exact(self.rate_per_s)
        if self.is_sustained:
            return (
                f"A pilot lowered the rate from the default of {default}/s to {chosen}/s, because "
                "higher rates overloaded this machine or the cluster."
            )
        used = f"{chosen}/s instead of the default" if self.is_lowered else "the default"
        return (
            "A pilot found no rate that this machine and the cluster sustain at every k. The run "
            f"uses {used} of {default}/s."
        )
