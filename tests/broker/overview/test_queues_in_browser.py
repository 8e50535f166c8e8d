"""A stopped, a hung and a failing queue show on the page in a real browser, and raise alerts in a real Prometheus."""

import shutil
import subprocess
import time
from pathlib import Path

import pytest
from support.external.browser import CHROMIUM, browser_page, see
from support.external.prometheus import running_prometheus
from support.processes.broker_process import installed_command
from support.processes.clusters import cluster
from support.waiting import eventually

from walrusmq.blocking import Admin, Producer, ShareConsumer

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(not (CHROMIUM and shutil.which("prometheus")), reason="needs Chromium and Prometheus"),
]


def test_three_broken_queues_and_their_dead_letters_are_seen(tmp_path: Path) -> None:
    """All in one, since a queue counts as broken only after a minute."""
    with (
        cluster(tmp_path, 1) as nodes,
        running_prometheus(tmp_path / "prometheus", [nodes.nodes[1].http], interval_s=1) as prometheus,
        Admin(nodes.bootstrap) as admin,
        Producer(nodes.bootstrap) as producer,
        ShareConsumer(nodes.bootstrap, "hung", group="hung") as hung,
        ShareConsumer(nodes.bootstrap, "failing", group="failing") as failing,
        ShareConsumer(nodes.bootstrap, "healthy", group="healthy") as healthy,
    ):

        def firing() -> set[tuple[str, str]]:
            alerts = prometheus.query('ALERTS{alertstate="firing", topic!=""}')
            return {(alert["metric"]["alertname"], alert["metric"]["topic"]) for alert in alerts}

        for topic in ("stopped", "hung", "failing", "healthy"):
            for _ in range(10):
                producer.send(topic, "job", timestamp_ms=int(time.time() - 120) * 1000)

        hung.getone()
        for _ in range(10):
            failing.reject(failing.getone())
            healthy.accept(healthy.getone())
        with ShareConsumer(nodes.bootstrap, "stopped", group="stopped") as stopped:
            stopped.accept(stopped.getone())

        with browser_page() as page:
            page.set_default_timeout(120_000)
            page.goto(f"http://{nodes.nodes[1].http}/")
            see(page, "#health", "behind in stopped. None of its workers is running")
            see(page, "#health", "10 dead letters waiting in dlq.share.failing")
            see(page, "#health", "walrusmq redrive dlq.share.failing")
            see(page, "#health", "group hung has workers, but has finished no job in hung for a minute")
            see(page, "#health", "group failing fails every job in failing")
            assert "healthy" not in page.inner_text("#health")
            assert "All is well" not in page.inner_text("#health")

            letters = ("WalrusDeadLettersWaiting", "dlq.share.failing")
            behind = {("WalrusConsumerGroupFallingBehind", topic) for topic in ("stopped", "hung")}
            eventually(lambda: firing() == {*behind, ("WalrusQueueFailing", "failing"), letters}, 60)

            redrive = ["redrive", "dlq.share.failing", "--bootstrap", nodes.bootstrap]
            subprocess.run([*installed_command(), *redrive], check=True)
            page.locator("#health", has_text="dead letters waiting").wait_for(state="detached")
            eventually(lambda: letters not in firing(), 60)
            assert sum(position.backlog for position in admin.share_group_offsets("failing").values()) == 10
