"""The base of all Locust scenarios: a subclass of `KvUser` defines its next request."""

from collections.abc import Iterable, Mapping
from typing import ClassVar

import locust
from locust import User, task
from locust.exception import StopUser

from orchestration.load.contract.workload import (
    YCSB,
    key_chooser,
    key_name,
    operation_chooser,
    read_chooser,
    scan_length_chooser,
    value_maker,
)
from orchestration.load.drivers.base import DriverError, Read, Write
from orchestration.load.integration import hooks
from orchestration.load.measuring.run import Run
from orchestration.load.sending.client import Request, Series

__all__ = ["KvUser", "Request"]  # what a scenario imports


class KvUser(User):
    """Writes and reads keys of the store at `--host`, as the load options say.

    In an open loop the first user of each process sends all its requests; in a closed loop every
    user sends its next request when the last one was answered.

    Without `--host`, Locust itself uses the class's `host`. If there is none, and no `--engine`
    either, it uses the leader of Docker Compose.
    """

    abstract = True
    closed_loop_only: ClassVar[bool] = False
    option_defaults: ClassVar[Mapping[str, str]] = {}
    """Defaults of options; they apply only if Locust has loaded no other scenario."""
    unused_options: ClassVar[frozenset[str]] = frozenset()
    """Options without effect on this scenario, such as "read_share": the web form hides them."""
    needs_records: ClassVar[bool] = False
    """Whether all keys of the plan are written before the load begins.

    If so, a read of a missing key is an error, `not_found`; otherwise it is a success.
    """

    def next_request(self) -> Request:
        """The next request; called before it is due."""
        raise NotImplementedError

    def next_key(self) -> str:
        """The next key, by `--record-count` and `--request-distribution`."""
        return key_name(self.next_number(), self._run.plan.key_prefix)

    def write(self) -> Request:
        """A write of a new value to the next key, on the leader."""
        return Request("write", Write(self.next_key(), self.next_value()))

    def read(self) -> Request:
        """A read of the next key, from a node of `--read-from`."""
        key = self.next_key()
        node = self._run.next_reader()
        if self.needs_records:
            return Request("read", lambda: self._ask([key], node))
        return Request("read", Read(key, node=node))

    def insert(self) -> Request:
        """A write of a new key, on the leader; counted as a write."""
        value = self.next_value()
        inserted = self._run.inserted

        def series() -> Series:
            # Here, since it runs only if the request is sent: an insert that was dropped would
            # never end, and no later key would be read.
            number = inserted.begin()
            try:
                yield Write(key_name(number, self._run.plan.key_prefix), value)
            finally:
                inserted.end(number)

        return Request("write", series)

    def scan(self) -> Request:
        """Reads of up to 100 consecutive keys, timed as one; key 0 follows the plan's last key."""
        first = self.next_number()
        length = self.next_scan_length()
        node = self._run.next_reader()
        plan = self._run.plan
        names = [
            key_name((first + step) % plan.record_count, plan.key_prefix) for step in range(length)
        ]
        return Request("scan", lambda: self._ask(names, node))

    def read_modify_write(self) -> Request:
        """A read and then a write of the next key, timed as one."""
        key = self.next_key()
        value = self.next_value()
        reader = self._run.next_reader()

        def series() -> Series:
            yield from self._ask([key], reader)
            yield Write(key, value)

        return Request("read_modify_write", series)

    def next_of_mix(self) -> Request:
        """The next operation of `--workload`."""
        request: Request = getattr(self, self.next_operation())()
        return request

    def _ask(self, keys: Iterable[str], node: str | None) -> Series:
        for key in keys:
            if (yield Read(key, node=node)) is None and self.needs_records:
                raise DriverError("not_found", definite=True)

    @task
    def offer_load(self) -> None:
        run = hooks.current_run(self.environment)
        if run is not None:
            self._take_part(run)
        raise StopUser

    def _take_part(self, run: Run) -> None:
        plan = run.plan
        stream = run.next_stream()
        self._run = run
        default = YCSB[plan.workload].request_distribution if self.needs_records else "uniform"
        self.next_number = key_chooser(plan, stream, run.inserted, default)
        self.next_value = value_maker(plan, stream)
        self.next_is_read = read_chooser(plan, stream)
        self.next_operation = operation_chooser(plan, stream)
        self.next_scan_length = scan_length_chooser(plan, stream)
        run.take_part(self.next_request, closed=self.closed_loop_only)


hooks.install(locust.events, KvUser)
