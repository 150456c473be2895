"""The examples that run on PostgreSQL, and the live page."""

import json
import os
import shutil
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import httpx
from playwright.sync_api import sync_playwright

from orchestration.system.network import HOST, free_ports
from tests.browser.live_page import press
from tests.chromium import find_chromium
from tests.cluster.drill import advice
from tests.cluster.drill.patroni import SECRET, running_patroni
from tests.cluster.shop_script import copy_shop, fix_shop, script_of
from tests.cluster.tool import Tool
from tests.cluster.web import playing
from tests.docs.application_guide import REHEARSALS
from tests.docs.pages import ROOT

SHOP = "docs/examples/shop"
# Long enough for each state to show in the charts.
CLICK_INTERVAL_MS = 6_000


def saturate_pgbench(scratch):
    subprocess.run(["bash", "-c", script_of("throughput", "A database")], cwd=scratch, check=True)


def estimate_pgbench(scratch):
    """Estimate the cost on an asynchronous cluster, while pgbench commits 100 times per second."""
    tool = Tool(scratch)
    up = tool.command("up", "--engine=postgres", "--ack=fsync", "--delay=10,40", "--k=0", "--json")
    cluster = json.loads(subprocess.check_output(up, env=tool.environment))
    url, password = cluster["leader_url"], Path(cluster["password_file"]).read_text().strip()
    variables = tool.environment | {"PGPASSWORD": password}
    try:
        subprocess.run(["pgbench", "--initialize", url], env=variables, check=True)
        load = ["pgbench", "--builtin=simple-update", "--client=4", "--rate=100", "--time=70", url]
        with subprocess.Popen(load, env=variables):
            subprocess.run(tool.command("estimate", url), cwd=scratch, env=variables, check=True)
    finally:
        subprocess.run(tool.command("down"), env=tool.environment, check=True)
    (run,) = scratch.glob("reports/estimate/2*")
    return run


def sweep_shop(scratch):
    shutil.copytree(ROOT / SHOP, scratch, dirs_exist_ok=True)
    sweep = script_of("application", "Measure the cost and the load").strip()
    options = "--followers 1 --users 10 --trials 3 --duration 3"
    subprocess.run(["bash", "-c", f"{sweep} {options}"], cwd=scratch, check=True)


def saturate_shop(scratch):
    shutil.copytree(ROOT / SHOP, scratch, dirs_exist_ok=True)
    subprocess.run(
        ["bash", "-c", script_of("application", "Find the highest rate")], cwd=scratch, check=True
    )


def drill_shop(scratch):
    shutil.copy(ROOT / SHOP / "locustfile.py", scratch)
    with running_patroni(scratch, k=1) as patroni, running_shop(patroni.hosts_url) as shop_url:
        command = Tool(scratch).command("drill", patroni.hosts_url, "--yes")
        command += ["-f", "locustfile.py", "--host", shop_url, "--users", "10"]
        command += ["--trigger", advice.PATRONI_SWITCHOVER, "--require", advice.REQUIREMENTS]
        subprocess.run(command, cwd=scratch, env=os.environ | patroni.variables, check=True)


@contextmanager
def running_shop(database_url):
    (port,) = free_ports(1)
    command = [sys.executable, "-m", "uvicorn", "app:app", f"--port={port}", "--log-level=critical"]
    variables = os.environ | {"DATABASE_URL": database_url, "PGPASSWORD": SECRET}
    with subprocess.Popen(command, cwd=ROOT / SHOP, env=variables) as shop:
        try:
            with httpx.Client(transport=httpx.HTTPTransport(retries=7)) as client:
                client.get(f"http://{HOST}:{port}/stock").raise_for_status()
            yield f"http://{HOST}:{port}"
        finally:
            shop.terminate()


def capture_live_page(scratch, links):
    with playing(Tool(scratch), links, "--k=0") as web, sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=find_chromium())
        page = browser.new_page(viewport={"width": 1280, "height": 830})
        page.goto(web.page)
        page.wait_for_timeout(CLICK_INTERVAL_MS)
        for k in ("4", "2"):
            press(page, "Write quorum k", k)
            page.wait_for_timeout(CLICK_INTERVAL_MS)
        page.get_by_role("button", name="Compare now").click()
        page.wait_for_timeout(CLICK_INTERVAL_MS)
        press(page, "follower4", "Freeze")
        page.wait_for_timeout(CLICK_INTERVAL_MS)
        page.screenshot(path=ROOT / "docs" / "cluster.png")


def follow_application_guide(scratch):
    """Run the guide's commands in its order. Two of its rehearsals are meant to fail."""
    shop = copy_shop(scratch / "shop")
    for heading in ("Measure the cost and the load", *REHEARSALS):
        if heading == "Fix it":
            fix_shop(shop)
        script = script_of("application", heading)
        subprocess.run(["bash", "-c", script], cwd=shop, check=False)
    return shop
