"""Three incidents, with the shipped rules and intervals. Page, dashboard, alert and log name the cause in a minute.

``pytest -m soak -n 0 -s tests/metrics/test_incidents.py`` prints how long each took.
"""

import shutil
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from support.clients.shop import SETTINGS, open_shop
from support.disks.small_disk import mounted_small_disk
from support.external.browser import CHROMIUM, browser_page
from support.external.prometheus import BOARDS, running_prometheus
from support.processes.clusters import cluster

pytestmark = [
    pytest.mark.soak,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not (CHROMIUM and shutil.which("prometheus")), reason="needs Chromium and Prometheus"),
]


def within_a_minute(incident: str, **signs: Callable[[], object]) -> None:
    began = time.monotonic()
    while signs:
        assert time.monotonic() - began < 60, f"{incident}: nothing in {', '.join(signs)}"
        for name in [name for name, is_there in signs.items() if is_there()]:
            print(f"{incident}: {name} after {time.monotonic() - began:.0f} s")
            del signs[name]
        time.sleep(0.5)


def test_each_incident_is_explained_within_a_minute(tmp_path: Path) -> None:
    with (
        mounted_small_disk(tmp_path / "node2" / "data", "128m") as disk,
        cluster(tmp_path, 3, settings=SETTINGS) as nodes,
        running_prometheus(tmp_path / "prometheus", [node.http for node in nodes.nodes.values()]) as prometheus,
        open_shop(nodes.bootstrap, segment_entries=1000) as shop,
        browser_page() as page,
    ):

        def shown(board: str, title: str, series: str) -> float:
            (panel,) = (panel for panel in BOARDS[board]["panels"] if panel["title"] == title)
            now = int(time.time())
            answers = prometheus.panel(panel, prometheus.variables(BOARDS[board]), range(now, now + 1))
            return next((each["values"][-1][1] for each in answers[0] if each["name"] == series), -1)

        def firing(alert: str, matcher: str) -> object:
            return prometheus.query(f'ALERTS{{alertstate="firing", alertname="{alert}", {matcher}}}')

        one, two, three = nodes.nodes.values()
        page.goto(f"http://{one.http}/")
        prometheus.wait_for("count(kafka_consumergroup_lag_sum) == 2 and sum(up) == 4")
        assert not prometheus.query('ALERTS{alertstate="firing"}')

        shop.members["billing"] = 0
        cause = "behind in orders. None of its consumers is running."
        within_a_minute(
            "a consumer stops",
            page=lambda: cause in page.inner_text("#health"),
            board=lambda: (
                shown("clients", "Lag in time", "billing in orders") > 15
                and shown("clients", "Members by group", "billing") == 0
            ),
            alert=lambda: firing("WalrusConsumerGroupFallingBehind", 'consumergroup="billing"'),
            log=lambda: cause in one.log_text(),
        )
        page.screenshot(path=tmp_path / "consumer.png", full_page=True)
        shop.members["billing"] = 1

        with pytest.raises(OSError, match="No space left"):
            (disk / "ballast").write_bytes(bytes(128 << 20))
        within_a_minute(
            "a disk fills up",
            page=lambda: "The disk of node 2 is full" in page.inner_text("#health"),
            board=lambda: shown("cluster", "Disk used", "node 2") > 0.99,
            alert=lambda: firing("WalrusDiskFull", f'instance="{two.http}"'),
            log=lambda: "No space left on device" in two.log_text(),
        )
        page.screenshot(path=tmp_path / "disk.png", full_page=True)
        (disk / "ballast").unlink()
        prometheus.wait_for("sum(walrus_ready) == 3")

        three.kill()
        within_a_minute(
            "a node dies",
            page=lambda: "Node 3 is dead" in page.inner_text("#health"),
            board=lambda: shown("cluster", "Nodes", three.http) == 0,
            alert=lambda: firing("WalrusNodeDown", f'instance="{three.http}"'),
            log=lambda: "declaring node 3 dead" in one.log_text() + two.log_text(),
        )
        page.screenshot(path=tmp_path / "node.png", full_page=True)
