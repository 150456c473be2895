"""The tables of fields in the reference of run files, from the types that the files have.

The page names the type of each table, below the table's own heading:

    <!-- Fields of latency.records.run.TrialRow -->
    | `k`, `block` |
    <!-- End of fields -->

The first column decides which fields are public, so a field that is added to a type stays private
until someone names it there. The rest of the table is generated.

The meanings are the ``Attributes:`` of the type's docstring, and of those of its bases.
"""

import dataclasses
import inspect
import pkgutil
import re
from collections import defaultdict
from collections.abc import Mapping
from typing import get_type_hints

import msgspec
from msgspec import inspect as kinds

from orchestration.config import rehearsal
from orchestration.histories.operation import Operation
from tests.docs.pages import ROOT, anchor_of

PAGE = ROOT / "docs" / "reference" / "run-files.md"
ON_OTHER_PAGES = {Operation: "[Operation of a history](../guides/histories.md#file-format)"}
_REGION = re.compile(
    r"(?P<start><!-- Fields of (?P<type>[\w.]+) -->\n)"
    r"(?P<table>(?:(?!<!--).)*)(?P<end><!-- End of fields -->)",
    re.DOTALL,
)
_PLAIN = {
    kinds.AnyType: "any",
    kinds.BoolType: "boolean",
    kinds.DateTimeType: "string",
    kinds.FloatType: "number",
    kinds.IntType: "integer",
    kinds.NoneType: "null",
    kinds.StrType: "string",
}


def meanings_of(cls):
    """What the class's own docstring says, by attribute, in its order."""
    section = inspect.cleandoc(cls.__doc__ or "").partition("\nAttributes:\n")[2]
    meanings = {}
    for entry in re.findall(r"^ {4}\S.*(?:\n {8}.*)*", section, re.MULTILINE):
        names, _, text = " ".join(entry.split()).partition(": ")
        text = re.sub(r"\bNone\b", "null", text).replace("``", "`").replace("|", r"\|")
        meanings |= dict.fromkeys(names.split(", "), text[0].upper() + text[1:])
    return meanings


def _fields_of(cls):
    """By attribute: its stored name, and the value with which it is left out, or NODEFAULT."""
    if dataclasses.is_dataclass(cls):
        return {field.name: (field.name, msgspec.NODEFAULT) for field in dataclasses.fields(cls)}
    omits = cls.__struct_config__.omit_defaults
    fields = {}
    for field in msgspec.structs.fields(cls):
        omitted = field.default if omits or field.default is msgspec.UNSET else msgspec.NODEFAULT
        if omits and field.default_factory is not msgspec.NODEFAULT:
            omitted = field.default_factory()
        fields[field.name] = (field.encode_name, omitted)
    return fields


def _alternatives(kind, links):
    match kind:
        case kinds.UnionType():
            words = [word for part in kind.types for word in _alternatives(part, links)]
            # The order of a union depends on typing's caches.
            return sorted(set(words), key=lambda word: (word == "null", word))
        case kinds.LiteralType() if {*kind.values} == {*rehearsal.MEANINGS}:
            # One of them is stored under another name, which the manual explains in one place.
            return ["[stored name of a fault](#names-of-faults)"]
        case kinds.LiteralType():
            return [f"`{value}`" if value else "empty" for value in sorted(kind.values)]
        case kinds.EnumType():
            return [f"`{member.value}`" for member in kind.cls]
    return [_single(kind, links)]


def _single(kind, links):
    match kind:
        case kinds.StructType() | kinds.DataclassType():
            return links[kind.cls]
        case kinds.CollectionType():
            return f"list of {_part(kind.item_type, links)}"
        case kinds.DictType():
            return f"map of {_part(kind.value_type, links)}"
        case kinds.TupleType():
            return f"[{', '.join(_part(item, links) for item in kind.item_types)}]"
        case kinds.NamedTupleType():
            return f"[{', '.join(_part(field.type, links) for field in kind.fields)}]"
    return _PLAIN[type(kind)]


