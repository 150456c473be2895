"""Extends click's commands with grouped and short help, examples and hints.

The cloup library also groups options and commands, but importing it would make every command,
including --help, start a quarter slower.
"""

import copy
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Any, Final, override

import click
from click.core import ParameterSource

from orchestration.cli import hints
from orchestration.config import limits
from orchestration.engines.interface import registry
from orchestration.errors import MEANINGS, UsageError
from orchestration.shell import quote
from orchestration.system.batch_work import batch_work
from orchestration.system.terminal import print_problem
from orchestration.text import series

# A longer option gets a line of its own, which leaves room for the descriptions.
_TERM_WIDTH: Final = 21


class Option(click.Option):
    """An option with a row for --help, and a shorter one for -h."""

    def __init__(self, *names: str, **settings: Any) -> None:
        super().__init__(names, **settings)

    @override
    def get_help_record(self, ctx: click.Context) -> tuple[str, str]:
        return self._term(ctx, self.opts), self.help or ""

    def with_help(self, text: str) -> Option:
        """Return this option for a command in which it has another meaning."""
        other = copy.copy(self)
        other.help = text
        return other

    def with_note(self, sentences: str) -> Option:
        """Return this option with more help, which does not apply to all of its commands."""
        return self.with_help(f"{self.help} {sentences}")

    def get_short_record(self, ctx: click.Context) -> tuple[str, str]:
        """Return the row for -h: the first two names, and the first sentence."""
        return self._term(ctx, self.opts[:2]), _first_sentence(self.help or "")

    def _term(self, ctx: click.Context, names: list[str]) -> str:
        shown = copy.copy(self)
        shown.opts = names
        term, _ = click.Option.get_help_record(shown, ctx) or ("", "")
        return term


def _first_sentence(text: str) -> str:
    return re.split(r"(?<=\.) ", text)[0]


def _unbreakable(text: str) -> str:
    """Keep a name such as --allow-faults, and a default with its value, on one line."""
    text = text.replace("Default: ", "Default:\N{NO-BREAK SPACE}")
    return text.replace("-", "\N{NON-BREAKING HYPHEN}")


class _Formatter(click.HelpFormatter):
    """Wraps `_unbreakable` text, and then restores the plain characters."""

    @override
    def write_text(self, text: str) -> None:
        super().write_text(_unbreakable(text))

    @override
    def getvalue(self) -> str:
        text = super().getvalue()
        return text.replace("\N{NON-BREAKING HYPHEN}", "-").replace("\N{NO-BREAK SPACE}", " ")


class _Context(click.Context):
    formatter_class = _Formatter


def _write_section(
    formatter: click.HelpFormatter, heading: str, rows: Iterable[tuple[str, str]], width: int
) -> None:
    """Write a definition list; sections with the same ``width`` are aligned with each other."""
    padded = [(term.ljust(width), _unbreakable(text)) for term, text in rows]
    with formatter.section(heading):
        formatter.write_dl(padded, col_max=width)


def _write_examples(formatter: click.HelpFormatter, examples: Sequence[tuple[str, str]]) -> None:
    with formatter.section("Examples" if len(examples) > 1 else "Example"):
        indent = " " * formatter.current_indent
        for line, description in examples:
            formatter.write(f"{indent}# {description}\n{indent}{line}\n")


def _print_short_help(ctx: click.Context, _: click.Parameter, is_wanted: bool) -> None:  # noqa: FBT001 - click's callback
    """Print one screen: the summary, the first example, and the usual options or commands."""
    command = ctx.command
    if not is_wanted or ctx.resilient_parsing or not isinstance(command, Command | Program):
        return
    formatter = ctx.make_formatter()
    command.format_usage(ctx, formatter)
    formatter.write_paragraph()
    with formatter.indentation():
        formatter.write_text(_summary_of(command))
    _write_examples(formatter, [*command.examples.items()][:1])
    command.format_usual(ctx, formatter)
    formatter.write_paragraph()
    formatter.write_text(f"`{ctx.command_path} --help` shows all options and details.")
    click.echo(formatter.getvalue(), nl=False)
    ctx.exit()


_SHORT_HELP: Final = Option(
    "-h",
    is_flag=True,
    is_eager=True,
    expose_value=False,
    callback=_print_short_help,
    help="Show a summary on one screen and exit.",
)


def _summary_of(command: click.Command) -> str:
    return (command.help or "").partition("\n")[0]


