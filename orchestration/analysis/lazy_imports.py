"""Postpones imports that SciPy makes although it does not use them."""

import sys
from functools import cache
from importlib import import_module
from importlib.util import LazyLoader, find_spec, module_from_spec


@cache
def defer_numpy_tools() -> None:
    """Make NumPy's test helpers and its Fortran compiler load on their first use.

    SciPy copies every name of NumPy, which would import both, and pytest with them. That takes
    longer than the rest of importing ``scipy.special``.
    """
    defer_import("numpy", "testing")
    defer_import("numpy", "f2py")


def defer_import(package: str, name: str) -> None:
    """Give a package one of its modules, but run the module's code only on its first use."""
    full_name = f"{package}.{name}"
    if full_name in sys.modules:
        return
    spec = find_spec(full_name)
    if spec is None or spec.loader is None:
        return
    spec.loader = LazyLoader(spec.loader)
    module = module_from_spec(spec)
    sys.modules[full_name] = module
    spec.loader.exec_module(module)
    setattr(import_module(package), name, module)
