"""The ACL rules that a sweep and a drill need, and the command that grants them."""

from orchestration.engines.interface.probe import TABLE_PREFIX
from orchestration.engines.valkey.address import Address
from orchestration.load.contract.workload import PREFIX


def grant_for_sweeps(address: Address) -> str:
    rules = f"~{PREFIX}* +select +ping +info +role +scan +set +get +mget +del +wait"
    if "wait" in address.parameters:
        rules += " +waitaof"
    return _grant(address, rules)


def grant_for_drills(address: Address) -> str:
    rules = f"~{TABLE_PREFIX}* +setbit +getrange +del +info"
    if address.database:
        rules += " +select"
    if address.wait_command:
        rules += f" +{address.wait_command[0].lower()}"
    return _grant(address, rules)


def _grant(address: Address, rules: str) -> str:
    """Return a sentence without its period.

    The parentheses make a selector. Without one, the server refuses a pattern for a user who has
    all keys, and any other user would gain the commands on its own keys too.
    """
    user = address.user or "default"
    return f"As an administrator, run `ACL SETUSER {user} '({rules})'` on each server"
