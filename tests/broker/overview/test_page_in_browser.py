"""The page in a real browser."""

from __future__ import annotations

import subprocess
import time
from pathlib import Path

import pytest
from support.broker_process import installed_command
from support.browser import CHROMIUM, browser_page
from support.clusters import cluster, eventually

from walrusmq.blocking import Admin, Producer

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240), pytest.mark.skipif(CHROMIUM is None, reason="needs Chromium")]

HOSTILE = "<img src=x onerror=alert(1)>"


def test_the_page_shows_segments_records_lag_and_a_node_that_is_down(tmp_path: Path) -> None:
    """All in one, since a browser takes seconds to start."""
    with cluster(tmp_path, 3, settings={"lease.ms": 10_000}) as nodes, browser_page() as page:

        def see(selector: str, text: str = "") -> None:
            page.locator(selector, has_text=text).first.wait_for()

        bootstrap = nodes.bootstrap
        with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
            admin.create_topic("orders")
            producer.send("orders", HOSTILE, timestamp_ms=int(time.time() - 7200) * 1000)
        page.goto(f"http://{nodes.nodes[1].http}/")
        see("#health", "3 nodes, 1 partition.")
        leader = page.inner_text(".segment.open")

        subprocess.run([*installed_command(), "rollover", "orders", "--bootstrap", bootstrap], check=True)
        see(".segment + .segment.open")
        page.focus(".strip")
        page.keyboard.press("ArrowLeft")
        page.keyboard.press("ArrowLeft")
        see("#facts", f"orders/0, segment 1: sealed, on node {leader}. 1 record,")

        page.press(".topic h3 button", "Enter")
        see(".records", HOSTILE)
        see(".command", "walrusmq consume orders")

        with Admin(bootstrap) as admin:
            admin.reset_group(HOSTILE, "earliest", "orders")
        see("#health .warn", f"Group {HOSTILE} is 2 hours behind in orders. None of its consumers is running.")
        see("#lag-chart .u-legend", HOSTILE)
        assert page.locator("img").count() == 0

        background = "getComputedStyle(document.body).backgroundColor"
        light = page.evaluate(background)
        page.emulate_media(color_scheme="dark")
        assert page.evaluate(background) != light
        page.set_viewport_size({"width": 360, "height": 740})
        eventually(lambda: page.evaluate("document.documentElement.scrollWidth") <= 360)

        nodes.nodes[3].stop()
        see("#health .bad", "Node 3 is down")