class Command(click.Command):
    """A command with examples and groups of options.

    If an option is passed twice, the last value counts and a warning says so. That lets a script
    append a user's options to its own.

    Args:
        examples: command lines, each with a sentence that describes it. -h shows the first.
        groups: the options by heading, in the order in which the help lists them.
        usual: the options that -h shows, each with its first sentence; by default all.
        terms: further definition lists for the help, by heading.
        is_batch: whether it only reads files and computes, and so may run within `batch_work`.
    """

    context_class = _Context
    allow_extra_args = True  # parse_args refuses them, with a hint

    def __init__(
        self,
        name: str | None,
        *,
        examples: Mapping[str, str],
        groups: Mapping[str, Sequence[Option]] | None = None,
        usual: Sequence[str] = (),
        terms: Mapping[str, Mapping[str, str]] | None = None,
        is_batch: bool = False,
        **settings: Any,
    ) -> None:
        super().__init__(name, **settings)
        self.is_batch = is_batch
        self.examples, self.groups, self.terms = examples, groups or {"Options": ()}, terms or {}
        self.options = {o.opts[0]: o for group in self.groups.values() for o in group}
        self.usual = usual or [*self.options]
        self.params += self.options.values()

    @property
    def summary(self) -> str:
        """The first line of the help, for the list of commands."""
        return _summary_of(self)

    @property
    def shown_names(self) -> set[str]:
        """All names of options that the help shows."""
        return {"--help"}.union(*(option.opts for option in self.options.values()))

    @override
    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        return [*super().get_params(ctx), _SHORT_HELP]

    def format_usual(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the usual options or, if there are none, the terms that the arguments take."""
        if rows := [self.options[name].get_short_record(ctx) for name in self.usual]:
            heading = "Options" if len(rows) == len(self.options) else "Usual options"
            _write_section(formatter, heading, rows, max(len(term) for term, _ in rows))
            return
        for heading, meanings in self.terms.items():
            rows = [(term, _first_sentence(text)) for term, text in meanings.items()]
            _write_section(formatter, heading, rows, max(map(len, meanings)))

    @override
    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        _write_examples(formatter, [*self.examples.items()])
        groups = {heading: [*options] for heading, options in self.groups.items()}
        last_group: list[Any] = [*groups.values()][-1]
        last_group += [_SHORT_HELP, self.get_help_option(ctx)]
        for heading, options in groups.items():
            rows = filter(None, (option.get_help_record(ctx) for option in options))
            _write_section(formatter, heading, rows, _TERM_WIDTH)
        for heading, meanings in self.terms.items():
            _write_section(formatter, heading, meanings.items(), _TERM_WIDTH)

    @override
    def invoke(self, ctx: click.Context) -> Any:
        """Undo what a killed command left behind, then run this command."""
        from orchestration.engines.base.cleanup import journal  # noqa: PLC0415 - too slow for --help

        for message in journal.recover():
            warn(message)
        # `drill --resume` finishes a drill itself, and a dry run changes nothing.
        is_resuming = self.name == "drill" and ctx.params["folder"]
        if not is_resuming and not ctx.params.get("is_dry_run"):
            urls = [url for name in ("url", "attach_url") if (url := ctx.params.get(name))]
            for table in journal.abandoned_tables():
                from orchestration.failover.drill.live import cleanup  # noqa: PLC0415 - as above

                cleanup.finish_abandoned(table, urls, ctx.params.get("password_file"))
        with batch_work() if self.is_batch else nullcontext():
            return super().invoke(ctx)

    @override
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        names = {name for param in self.params for name in param.opts}
        try:
            _, _, order = self.make_parser(ctx).parse_args(list(args))
        except click.NoSuchOption as problem:
            raise self._unknown(ctx, problem.option_name, args) from None
        for param, times in Counter(order).items():
            is_single = isinstance(param, click.Option) and not (param.multiple or param.is_flag)
            if is_single and times > 1:
                # The value has not been checked for secrets yet.
                warn(f"{param.opts[0]} was passed {times} times, and the last one counts.")
        extra = super().parse_args(ctx, args)
        if extra and not ctx.resilient_parsing:
            raise self._unexpected(extra[0], names)
        return extra

    def _unknown(self, ctx: click.Context, first: str, args: Sequence[str]) -> UsageError:
        """Return the error for an unknown option.

        A command line that was written for Locust has several, so each of those gets a line.
        """
        flags = {name for o in self.options.values() if o.is_flag for name in o.opts}
        with_value = self.shown_names - flags
        typed = [
            word.partition("=")[0]
            for before, word in zip(["", *args], args, strict=False)
            if before not in with_value
        ]
        others = [word for word in typed if word in hints.HINTED - self.shown_names]
        arguments = [p.human_readable_name for p in self.params if isinstance(p, click.Argument)]
        names = self.shown_names.union(arguments)
        commands = getattr(ctx.find_root().command, "commands", {})
        of_commands = {name: command.shown_names for name, command in commands.items()}
        usage = f"Run `quorumeter {self.name} --help` for usage."
        if "--locust-options" in self.options:
            usage += " If your locustfile defines it, pass it within --locust-options."
        lines = [
            f"{self.name} has no option {option}. "
            f"{hints.for_option(option, names, of_commands) or usage}"
            for option in dict.fromkeys([first, *others])
        ]
        return UsageError("\n".join(lines))

    def _unexpected(self, argument: str, option_names: set[str]) -> UsageError:
        """Return the error for an extra argument, with the option that was probably left out."""
        from orchestration.config.scenario_file import shipped_scenarios  # noqa: PLC0415 - as above

        hint = f"Run `quorumeter {self.name} --help` for usage."
        if "://" in argument:  # not repeated, because it may contain a secret
            if for_urls := option_names & {"--attach", "--node"}:
                hint = f"Put {min(for_urls)} before it."
            return UsageError(f"Unexpected URL among the arguments. {hint}")
        fits = {
            "--locust-options": argument.isidentifier() and argument[0].isupper(),  # a user class
            "-f": argument.endswith(".py"),
            "--scenario": argument in shipped_scenarios() or argument.endswith(".toml"),
            "--engine": limits.canonical(argument) in registry.ENGINES,
        }
        for option, is_likely in fits.items():
            if is_likely and option in option_names:
                hint = f"Did you mean {option} {quote(argument)}?"
        return UsageError(f"Unexpected argument {argument!r}. {hint}")


def command(name: str | None = None, **settings: Any) -> Callable[[Callable[..., int]], Command]:
    """Return a decorator that turns a function into a `Command` with these settings."""
    return click.command(name, cls=Command, **settings)


class Program(click.Group):
    """The top-level command, whose help lists the commands in ``sections`` and the exit codes.

    -h shows the first of the ``examples``, and the summaries of the ``usual`` commands only.
    """

    context_class = _Context

    def __init__(
        self,
        name: str | None,
        *,
        sections: Mapping[str, Sequence[Command]],
        usual: Sequence[Command],
        examples: Mapping[str, str],
        **settings: Any,
    ) -> None:
        commands = [command for section in sections.values() for command in section]
        super().__init__(name, commands=commands, **settings)
        self.sections, self.usual, self.examples = sections, usual, examples

    @override
    def get_params(self, ctx: click.Context) -> list[click.Parameter]:
        return [*super().get_params(ctx), _SHORT_HELP]

    def format_usual(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        del ctx
        rows = [(command.name or "", command.summary) for command in self.usual]
        _write_section(formatter, "Usual commands", rows, max(len(name) for name, _ in rows))
        with formatter.section("Other commands"):
            others = (name for name, command in self.commands.items() if command not in self.usual)
            formatter.write_text(", ".join(others))

    @override
    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Read ``help [COMMAND]`` as ``[COMMAND] --help``, and ``version`` as ``--version``."""
        match [word for word in args if not word.startswith("-")]:
            case ["help"] | ["help", "help" | "version", *_]:
                args = ["--help"]
            case ["help", name, *_]:
                args = [name, "--help"]
            case ["version", *_]:
                args = ["--version"]
            case words if not (self.commands.keys() & words or ctx.resilient_parsing):
                _refuse_locustfile(words)
        try:
            return super().parse_args(ctx, args)
        except click.NoSuchOption as problem:
            commands = (command for section in self.sections.values() for command in section)
            known = {*hints.ADVICE}.union(*(command.shown_names for command in commands))
            if problem.option_name not in known:
                raise
            raise UsageError(
                f"{problem.option_name} is an option of a command. Put a command first, as in "
                "`quorumeter sweep -u 10 -t 10s`. `quorumeter -h` lists the commands."
            ) from None

    @override
    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        del ctx
        width = max(map(len, self.commands))
        for heading, commands in self.sections.items():
            rows = [(command.name or "", command.summary) for command in commands]
            _write_section(formatter, heading, rows, width)
        codes = {f"{code:d}": meaning for code, meaning in MEANINGS.items()}
        codes["130, 143"] = "The command was stopped by Ctrl-C or by SIGTERM."
        _write_section(formatter, "Exit codes", codes.items(), max(map(len, codes)))


def _refuse_locustfile(words: Sequence[str]) -> None:
    """Refuse a command line that has a locustfile but no command, as `locust` would take it."""
    for word in words:
        if word.endswith(".py") and "://" not in word:
            raise UsageError(
                f"The command is missing. Run `quorumeter sweep -f {quote(word)}` to measure, or "
                f"`quorumeter web -f {quote(word)}` for a web UI."
            )


def warn(message: str) -> None:
    print_problem(message)


def warn_of_unused_locustfile(locustfile: Path | None) -> None:
    """Locust runs this file by default, so a user of Locust may expect that."""
    if locustfile is None and Path("locustfile.py").is_file():
        warn("The built-in workload is used. To run your locustfile, add -f locustfile.py.")


def given_options() -> dict[str, str]:
    """Return the options on the current command line, by the name of their parameter."""
    context = click.get_current_context()
    return {
        param.name: param.opts[0]
        for param in context.command.params
        if param.name and context.get_parameter_source(param.name) is ParameterSource.COMMANDLINE
    }


def refuse_beside_resume(allowed: Collection[str]) -> None:
    """Refuse options beside --resume that would change what is measured, even to their default."""
    if not click.get_current_context().params.get("label"):  # scripts pass an empty one
        allowed = {*allowed, "label"}
    conflicting = [option for name, option in given_options().items() if name not in allowed]
    if conflicting:
        raise UsageError(
            f"--resume uses the settings of the original run. Omit {series(conflicting)}."
        )
