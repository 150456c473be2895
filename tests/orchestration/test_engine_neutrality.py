"""Code outside the engines asks what an engine can do, and never which engine it is.

An import-linter contract in pyproject.toml forbids imports from an engine's folder. These tests
find the branches that need no such import. Naming an engine as data, such as in a help text or as a
default, is allowed.
"""

import ast
import re
import tomllib
from pathlib import Path

import pytest

from orchestration.engines.interface.registry import ENGINES

ROOT = Path(__file__).parents[2]
EXEMPT_FOLDERS = (
    "orchestration/engines",
    "orchestration/load/connections/mysql",
    "orchestration/load/drivers",
    "orchestration/runs/migration",
)
# A property such as `is_postgres` on the common class would hide the branch from this test.
CHECKED_ANYWAY = "orchestration/engines/interface/engine.py"
EXEMPT_CONSTANTS = {
    # Other spellings of option values. The table only translates them.
    "orchestration/config/limits.py": {"SYNONYMS"},
}

BUILT_IN = [engine for engine in ENGINES.values() if engine.module.startswith("orchestration.")]
PACKAGES = {".".join(engine.module.split(".")[:3]) for engine in BUILT_IN}
WORDS = {word for engine in BUILT_IN for word in (engine.name, *engine.schemes)}
ENGINE_TEXT = re.compile(rf"({'|'.join(map(re.escape, WORDS))})(:(//)?)?", re.IGNORECASE)
ENGINE_CONSTANTS = {"DEFAULT_ENGINE", *(engine.name.upper() for engine in BUILT_IN)}
IDENTIFYING_FIELDS = {"name", "display_name", "title", "module", "driver", "client", "agent_of"}
LOOKUP_METHODS = {"get", "pop", "startswith", "endswith"}


def parse(path):
    return ast.parse(path.read_text(encoding="utf-8"))


def assigned_name(statement):
    match statement:
        case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
            return name
    return None


def members(node):
    """Return the items of a literal collection, or else the node itself."""
    match node:
        case ast.Tuple(elts=items) | ast.List(elts=items) | ast.Set(elts=items):
            return items
        case ast.Call(func=ast.Name(id="frozenset" | "set" | "tuple"), args=[collection]):
            return members(collection)
    return [node]


def names_engine(node, constants):
    """Whether an expression is a particular engine, its name or its scheme, or contains one."""
    match node:
        case ast.Constant(value=str(text)):
            return bool(ENGINE_TEXT.fullmatch(text))
        case ast.Name(id=name) | ast.Attribute(attr=name) if name in constants:
            return True
        case ast.Attribute(value=owner, attr=field) if field in {*IDENTIFYING_FIELDS, "schemes"}:
            return names_engine(owner, constants)
        case ast.Call(func=ast.Name(id="find" | "known") | ast.Attribute(attr="find" | "known")):
            return any(names_engine(argument, constants) for argument in node.args)
    return any(names_engine(item, constants) for item in members(node) if item is not node)


def is_engine_name(node):
    """Whether an expression holds the name of whichever engine is in use."""
    match node:
        case ast.Name(id=name) | ast.Attribute(attr=name) if name in {"engine", "engine_name"}:
            return True
        case ast.Attribute(value=owner, attr=field) if field in IDENTIFYING_FIELDS:
            return "engine" in ast.unparse(owner).lower()
    return False


def is_text(node):
    return any(
        isinstance(item, ast.Constant) and isinstance(item.value, str) and item.value
        for item in members(node)
    )


def selectors(node):
    """Return the expressions by which a node selects between alternatives."""
    match node:
        case ast.Compare(left=left, comparators=others):
            return [left, *others]
        case ast.MatchValue(value=key) | ast.Subscript(slice=key) | ast.MatchClass(cls=key):
            return [key]
        case ast.Dict(keys=keys):
            return list(filter(None, keys))
        case ast.Call(func=ast.Name(id="isinstance" | "issubclass"), args=[_, classes]):
            return list(ast.walk(classes))
        case ast.Call(func=ast.Attribute(attr=method), args=[key, *_]) if method in LOOKUP_METHODS:
            return [key]
    return []


def is_branch(node, constants):
    operands = selectors(node)
    if any(names_engine(operand, constants) for operand in operands):
        return True
    # These also find the names of engines in other packages.
    if isinstance(node, ast.Compare):
        return any(map(is_engine_name, operands)) and any(map(is_text, operands))
    if isinstance(node, ast.Match) and is_engine_name(node.subject):
        return any(is_text(part) for case in node.cases for part in ast.walk(case.pattern))
    return False


