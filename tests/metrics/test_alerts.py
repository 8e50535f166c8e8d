"""The alerts in ``deploy/prometheus/``."""

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from walrusmq.metrics.catalogue import CATALOGUE
from walrusmq.metrics.kafka_names import KAFKA_CATALOGUE

FOLDER = Path(__file__).parents[2] / "deploy" / "prometheus"
ALERTS = (FOLDER / "alerts.yml").read_text()
RULES = yaml.safe_load(ALERTS)["groups"][0]["rules"]
NEEDS_PROMTOOL = pytest.mark.skipif(shutil.which("promtool") is None, reason="there is no promtool here")

ONE = 'job="walrusmq", instance="one"'
TWO = 'job="walrusmq", instance="two"'
CLUSTER = 'job="walrusmq-cluster", instance="any"'
#: The last minute of an incident's first part. By then, the slowest alert fires.
LAST_MINUTE = 35
#: The series of node 1, on which everything is wrong, with their values during the incident and after the cure.
SICK_NODE = {
    "walrus_ready": (0, 1),
    "walrus_raft_leader": (0, 1),
    "walrus_partitions_without_leader": (1, 0),
    "walrus_partitions_under_min_isr": (1, 0),
    "walrus_partitions_under_replicated": (1, 0),
    "walrus_sealed_segments_under_replicated": (1, 0),
    "walrus_damaged_copies_total": ("0+1", 0),
    "walrus_store_failing": (1, 0),
    "walrus_store_backlog_bytes": (2 * 10**10, 0),
    "walrus_disk_sick": (1, 0),
    "walrus_disk_sync_seconds": (1, 0),
    "walrus_nodes_differ": (1, 0),
    "walrus_outvoted": (1, 0),
    "walrus_failed_writes_total": ("0+1", 0),
    "walrus_failed_fsyncs_total": (0, 0),
    "walrus_disk_free_bytes": (1, 10**9),
    "walrus_disk_size_bytes": (10**9, 10**9),
    "walrus_certificate_expiry_timestamp_seconds": (10**5, 10**9),
    "walrus_store_unstored_age_seconds": (2000, 0),
    "walrus_store_unstored_late": (1, 0),
    "walrus_store_snapshot_age_seconds": (2000, 0),
    "walrus_store_snapshot_late": (1, 0),
    "walrus_store_stale_partition_age_seconds": (2000, 0),
    "walrus_tls_files_refused": (1, 0),
    "walrus_event_loop_lag_max_seconds": (2, 0),
    "walrus_request_wait_seconds": (2, 0),
    "walrus_link_broken": (1, 0),
}
SICK_CLUSTER = {
    f'walrus_topic_segments{{{CLUSTER}, state="unavailable"}}': (1, 0),
    f'walrus_metrics_left_out{{{CLUSTER}, kind="running_groups"}}': (1, 0),
    f'walrus_consumergroup_lag_seconds{{{CLUSTER}, consumergroup="billing"}}': (600, 0),
    f'walrus_consumergroup_unknown_lag_partitions{{{CLUSTER}, consumergroup="billing"}}': (1, 0),
    f'walrus_share_failures_in_a_row{{{CLUSTER}, consumergroup="workers"}}': (10, 0),
    f'walrus_dead_letters_waiting{{{CLUSTER}, topic="dlq.orders"}}': (1, 0),
    f'walrus_mirror_unfed{{{CLUSTER}, topic="orders"}}': (1, 0),
    f"walrus_transaction_open_seconds{{{CLUSTER}}}": (600, 0),
}
SICK = SICK_CLUSTER | {f"{name}{{{ONE}}}": values for name, values in SICK_NODE.items()}
SICK |= {
    f'walrus_node_up{{{ONE}, node_id="2"}}': (1, 1),
    f'walrus_node_up{{{ONE}, node_id="3"}}': (0, 1),
    f'walrus_node_info{{{ONE}, node_id="1"}}': (1, 1),
}
ABOUT_TARGETS = {"WalrusNodeDown", "WalrusNodesMissing", "WalrusClusterMetricsMissing"}


