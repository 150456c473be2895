"""The former name of `orchestration.histories.files`, kept for released programs."""

from orchestration.histories.files import SCHEMA, read_history, write_history
from orchestration.histories.operation import HistoryError

__all__ = ["SCHEMA", "HistoryError", "read_history", "write_history"]
