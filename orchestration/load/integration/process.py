"""Prepares a Locust process, whatever kind of users it runs."""
# mypy: disable-error-code="no-untyped-call"
# Locust's event hooks are not typed.

import gevent
from locust.stats import StatsCSVFileWriter

from orchestration.load.sending.client import reduce_wakeup_latency

_write_csv_forever = StatsCSVFileWriter.stats_writer


def prepare_process() -> None:
    """Call this no later than in Locust's event ``init``. Forked processes inherit its effects."""
    reduce_wakeup_latency()
    StatsCSVFileWriter.stats_writer = _write_csv_until_quit  # type: ignore[method-assign]


def _write_csv_until_quit(self: StatsCSVFileWriter) -> None:
    """Locust closes its CSV files but not their writer, which fails if it wakes during the exit."""
    writer = gevent.getcurrent()
    self.environment.events.quit.add_listener(lambda **_: writer.kill())
    _write_csv_forever(self)
