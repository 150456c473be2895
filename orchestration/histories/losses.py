"""The former location of the checker for lost writes, kept for released programs."""

from orchestration.histories.sessions import Endings, find_endings, first_loss

__all__ = ["Endings", "find_endings", "first_loss"]
