"""The four outcomes of a measurement. The badge, the exit code and the JUnit file express them.

A command does not exit with 0 if its report states a failure of what it checks. Noise and a busy
machine are no failures: such a measurement is valid, and its values have marks.
"""

from collections.abc import Mapping
from typing import Final, Literal, get_args

from orchestration.errors import ExitCode

Conclusion = Literal["valid", "inconclusive", "overload", "violated"]

BEST_FIRST: Final[tuple[Conclusion, ...]] = get_args(Conclusion)

EXIT_CODES: Final[Mapping[Conclusion, ExitCode]] = {
    "valid": ExitCode.OK,
    "inconclusive": ExitCode.UNKNOWN,
    "overload": ExitCode.BREACHED,
    "violated": ExitCode.VIOLATED,
}
