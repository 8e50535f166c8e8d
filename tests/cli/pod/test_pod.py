"""``walrusmq pod`` without Kubernetes. tests/kubernetes/ runs it in real pods."""

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest
from support.processes.broker_process import free_address, installed_command
from support.waiting import PROCESS_PATIENCE_S, eventually

from walrusmq.blocking import Admin
from walrusmq.cli import main
from walrusmq.cli.pod import jobs
from walrusmq.cli.pod.node import pod_settings
from walrusmq.testing import Broker


@pytest.mark.parametrize(
    ("name", "certified", "host"),
    [
        ("mq-1", None, "mq-1-broker"),
        ("mq-1", ["*.shop.svc"], "mq-1-broker"),
        ("mq-1", ["mq-1-broker.shop.svc"], "mq-1-broker"),
        ("mq-1", ["*.mq-nodes.shop.svc"], "mq-1.mq-nodes"),
        ("mq-3", None, "mq-3.mq-nodes"),
    ],
)
def test_a_pod_advertises_its_service_if_clients_can_use_it(name: str, certified: list[str] | None, host: str) -> None:
    assert pod_settings(name, "shop", 3, certified)["WALRUS_ADVERTISED_LISTENER"] == f"{host}.shop.svc:9092"


def test_only_pod_0_may_found_and_only_after_asking_the_others() -> None:
    first, last = (pod_settings(name, "shop", 5, None) for name in ("mq-0", "mq-4"))
    assert first["WALRUS_JOIN"] == "mq-1-broker.shop.svc:9093,mq-2-broker.shop.svc:9093"
    assert (first["WALRUS_JOIN_OR_FOUND"], last["WALRUS_JOIN_OR_FOUND"]) == ("true", "false")
    assert "WALRUS_JOIN" not in pod_settings("mq-0", "shop", 1, None)


def test_an_upgrade_that_keeps_all_pods_needs_no_running_cluster() -> None:
    assert main(["pod", "scale-down", "mq", "3", "--pods", "3", "-b", free_address()]) == 0


def test_topics_are_created_and_grow_but_never_shrink_and_the_test_leaves_none() -> None:
    with Broker() as broker, Admin(broker.bootstrap_servers) as admin:
        for wanted, expected in ((2, 2), (4, 4), (1, 4)):
            topic = {
                "name": "t",
                "partitions": wanted,
                "replicationFactor": 1,
                "config": {"retention.ms": f"{wanted}h"},
            }
            assert main(["pod", "provision", json.dumps([topic]), "-b", broker.bootstrap_servers]) == 0
            assert len(admin.describe_topics("t")[0].partitions) == expected
            assert str(wanted * 3_600_000) in str(admin.describe_configs("t")["retention.ms"])
        assert main(["pod", "test", "-b", broker.bootstrap_servers]) == 0
        assert admin.list_topics() == ["t"]


def probe(address: str, path: str) -> tuple[int, bytes]:
    with closing(HTTPConnection(address, timeout=PROCESS_PATIENCE_S)) as connection:
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read()
        except ConnectionError:
            return 0, b""


@contextmanager
def running_pod(folder: Path, **given: str) -> Iterator[dict[str, str]]:
    """The pod has the folder's name. Loopback addresses replace the names that it would derive."""
    own = {f"{port}LISTEN": free_address() for port in ("", "INTERNAL_", "HTTP_", "HEALTH_")}
    own |= {"ADVERTISED_LISTENER": own["LISTEN"], "DATA_DIR": str(folder), "DRAIN_ON_STOP_MS": "1h", **given}
    command = [*installed_command(), "pod", "serve", "--name", folder.name, "--namespace", "shop", "--pods", "1"]
    with subprocess.Popen(command, env=os.environ | {f"WALRUS_{name}": text for name, text in own.items()}) as process:
        try:
            eventually(lambda: probe(own["HEALTH_LISTEN"], "/readyz")[0] == 200, 60)
            yield own
            process.terminate()
            assert process.wait(PROCESS_PATIENCE_S) == 0
        finally:
            process.kill()


@pytest.mark.slow
def test_a_removed_nodes_pod_idles_and_the_next_pod_joins_as_a_new_node(tmp_path: Path, capfd) -> None:
    folder = tmp_path / "mq-1"
    with running_pod(tmp_path / "mq-0") as first:
        assert probe(first["HEALTH_LISTEN"], "/metrics")[0] == 404
        with running_pod(folder, JOIN=first["INTERNAL_LISTEN"]) as second:
            assert main(["node", "remove", "2", "-b", first["LISTEN"]]) == 0
            eventually(lambda: b"lower the number of pods" in probe(second["HEALTH_LISTEN"], "/readyz")[1], 60)
            assert [probe(second["HEALTH_LISTEN"], path)[0] for path in ("/healthz", "/readyz")] == [200, 503]
        with running_pod(folder, JOIN=first["INTERNAL_LISTEN"]):
            assert [json.loads(each.read_text())["node_id"] for each in sorted(folder.rglob("node.json"))] == [2, 3]
    assert "drained: the other nodes can continue" in capfd.readouterr().err


@pytest.mark.slow
def test_a_surplus_pod_that_joins_during_a_scale_down_is_removed_too(tmp_path: Path, monkeypatch) -> None:
    reports = []
    with running_pod(tmp_path / "mq-0") as first, ExitStack() as pods:

        def start_surplus(name: str) -> None:
            address = free_address()
            own = {"LISTEN": address, "ADVERTISED_LISTENER": address.replace("127.0.0.1", "localhost")}
            started = pods.enter_context(running_pod(tmp_path / name, JOIN=first["INTERNAL_LISTEN"], **own))
            pods.callback(eventually, lambda: b"lower the number" in probe(started["HEALTH_LISTEN"], "/readyz")[1], 60)

        def join_after_first_removal(report: str) -> None:
            reports.append(report)
            if len(reports) == 1:
                start_surplus("mq-2")

        start_surplus("mq-1")
        monkeypatch.setattr(jobs, "_ordinal", lambda _, host: int(host == "localhost"))  # pods' names don't resolve
        monkeypatch.setattr(jobs, "tell", join_after_first_removal)
        assert main(["pod", "scale-down", "mq", "1", "--pods", "3", "-b", first["LISTEN"]]) == 0
        assert reports == [f"node {each} (localhost) is removed" for each in (2, 3)]
