"""Builds the commands that Quorumeter suggests, so that the user's shell reads them as intended."""

import os
import re
import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

_PLAIN_ON_WINDOWS = re.compile(r"[\w+=:./\\-]+")
_LONG_NAMES = {
    "-u": "--users",
    "-k": "--k",
    "--quorum": "--k",
    "-t": "--duration",
    "--run-time": "--duration",
}
# The values of these options may look like options.
_FREE_TEXT_OPTIONS = frozenset(
    {
        "-H",
        "--label",
        "--out",
        "--scenario",
        "--password-file",
        "-f",
        "--locustfile",
        "--host",
        "--init",
        "--pgbench",
        "--locust-options",
        "--pgbench-options",
        "--set-quorum",
    }
)


def quote(word: object) -> str:
    """Quote one argument: for cmd.exe on Windows, and otherwise for a POSIX shell."""
    text = str(word)
    if os.name != "nt":
        return shlex.quote(text)
    if _PLAIN_ON_WINDOWS.fullmatch(text):
        return text
    # cmd.exe knows no single quotes, and no quotes keep it from expanding a defined %NAME%. A
    # program reads "" as a quote, and halves the backslashes before any quote.
    escaped = re.sub(r'(\\+)(?="|$)', r"\1\1", text).replace('"', '""')
    return f'"{escaped}"'


def join(words: Iterable[object]) -> str:
    return " ".join(map(quote, words))


def with_variables(command: str, variables: Mapping[str, str], folder: object) -> str:
    """Return a line that runs a shell command in a folder, with variables that need no quotes."""
    assignments = [f"{name}={value}" for name, value in variables.items()]
    if os.name == "nt":
        steps = [f"cd /d {quote(folder)}", *(f'set "{pair}"' for pair in assignments)]
        return " && ".join([*steps, f'cmd /s /c "{command}"'])
    # A new shell, so that the variables apply to all parts of the command, and to $NAME in it.
    return f"cd {quote(folder)} && {join([*assignments, 'sh', '-c', command])}"


def how_to_pass_to_app(name: str, source: str) -> str:
    """Return an example, as a phrase, in which ``--app`` copies one variable to another."""
    if os.name == "nt":
        # On a command line, cmd.exe would insert the user's own value, whatever the quotes.
        return f'as with `set "{name}=%{source}%"` in a batch file that --app runs'
    return f"as in --app '{name}=${source} COMMAND'"


def to_words(options: Mapping[str, object]) -> list[str]:
    """Return options as arguments.

    A list or tuple repeats its option, None or "" omits it, and True makes it a flag.
    """
    words = []
    for name, values in options.items():
        for value in values if isinstance(values, list | tuple) else [values]:
            if value is True:
                words.append(name)
            elif value not in {None, ""}:
                words += [name, f"{value:.12g}" if isinstance(value, float) else str(value)]
    return words


def with_options(words: Sequence[str], changes: Mapping[str, object]) -> list[str]:
    """Return a command with other values of some options; None removes an option."""
    dropped = {position for positions, _ in _uses(words, changes) for position in positions}
    kept_words = [word for position, word in enumerate(words) if position not in dropped]
    return kept_words + to_words(changes)


def value_of(words: Sequence[str], name: str) -> str:
    """Return the last value of an option in a command, or ""."""
    values = [value for _, value in _uses(words, {name})]
    return values[-1] if values else ""


def _uses(words: Sequence[str], names: Collection[str]) -> Iterator[tuple[range, str]]:
    """Yield the positions and the value of each use of these options, with or without "="."""
    position = 0
    while position < len(words):
        word = re.sub(r"^(-[ukt])(?=\d)", r"\1=", words[position])
        name, has_value, value = word.partition("=")
        name = _LONG_NAMES.get(name, name)
        takes_next = not has_value and (name in names or name in _FREE_TEXT_OPTIONS)
        end = position + 1 + takes_next
        if name in names and end <= len(words):
            yield range(position, end), value if has_value else words[end - 1]
        position = end
