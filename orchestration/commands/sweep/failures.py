"""The warning that names the requests that failed in a sweep."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from orchestration.findings import wording
from orchestration.findings.configurations import Configuration
from orchestration.report import sections
from orchestration.report.document import Caution
from orchestration.report.markup import literal
from orchestration.runs.reasons import Code
from orchestration.runs.records import Run
from orchestration.text import count

MOST_NAMED: Final = 3
NAME_CHARACTERS: Final = 60


def failures(run: Run, configurations: Sequence[Configuration]) -> Iterator[Caution]:
    """Yield nothing if no request failed."""
    failing = [configuration for configuration in configurations if configuration.errors]
    if not failing:
        return
    errors = _errors_by_name(failing)
    if run.manifest.custom and errors:
        names = sorted(errors, key=lambda name: -errors[name].total())
        clauses = [_describe(name, errors[name], configurations) for name in names[:MOST_NAMED]]
        if others := names[MOST_NAMED:]:
            clauses.append(f"the report has the failures of {count(len(others), 'other name')}")
        cause = f"{'; '.join(clauses)}. Latencies exclude failures."
    else:
        counts = [
            f"{sections.errors(configuration)} at {label}"
            for label, configuration in wording.labeled(configurations)
            if configuration.errors
        ]
        cause = f"Latencies exclude these errors: {'; '.join(counts)}."
    # Locust counts every status from 400 as a failure, even the 404 for a key that is not set yet.
    is_refused = any(error.startswith("http_4") for each in failing for error in each.errors)
    remedies = []
    if is_refused and run.manifest.custom:
        remedies.append("If such a status is expected, accept it with `catch_response=True`.")
    has_many = any(row.cause.code == Code.MANY_ERRORS for row in run.rows)
    if has_many and not run.manifest.settings.thresholds:
        remedies.append('To fail the sweep on errors, pass `--threshold "errors<1%"`.')
    yield Caution(cause, " ".join(remedies))


def _errors_by_name(configurations: Sequence[Configuration]) -> dict[str, Counter[str]]:
    errors: dict[str, Counter[str]] = {}
    for configuration in configurations:
        for name, operation in configuration.operations.items():
            if operation.errors:
                errors.setdefault(name, Counter()).update(operation.errors)
    return errors


def _describe(name: str, errors: Counter[str], configurations: Sequence[Configuration]) -> str:
    """Return a clause such as: "GET /cart" failed at k=0, 1 (12 http_404)."""
    keys = [
        configuration.key
        for configuration in configurations
        if name in configuration.operations and configuration.operations[name].errors
    ]
    where = wording.listed(keys, among=[configuration.key for configuration in configurations])
    request = literal(sections.shortened(name, NAME_CHARACTERS))
    return f'"{request}" failed at {where} ({sections.counted(errors)})'
