"""Tells whether a redirect is like those of its kind of request before the fault; pure.

A redirect has no error status, whether it leads to a new order or to a login page. Its words are
not interpreted, so one that is unlike the earlier ones is neither a success nor a failure.

A destination is like those of the baseline if it differs only in an ID, or in a *title*: a segment
of the path that also varied in the baseline. A new title that keeps recurring, such as that in
``/users/sign_in``, is a page of its own, and so is unlike them. A write without a redirect is
unlike them too, if it was always redirected in the baseline.
"""

import re
from collections import Counter, defaultdict, deque
from functools import cached_property
from typing import Final

from orchestration.failover.drill.analysis.kinds import SAMPLE_LINES, is_write
from orchestration.load.contract.request_log import Response
from orchestration.load.contract.request_names import without_ids

# A page that takes the place of one in five titles occurs three times among so many responses.
WINDOW: Final = 15
_WORD: Final = re.compile(r"(?<=/)[^/?]+")


class Redirects:
    """A destination is empty without a redirect. Learn the whole baseline first."""

    def __init__(self) -> None:
        self._known: set[str] = set()
        self._sample = deque[str](maxlen=SAMPLE_LINES)
        self._recent = deque[str](maxlen=WINDOW)
        self._usual_repetitions = 1
        self._no_titles: set[str] = set()

    def learn(self, destination: str) -> None:
        self._known.add(without_ids(destination))
        if destination:
            self._sample.append(destination)
            self._usual_repetitions = max(self._usual_repetitions, self._count(destination))

    def is_unlike(self, response: Response) -> bool:
        destination = response.redirect
        if not destination:
            # A form that normally redirects is shown again if it cannot be saved.
            return is_write(response.name) and bool(self._known) and "" not in self._known
        repetitions = self._count(destination)
        if without_ids(destination) in self._known:
            return False
        # Only this tells /users/sign_in from the page of a new user.
        if repetitions >= 2 * self._usual_repetitions:
            self._no_titles.add(destination)
        return destination in self._no_titles or self._pattern(destination) not in self._patterns

    def _count(self, destination: str) -> int:
        self._recent.append(destination)
        return self._recent.count(destination)

    @cached_property
    def _patterns(self) -> set[str]:
        return set(map(self._pattern, self._sample))

    def _pattern(self, destination: str) -> str:
        """Return "/*/settings" for "/our-team/settings", if titles are usual in the first place."""
        return without_ids(
            _WORD.sub(
                lambda word: "*" if _place(word) in self._title_places else word[0], destination
            )
        )

    @cached_property
    def _title_places(self) -> set[int]:
        """Where several words occurred only once, new ones are to be expected."""
        words = defaultdict[int, Counter[str]](Counter)
        for destination in self._sample:
            for word in _WORD.finditer(destination):
                if not word[0].isdecimal():
                    words[_place(word)][word[0]] += 1
        return {place for place, counts in words.items() if [*counts.values()].count(1) > 1}


def _place(word: re.Match[str]) -> int:
    return word.string.count("/", 0, word.start())
