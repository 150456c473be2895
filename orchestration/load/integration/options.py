"""The load's options on Locust's command line and in its web form.

Both fill a `LoadPlan`, so that an invalid value gets the same message in both.
"""

import argparse
from collections.abc import Callable, Collection, Mapping
from dataclasses import Field, fields
from typing import TYPE_CHECKING, Any, override

from orchestration.load.contract.plan import DEFAULT_ENGINE, LoadPlan

if TYPE_CHECKING:
    from locust.argument_parser import LocustArgumentParser


def _name_of(setting: Field[Any]) -> str:
    """The name in forms and argparse's namespaces: ``record_count`` for ``--record-count``."""
    return str(setting.metadata["option"]).removeprefix("--").replace("-", "_")


_IN_GROUPS = sorted(fields(LoadPlan), key=lambda setting: setting.metadata["group"])
SETTINGS = {_name_of(setting): setting for setting in _IN_GROUPS}
# What a request may set, even if the scenario's form does not show it.
FORM_FIELDS = {
    name for name, setting in SETTINGS.items() if setting.metadata.get("is_in_form", True)
}


def add_options(
    parser: LocustArgumentParser, defaults: Mapping[str, str], left_out: Collection[str] = ()
) -> None:
    """Adds the load's options to Locust's, in the order and groups of its form (see form.css).

    Args:
        parser: Locust's; the web form shows the options of this parser.
        defaults: a scenario's defaults of these and of Locust's options, as text.
        left_out: options that the form does not show.
    """
    plan_defaults = LoadPlan().options
    # Not in an argument group: Locust's form leaves out groups.
    for name, setting in SETTINGS.items():
        metadata = setting.metadata
        keywords: dict[str, Any] = {"type": _checked(name, setting)}
        if "choices" in metadata:
            keywords["choices"] = list(metadata["choices"])
        if name == "rate":
            keywords["action"] = _Chosen
        parser.add_argument(
            metadata["option"],
            default=plan_defaults[metadata["option"]],
            help=metadata["help"],
            include_in_web_ui=name in FORM_FIELDS - {*left_out},
            **keywords,
        )
    # The form must not set the next two: a request could import any module, or write anywhere.
    parser.add_argument(
        "--engine",
        action=_Chosen,
        default=DEFAULT_ENGINE,
        help="Database driver: an engine name such as kv or postgres, or your own Python module",
        include_in_web_ui=False,
    )
    parser.add_argument(
        "--results-dir",
        default="",
        help="Directory for exact results and the timeline. By default, only a summary is logged",
        include_in_web_ui=False,
    )
    parser.set_defaults(is_rate_chosen="rate" in defaults, is_engine_chosen="engine" in defaults)
    parser.set_defaults(**defaults)


class _Chosen(argparse.Action):
    """Stores a value, and notes in ``is_NAME_chosen`` that it was given: it may be the default."""

    @override
    def __call__(
        self,
        parser: argparse.ArgumentParser,
        namespace: argparse.Namespace,
        values: object,
        option_string: str | None = None,
    ) -> None:
        del parser, option_string
        setattr(namespace, self.dest, values)
        setattr(namespace, f"is_{self.dest}_chosen", True)


def plan_from(values: Mapping[str, Any]) -> LoadPlan:
    """The plan with the values of options or form fields; a ValueError names an invalid one."""
    present = {name: setting for name, setting in SETTINGS.items() if name in values}
    fields: dict[str, Any] = {
        setting.name: _parsed(setting, values[name]) for name, setting in present.items()
    }
    return LoadPlan(**fields)


def _parsed(setting: Field[Any], value: object) -> object:
    parse: Callable[[Any], object] = setting.metadata.get("parse") or type(setting.default)
    try:
        return parse(value)
    except TypeError, ValueError:
        noun = setting.metadata.get("noun", "a number" if parse is float else "a whole number")
        msg = f"{setting.metadata['option']} must be {noun}, not {value!r}"
        raise ValueError(msg) from None


def _checked(name: str, setting: Field[Any]) -> Callable[[str], object]:
    """A converter for argparse that checks the value as the plan would."""
    # A value with a parser of its own stays text: the form can show that, or leave it empty.
    kind: Callable[[Any], object] = (
        str.strip if "parse" in setting.metadata else type(setting.default)
    )

    def convert(text: str) -> object:
        try:
            plan_from({name: text})
        except ValueError as error:
            raise argparse.ArgumentTypeError(str(error)) from None
        return kind(text)

    return convert
