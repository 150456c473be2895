"""Parses JUnit reports."""

import re
from xml.etree import ElementTree as ET

import pytest

# What junit-10.xsd (Jenkins' xUnit plugin) and JUnit.xsd (Ant's tasks) both allow: each element's
# attributes, those that are required, and its children in their order.
ATTRIBUTES = {
    "testsuites": {"name", "tests", "failures", "errors", "time"},
    "testsuite": {
        *("name", "tests", "failures", "errors", "skipped", "time"),
        *("timestamp", "hostname", "id", "package"),
    },
    "properties": set(),
    "property": {"name", "value"},
    "testcase": {"name", "classname", "time"},
    "failure": {"type", "message"},
    "error": {"type", "message"},
    "skipped": {"message"},
    "system-out": set(),
}
CHILDREN = {
    "testsuites": ["testsuite"],
    "testsuite": ["properties", "testcase", "system-out"],
    "properties": ["property"],
    "testcase": ["failure", "error", "skipped"],
}
ONCE = {"properties", "system-out"}
COUNTS = {"tests": "testcase", "failures": "failure", "errors": "error", "skipped": "skipped"}


def parse(document):
    """The document's root, once it has been seen to be one that CI systems read."""
    root = ET.fromstring(document)  # noqa: S314 -- our own document
    assert_follows_the_schemas(root)
    return root


def assert_follows_the_schemas(root):
    """Elements, attributes, order and sums are as the schemas have them."""
    assert root.tag == "testsuites"
    for element in root.iter():
        assert set(element.attrib) == ATTRIBUTES[element.tag], element.tag
        tags = [child.tag for child in element]
        order = CHILDREN.get(element.tag, [])
        assert tags == sorted(tags, key=order.index)
        assert all(tags.count(tag) <= 1 for tag in ONCE)
        if "time" in element.attrib:
            assert re.fullmatch(r"\d+\.\d{3}", element.attrib["time"])
    for case in root.iter("testcase"):
        assert len(case) <= 1
        assert case.attrib["name"]
    for suite in (root, *root.iter("testsuite")):
        for name, tag in COUNTS.items():
            if name in suite.attrib:
                assert int(suite.attrib[name]) == len(list(suite.iter(tag))), name
        total_s = sum(float(case.attrib["time"]) for case in suite.iter("testcase"))
        assert float(suite.attrib["time"]) == pytest.approx(total_s, abs=0.01)
    (suite,) = root
    assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d", suite.attrib["timestamp"])
    names = [(case.attrib["classname"], case.attrib["name"]) for case in root.iter("testcase")]
    assert len(set(names)) == len(names)
