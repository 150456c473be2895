"""``junit.xml``: a run's results as test cases, for CI systems.

As in JUnit, a failure is a bad result, and an error means that there is no result. The elements and
attributes are valid in both schemas in use: Jenkins' ``junit-10.xsd``, and the older one of Ant.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Literal, NamedTuple
from xml.etree import ElementTree as ET

type Fault = Literal["failure", "error", "skipped"]

# The older schema requires a host name, and this one if the host is unknown.
HOST = "localhost"
# Tabs, line feeds and carriage returns are the only control characters that XML 1.0 can hold.
_NOT_XML = re.compile("[^\t\n\r\u0020-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]")


class Case(NamedTuple):
    """One test case; without a fault it passed.

    Attributes:
        group: The last part of the case's class name.
        kind: The type of the fault.
        details: The fault in one line.
    """

    group: str
    name: str
    time_s: float = 0.0
    fault: Fault | None = None
    kind: str = ""
    details: str = ""
    text: str = ""

    @property
    def message(self) -> str:
        return f"{self.kind}: {self.details}"


class Suite(NamedTuple):
    """All test cases of a run.

    Attributes:
        name: The run's name. The part before a slash is in the class names of its cases.
        usual: The default settings. Those that differ are listed in the property ``settings``.
            They are not in class names, which users filter by and CI systems split at dots.
        label: The run's ``--label``.
    """

    name: str
    started_at: str
    properties: Mapping[str, str]
    cases: Sequence[Case]
    sentence: str
    settings: Mapping[str, Any]
    usual: Mapping[str, Any]
    label: str = ""


def render(suite: Suite) -> bytes:
    faults = [case.fault for case in suite.cases]
    totals = {
        "tests": str(len(suite.cases)),
        "failures": str(faults.count("failure")),
        "errors": str(faults.count("error")),
        "time": f"{sum(case.time_s for case in suite.cases):.3f}",
    }
    root = ET.Element("testsuites", {"name": "quorumeter", **totals})
    attributes = {
        "name": _clean(suite.name),
        "package": "quorumeter",
        "id": "0",
        "hostname": HOST,
        "timestamp": suite.started_at[:19],
        "skipped": str(faults.count("skipped")),
    }
    element = ET.SubElement(root, "testsuite", attributes | totals)
    properties = ET.SubElement(element, "properties")
    chosen = sorted(_differing(suite.settings, suite.usual).items())
    settings = ", ".join(f"{name}={value}" for name, (value, _) in chosen)
    for name, value in {**suite.properties, "label": suite.label, "settings": settings}.items():
        ET.SubElement(properties, "property", name=name, value=_clean(value))
    for case in suite.cases:
        _append(element, case, _classes_of(suite.name))
    ET.SubElement(element, "system-out").text = _clean(suite.sentence)
    return _serialize(root)


def with_cleanup_error(rendered: bytes, message: str) -> bytes:
    """Add a failed case to a rendered suite. Any type of run can fail to restore a cluster."""
    cause = message.partition("\n")[0]
    case = Case("cleanup", "restores the cluster", 0.0, "failure", "failed", cause, message)
    return _with_case(rendered, case, total="failures")


def with_truncation(rendered: bytes, clause: str) -> bytes:
    """Add an error to the rendered suite of a run that has lost records."""
    case = Case("records", "are complete", 0.0, "error", "unknown", clause)
    return _with_case(rendered, case, total="errors")


def with_error(rendered: bytes, message: str) -> bytes:
    """Add an error to the rendered suite of a run that an error has stopped."""
    case = Case("run", "finishes", 0.0, "error", "failed", message)
    return _with_case(rendered, case, total="errors")


def _with_case(rendered: bytes, case: Case, *, total: str) -> bytes:
    root = ET.fromstring(rendered)  # noqa: S314 - the result of `render`
    (suite,) = root
    output = suite[-1]
    suite.remove(output)  # the schemas require it after the cases
    _append(suite, case, _classes_of(suite.attrib["name"]))
    suite.append(output)
    for element in (root, suite):
        for name in ("tests", total):
            element.set(name, str(int(element.attrib[name]) + 1))
    return _serialize(root)


def _classes_of(suite_name: str) -> str:
    return f"quorumeter.{suite_name.partition('/')[0]}"


def _serialize(root: ET.Element) -> bytes:
    ET.indent(root)
    text: bytes = ET.tostring(root, encoding="utf-8", xml_declaration=True)
    return text + b"\n"


def _append(suite: ET.Element, case: Case, classes: str) -> None:
    element = ET.SubElement(
        suite,
        "testcase",
        classname=_clean(f"{classes}.{case.group}"),
        name=_clean(case.name),
        time=f"{case.time_s:.3f}",
    )
    if case.fault == "skipped":
        ET.SubElement(element, "skipped", message=_clean(case.message))
    elif case.fault is not None:
        attributes = {"type": _clean(case.kind), "message": _clean(case.message)}
        fault = ET.SubElement(element, case.fault, attributes)
        fault.text = _clean(case.text or case.message)


def _clean(text: str) -> str:
    """Replace characters that XML cannot hold."""
    return _NOT_XML.sub("\N{REPLACEMENT CHARACTER}", text)


def _differing(
    first: Mapping[str, Any], other: Mapping[str, Any], free: Collection[str] = ()
) -> dict[str, tuple[str, str]]:
    """Return the settings that differ, {"delay_ms": ("0:50", "0:100")}, but not those in ``free``.

    A setting that only one of them has does not count.
    """
    both = {
        name: (_setting_text(first[name]), _setting_text(other[name]))
        for name in first
        if name in other
    }
    return {name: texts for name, texts in both.items() if name not in free and len({*texts}) > 1}


def _setting_text(value: Any) -> str:
    if isinstance(value, (list, tuple)):
        return ":".join(_setting_text(part) for part in value)
    if isinstance(value, (int, float)) and not isinstance(value, bool):
        return f"{value:.12g}"
    return "none" if value is None else str(value)