def expect_alerts(folder: Path, series: dict[str, str], firing: dict[int, set[str]], among: str = ".+") -> None:
    """Run the rules on series with a value for each minute. ``firing`` names the alerts of some minutes."""
    checks = [
        {
            "expr": f'group by (alertname) (ALERTS{{alertstate="firing", alertname=~"{among}"}})',
            "eval_time": f"{minute}m",
            "exp_samples": [{"labels": f'{{alertname="{name}"}}', "value": 1} for name in names],
        }
        for minute, names in firing.items()
    ]
    inputs = [{"series": name, "values": values} for name, values in series.items()]
    case = {"interval": "1m", "input_series": inputs, "promql_expr_test": checks}
    (folder / "case.yml").write_text(json.dumps({"rule_files": [str(FOLDER / "alerts.yml")], "tests": [case]}))

    done = subprocess.run(["promtool", "test", "rules", folder / "case.yml"], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
@NEEDS_PROMTOOL
@pytest.mark.parametrize(
    ("up", "new_alerts"),
    [
        pytest.param("0x99", {"WalrusNodeDown", "WalrusClusterMetricsMissing"}, id="fail"),
        pytest.param("stale _x99", {"WalrusNodesMissing", "WalrusClusterMetricsMissing"}, id="vanish"),
    ],
)
def test_every_alert_outlasts_all_targets_and_ends_with_the_cure(tmp_path: Path, up: str, new_alerts: set[str]) -> None:
    series = {name: f"{sick}x{LAST_MINUTE} stale _x99 {cured}x20" for name, (sick, cured) in SICK.items()}
    series |= {f"up{{{target}}}": f"1x{LAST_MINUTE} {up} 1x20" for target in (ONE, CLUSTER)}
    series |= {f'walrus_node_info{{{TWO}, node_id="{node_id}"}}': "_x136 1x20" for node_id in (2, 3)}
    old_alerts = {rule["alert"] for rule in RULES if "alert" in rule} - ABOUT_TARGETS

    expect_alerts(tmp_path, series, {LAST_MINUTE: old_alerts, 130: old_alerts | new_alerts, 140: set()})


@pytest.mark.slow
@NEEDS_PROMTOOL
def test_the_alerts_of_an_evicted_node_last_until_it_is_removed(tmp_path: Path) -> None:
    series = {
        f"up{{{ONE}}}": "1x4 0x4 stale",
        f"walrus_disk_free_bytes{{{ONE}}}": "1x4 stale",
        f"up{{{TWO}}}": "1x99",
        f"up{{{CLUSTER}}}": "1x99",
        f'walrus_node_up{{{TWO}, node_id="1"}}': "1x4 0x84 stale",
    }
    alerts = {"WalrusNodeDown", "WalrusNodeDead", "WalrusDiskFull"}
    expect_alerts(tmp_path, series, {4: {"WalrusDiskFull"}, 9: alerts, 89: alerts, 90: set()})


@pytest.mark.slow
@NEEDS_PROMTOOL
@pytest.mark.parametrize(
    ("alert", "series"),
    [
        pytest.param(
            "WalrusObjectStoreFailing",
            {
                f"walrus_store_failing{{{ONE}}}": "1x9 0 1x4 0x4",
                f"process_start_time_seconds{{{ONE}}}": "0x9 590x9",
            },
            id="the node restarts",
        ),
        pytest.param(
            "WalrusSnapshotTooOld",
            {
                f"walrus_store_snapshot_age_seconds{{{ONE}}}": "2000x9 stale",
                f"walrus_store_snapshot_late{{{ONE}}}": "1x9 stale",
                f"walrus_raft_leader{{{ONE}}}": "1x9 stale",
                f"walrus_store_snapshot_age_seconds{{{TWO}}}": "0x10 2000x3 0x4",
                f"walrus_store_snapshot_late{{{TWO}}}": "0x10 1x3 0x4",
                f"walrus_raft_leader{{{TWO}}}": "0x10 1x8",
            },
            id="the controller dies",
        ),
        pytest.param(
            "WalrusConsumerGroupBehind",
            {
                f'walrus_consumergroup_lag_seconds{{{CLUSTER}, consumergroup="billing"}}': "600x9 stale _x2 600x1 0x4",
                f'walrus_topic_segments{{{CLUSTER}, state="unavailable"}}': "0x9 1x2 0x2 1x3",
            },
            id="the coordinator dies",
        ),
    ],
)
def test_an_alert_has_no_gap_while_its_figure_is_away(tmp_path: Path, alert: str, series: dict[str, str]) -> None:
    targets = {f"up{{{target}}}": "1x20" for target in (ONE, TWO, CLUSTER)}
    firing = {minute: {alert} for minute in range(9, 15)}
    expect_alerts(tmp_path, targets | series, firing | {17: set()}, among=alert)


@pytest.mark.slow
@NEEDS_PROMTOOL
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
    expressions = "\n".join(rule["expr"] for rule in RULES)
    known = {metric.name for metric in (*CATALOGUE, *KAFKA_CATALOGUE)}
    assert set(re.findall(r"(?<!:)\b(?:walrus|kafka)_\w+", expressions)) <= known
