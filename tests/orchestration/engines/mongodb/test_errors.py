"""The driver and the probe agree on which failed writes can have taken effect."""

import pytest
from pymongo import errors

from orchestration.engines.interface.probe import ProbeError
from orchestration.engines.mongodb.probe import _probe_errors
from orchestration.load.drivers.base import DriverError
from orchestration.load.drivers.mongodb import _outcomes


@pytest.mark.parametrize(
    ("error", "code", "is_definite"),
    [
        (errors.ServerSelectionTimeoutError(""), "unreachable", True),
        (errors.NotPrimaryError("", {"code": 10_107}), "not_primary", True),
        (errors.NotPrimaryError("", {"code": 11_602}), "not_primary", False),
        (errors.OperationFailure("", 13, {"code": 13}), "mongodb_13", True),
        (errors.WriteConcernError("", 10_107, {"code": 10_107}), "mongodb_10107", False),
        (errors.WTimeoutError("", 64, {"code": 64}), "under_acknowledged", False),
        (errors.AutoReconnect(""), "connection_lost", False),
    ],
)
def test_only_an_unsent_or_rejected_write_is_definite(error, code, is_definite):
    with pytest.raises(DriverError) as of_driver, _outcomes():
        raise error
    with pytest.raises(ProbeError) as of_probe, _probe_errors():
        raise error
    assert of_driver.value.code == code
    assert of_driver.value.definite == of_probe.value.is_definite == is_definite
