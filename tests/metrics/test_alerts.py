"""The alerts in ``deploy/prometheus/``."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from walrusmq.metrics.catalogue import CATALOGUE
from walrusmq.metrics.kafka_names import KAFKA_CATALOGUE

FOLDER = Path(__file__).parents[2] / "deploy" / "prometheus"
ALERTS = (FOLDER / "alerts.yml").read_text()


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("promtool") is None, reason="there is no promtool here")
@pytest.mark.parametrize(
    "check",
    [["check", "config", "prometheus.yml", "compose.yml"], ["test", "rules", "alerts_test.yml", "recording_test.yml"]],
)
def test_promtool_accepts_the_config_and_the_rule_tests_pass(check: list[str]) -> None:
    done = subprocess.run(["promtool", *check], cwd=FOLDER, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_each_alert_has_a_rule_test() -> None:
    alerts = re.findall(r"alert: (\w+)", ALERTS)
    cases = (FOLDER / "alerts_test.yml").read_text()
    assert alerts
    assert [alert for alert in alerts if alert not in cases] == []


def test_alerts_only_use_existing_metrics() -> None:
    expressions = "\n".join(re.findall(r"expr: (.*)", ALERTS))
    known = {metric.name for metric in (*CATALOGUE, *KAFKA_CATALOGUE)}
    assert set(re.findall(r"\b(?:walrus|kafka)_\w+", expressions)) <= known