def _part(kind, links):
    words = _alternatives(kind, links)
    return words[0] if len(words) == 1 else f"({_either(words)})"


def _either(words):
    return " or ".join(filter(None, [", ".join(words[:-1]), words[-1]]))


def _type(hint, omitted, links):
    words = _alternatives(kinds.type_info(hint), links)
    if omitted is None:
        words.remove("null")
    return _either(words if omitted is msgspec.NODEFAULT else [*words, "absent"])


def listed_names(table_text):
    """The stored names in the first column."""
    cells = re.findall(r"(?m)^\|([^|\n]*)", table_text)
    return {name for cell in cells for name in re.findall(r"`(.+?)`", cell)}


def table(cls, links, public):
    """Return the table of the fields whose stored names are in ``public``.

    Fields share a row if they have the same type and meaning. A base with a table is linked.
    """
    fields, constants = _fields_of(cls), dict(_constants(cls))
    meanings = {}
    for each in cls.__mro__:
        meanings |= {name: text for name, text in meanings_of(each).items() if name not in meanings}
    stored_names = {stored for stored, _ in fields.values()}
    if unknown := ({*meanings} - {*fields}) | ({*public} - stored_names - {*constants}):
        raise LookupError(f"{cls.__name__} has no fields {sorted(unknown)}")
    base = cls.__base__
    inherited = {*_fields_of(base)} - {*meanings_of(cls)} if base in links else set()
    # Some modules import Mapping only for the type checker.
    hints = get_type_hints(cls, localns={"Mapping": Mapping})
    rows = defaultdict(list)
    private = {}
    for name, (stored, omitted) in fields.items():
        if name in inherited or stored in constants:
            continue
        if stored in public:
            rows[_type(hints[name], omitted, links), meanings.get(name, "")].append(name)
        else:
            private[stored] = meanings.get(name)
    _refuse_private_in_meanings(cls, private, [text for _, text in rows])
    lines = ["| Field | Type | Meaning |", "| :-- | :-- | :-- |", *constants.values()]
    for (kind, text), names in rows.items():
        if text:  # it explains the names in the order of its entry
            names.sort(key=[*meanings].index)
        stored = ", ".join(f"`{fields[name][0]}`" for name in names)
        lines.append(f"| {stored} | {kind} | {text} |")
    if inherited:
        lines += ["", f"Its other fields are in {links[base]}."]
    return "\n".join(lines)


def _refuse_private_in_meanings(cls, private, public_meanings):
    """A meaning such as "the largest and the smallest" is wrong if only one of the two is shown."""
    for name, meaning in private.items():
        if any(text == meaning or f"`{name}`" in text for text in public_meanings):
            raise ValueError(
                f"The meaning of a public field of {cls.__name__} also describes {name}, which is "
                "private. Reword the docstring, or add the field to the table."
            )


def _constants(cls):
    """The rows of the tag and the format version by their names. They are always public."""
    if not issubclass(cls, msgspec.Struct):
        return
    config = cls.__struct_config__
    if config.tag:
        yield config.tag_field, f"| `{config.tag_field}` | `{config.tag}` | |"
    for field in msgspec.structs.fields(cls):
        if field.name == "schema":
            yield "schema", f"| `schema` | integer | The format version, {field.default}. |"


def _type_of(region):
    return pkgutil.resolve_name(f"orchestration.{region['type']}")


def page():
    text = PAGE.read_text(encoding="utf-8")
    if len(_REGION.findall(text)) != text.count("<!-- Fields of"):
        raise ValueError(f"{PAGE} has a malformed comment around a table")
    links = dict(ON_OTHER_PAGES)
    for region in _REGION.finditer(text):
        heading = re.findall(r"^#+ (.+)", text[: region.start()], re.MULTILINE)[-1]
        links[_type_of(region)] = f"[{heading}](#{anchor_of(heading)})"

    def filled(region):
        fields = table(_type_of(region), links, listed_names(region["table"]))
        return f"{region['start']}\n{fields}\n\n{region['end']}"

    return _REGION.sub(filled, text)
