"""Checks the address of an existing cluster, without connecting to it.

An accepted address appears in reports, so it must not contain a password. A refused one is
never repeated in the error, because it may contain a password in a form that is not recognized.
"""

import os
import re
from collections.abc import Collection, Iterable, Sequence
from itertools import chain

from orchestration import shell
from orchestration.config.application import command_has_password
from orchestration.engines.interface import registry
from orchestration.engines.interface.address import AddressUse, scheme_of, unused_in
from orchestration.engines.interface.engine import Engine
from orchestration.engines.interface.probe import probe_class
from orchestration.errors import UsageError
from orchestration.load.contract.passwords import has_password, mask
from orchestration.system import network
from orchestration.system.terminal import print_problem
from orchestration.text import series

PASSWORD_VARIABLE = "QUORUMETER_PASSWORD"  # noqa: S105 - the name of the variable, not a secret
HTTP_SCHEMES = ("http", "https")


def refuse_passwords(arguments: Sequence[str], flags: Collection[str] = ()) -> None:
    """Refuse a command line with a password, before any message or file can repeat it.

    Args:
        flags: the options that take no value, and so are not to blame for the next argument.
    """
    for before, argument in zip(["", *arguments], arguments, strict=False):
        named = (re.match(r"--[a-z-]+(?==|$)|-H", word) for word in (argument, before))
        option = next(
            (match[0] for match in named if match and match[0] not in flags), "An argument"
        )
        if _reveals_password(option, argument):
            raise _password_error(option)


def _reveals_password(option: str, argument: str) -> bool:
    if option == "--app":
        return command_has_password(argument)
    # A label is free text, in which "pg:16@eu-west" is no login.
    return has_password(argument) and (option != "--label" or "://" in argument)


def _password_error(name: str) -> UsageError:
    example = shell.how_to_pass_to_app("DB_PASSWORD", "DATABASE_PASSWORD")
    advice = {
        **dict.fromkeys(("--host", "-H"), "let the workload read it from an environment variable"),
        "--app": f"refer to a variable, {example}",
        "--trigger": "let the command read it from the environment, or put the command in a script",
    }.get(
        name,
        f"set {PASSWORD_VARIABLE} or pass --password-file. For the built-in store, set "
        "CLUSTER_TOKEN",
    )
    return UsageError(
        f"{name} contains a password, which would be written to logs and reports. Remove it, and "
        f"{advice}."
    )


def parse_target(text: str, name: str) -> str:
    """Return the address of a cluster or a node of any engine, as it will be stored."""
    if has_password(text):
        raise _password_error(name)
    if scheme_of(text) in HTTP_SCHEMES:
        return network.parse_load_url(text, name)
    if (engine := engine_of(text)) is None:
        raise _form_error(name, registry.all_engines().values(), "the built-in store and etcd")
    address = engine.parse_address(text, name)
    _warn_of_unused(engine, text, name, "load")
    return address


def parse_probe_address(text: str, name: str, use: AddressUse = "drill") -> str:
    """Like `parse_target`, for `drill`, which accepts more of what an application's URL can say."""
    if has_password(text):
        raise _password_error(name)
    if scheme_of(text) not in HTTP_SCHEMES and engine_of(text) is None:
        supported = (engine for engine in registry.all_engines().values() if engine.probe)
        raise _form_error(name, supported, "the built-in store")
    engine = engine_at(text)
    address = probe_class(engine).parse_address(engine, text, name)
    _warn_of_unused(engine, text, name, use)
    return address


def _warn_of_unused(engine: Engine, text: str, name: str, use: AddressUse) -> None:
    """Take the address as it was typed, because the stored one may lack those parameters."""
    if unused := unused_in(text, engine.unused_parameters(use)):
        noun, verb = ("parameters", "have") if unused[1:] else ("parameter", "has")
        print_problem(f"{name}: the {noun} {series(unused)} {verb} no effect on this command.")


def engine_at(address: str) -> Engine:
    """Return the engine of an address; for http, the built-in store."""
    return engine_of(address) or registry.DEFAULT_ENGINE


def passwords_in_environment(engine_name: str) -> list[str]:
    """Return the passwords that a probe, or its client library, could take from variables."""
    engine = registry.find(engine_name)
    names = [engine.token_variable or PASSWORD_VARIABLE, engine.password_variable]
    return [*filter(None, map(os.environ.get, [*names, *engine.other_secret_variables]))]


def known_passwords(secret: str) -> list[str]:
    """Return a drill's secret and the passwords of all engines, which its trigger inherits."""
    return [secret, *chain.from_iterable(map(passwords_in_environment, registry.ENGINES))]


def mask_passwords(text: object, secret: str) -> str:
    """Return a text from another program, such as a server's error, without any known password."""
    return mask(str(text), known_passwords(secret))


def _form_error(name: str, engines: Iterable[Engine], using_http: str) -> UsageError:
    schemes = [scheme for engine in engines for scheme in engine.schemes]
    return UsageError(
        f"{name} is not an address that Quorumeter recognizes. Use a URL such as "
        "postgresql://USER@HOST:PORT/DATABASE, a JDBC or SQLAlchemy URL, or a libpq connection "
        "string such as 'host=HOST dbname=DATABASE' or service=NAME. The URL schemes are "
        f"{series([*dict.fromkeys(schemes)])}, and http for {using_http}."
    )


def engines_of(address: str) -> list[Engine]:
    """Return the engines that recognize an address; none for http, which several engines use."""
    built_in = [engine for engine in registry.ENGINES.values() if engine.recognizes(address)]
    if built_in or scheme_of(address) in HTTP_SCHEMES:
        return built_in
    return [engine for engine in registry.all_engines().values() if engine.recognizes(address)]


def engine_of(url: str) -> Engine | None:
    return next(iter(engines_of(url)), None)