def engine_constants(trees):
    """Return the names of the constants that hold engines or their names."""
    return ENGINE_CONSTANTS | {
        name
        for tree in trees
        for statement in tree.body
        if (name := assigned_name(statement)) and names_engine(statement.value, ENGINE_CONSTANTS)
    }


def branches(tree, constants, exempt=()):
    statements = [statement for statement in tree.body if assigned_name(statement) not in exempt]
    return [
        node
        for statement in statements
        for node in ast.walk(statement)
        if is_branch(node, constants)
    ]


@pytest.fixture(scope="module")
def engine_classes():
    """The names of the classes that are defined in an engine's folder, and nowhere else."""
    inside, outside = set(), set()
    for path in ROOT.glob("orchestration/**/*.py"):
        is_inside = ".".join(path.relative_to(ROOT).parts[:3]) in PACKAGES
        names = re.findall(r"^class (\w+)", path.read_text(encoding="utf-8"), re.MULTILINE)
        (inside if is_inside else outside).update(names)
    return inside - outside


@pytest.fixture(scope="module")
def sources():
    paths = [*ROOT.glob("orchestration/**/*.py"), *ROOT.glob("locustfiles/**/*.py")]
    names = sorted(path.relative_to(ROOT).as_posix() for path in paths)
    exempt = tuple(f"{folder}/" for folder in EXEMPT_FOLDERS)
    return {
        name: parse(ROOT / name)
        for name in names
        if name == CHECKED_ANYWAY or not name.startswith(exempt)
    }


@pytest.mark.extended
def test_no_module_branches_on_the_identity_of_an_engine(sources, engine_classes):
    constants = engine_constants(sources.values()) | engine_classes
    violations = [
        f"{path}:{node.lineno}: {ast.unparse(node)[:80]}"
        for path, tree in sources.items()
        for node in branches(tree, constants, EXEMPT_CONSTANTS.get(path, ()))
    ]
    assert not violations, "\n".join(["Use a field of Engine or a capability:", *violations])


@pytest.mark.extended
def test_every_exemption_is_needed(sources):
    for path, names in EXEMPT_CONSTANTS.items():
        for name in names:
            assert branches(sources[path], ENGINE_CONSTANTS, names - {name}), name


def test_the_import_contract_protects_every_engine():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    contracts = project["tool"]["importlinter"]["contracts"]
    (contract,) = (contract for contract in contracts if contract.get("id") == "engines")
    assert set(contract["protected_modules"]) == PACKAGES
    assert "ignore_imports" not in contract


def branches_in(source, engine_classes):
    tree = ast.parse(source)
    return branches(tree, engine_constants([tree]) | engine_classes)


@pytest.mark.parametrize(
    "source",
    [
        "name == 'postgres'",
        "'kv' != name",
        "name in {'mysql', 'mariadb'}",
        "name not in frozenset(['etcd'])",
        "'mongodb' in url",
        "scheme == 'postgresql'",
        "url.startswith(('redis://', 'valkey://'))",
        "match name:\n case 'nats' | 'other': pass",
        "units = {'postgres': 'byte'}",
        "units['valkey']",
        "units.get('valkey', '')",
        "SQL = ('postgres', 'mysql')\nname in SQL",
        "OWN: Final = 'kv'\nname == OWN",
        "engine.name == 'of_a_plugin'",
        "request.selected_engine.driver in ('a', 'b')",
        "manifest.engine == 'compose'",
        "match spec.engine:\n case 'of_a_plugin': pass",
        "engine is DEFAULT_ENGINE",
        "engine == registry.DEFAULT_ENGINE",
        "name != DEFAULT_ENGINE.name",
        "known(name) is KV",
        "engine is find('kv')",
        "scheme in POSTGRES.schemes",
        "isinstance(engine, BuiltInStore)",
        "isinstance(engine, kv.BuiltInStore | str)",
        "type(engine) is BuiltInStore",
        "match engine:\n case BuiltInStore(): pass",
    ],
)
def test_branch_is_found(source, engine_classes):
    assert branches_in(source, engine_classes)


@pytest.mark.parametrize(
    "source",
    [
        "Option(help='Default: kv')",
        "def load(engine='kv'): pass",
        "options.get('engine', DEFAULT_ENGINE)",
        "Story(engine='valkey')",
        "{'engine': 'kv'}",
        "engine.axis == 'size'",
        "engine is None",
        "spec.engine == other.engine",
        "os.name == 'nt'",
        "isinstance(cluster, Promotes)",
    ],
)
def test_data_and_capabilities_are_allowed(source, engine_classes):
    assert not branches_in(source, engine_classes)
