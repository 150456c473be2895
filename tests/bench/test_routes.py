"""The part ``scale`` covers every route of the store, and its steps run."""

import io

from rich.console import Console

from kv_app.server.app import create_app
from kv_app.settings import Settings
from tests.bench.part import Bench
from tests.bench.scale.routes import ROUTES, measure_routes
from tests.features import require_disk


def test_every_documented_route_is_timed():
    paths = create_app(Settings()).openapi()["paths"]
    documented = {(method.upper(), path) for path, methods in paths.items() for method in methods}
    assert documented <= {(route.method, route.path) for route in ROUTES}


def test_steps_run_on_a_small_store(tmp_path):
    require_disk()
    output = io.StringIO()
    measure_routes(Bench(Console(file=output, width=200), tmp_path, 1, 1), sizes=(2_000,))
    for route in ROUTES:
        assert f"{route.method} {route.path} " in output.getvalue()
    assert output.getvalue().count("Target") == 3
