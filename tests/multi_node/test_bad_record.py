"""A bad morning on three nodes: one record makes a stock consumer fail again and again."""

import json

import pytest
from confluent_kafka import Producer
from interop.test_live_reset import SETTINGS, WORKER, workers_of
from support.processes.patient_nodes import patient_cluster
from support.waiting import PROCESS_PATIENCE_S, eventually

from walrusmq.cli import main

pytestmark = pytest.mark.slow

KIND = "confluent_kafka manual fragile"


def test_the_operator_finds_a_bad_record_and_skips_it_while_the_consumers_run(tmp_path, capsys) -> None:
    def walrusmq(*words: object):
        capsys.readouterr()
        assert main([*map(str, words), "--json", "--bootstrap", nodes.bootstrap]) == 0
        return json.loads(capsys.readouterr().out)

    def about_applications() -> list[str]:
        return [each["what"] for each in walrusmq("doctor") if each["what"].startswith(("group ", "client "))]

    def supervised(condition):
        """Restart the members that have failed, as Kubernetes or systemd would."""
        for name, process in workers.processes.items():
            if process.poll() is not None:
                workers.start(name, WORKER, KIND)
        return condition()

    def send(partition: int, *values: bytes) -> None:
        for value in values:
            producer.produce("orders", value, partition=partition)
        assert producer.flush(PROCESS_PATIENCE_S) == 0

    with patient_cluster(tmp_path, 3, SETTINGS) as nodes, workers_of(nodes.bootstrap, tmp_path, "orders") as workers:
        producer = Producer({"bootstrap.servers": nodes.bootstrap, "client.id": "shop"})
        for name in ("m0", "m1"):
            workers.start(name, WORKER, KIND)
        workers.until(workers.are_settled)
        workers.send(3)
        workers.until(workers.are_done)
        assert about_applications() == []

        send(1, b"bad", b"good")
        send(0, b"good", b"good")
        workers.sent += 2
        eventually(lambda: supervised(about_applications), 90)
        (warning,) = about_applications()
        assert warning.startswith("group orders rebalances all the time")

        group = walrusmq("groups", "describe", "orders")
        assert {"joined", "left"} <= {each["reason"] for each in group["rebalances"]}
        (stuck,) = (
            each
            for each in group["partitions"]
            if each["lag"]
            and walrusmq("consume", "orders", "-p", each["partition"], "-o", each["committed"], "-n", 1)["value"]
            == "bad"
        )
        assert "shop" in {each["client_id"] for each in walrusmq("clients", "--topic", "orders") if each["writes"]}

        eventually(lambda: supervised(lambda: workers.admin.describe_group("orders").members))
        walrusmq("groups", "reset", "orders", "--partition", stuck["partition"], "--by", 1, "--live", "--wait", 0)
        eventually(lambda: supervised(workers.are_done), 90)
        assert workers.handled().keys() == {(index, offset) for index in (0, 1) for offset in range(5)} - {(1, 3)}
        assert about_applications() == []
        log = "".join(node.log_text() for node in nodes.nodes.values())
        assert "User:ANONYMOUS at 127.0.0.1 reset the running group orders (orders-1 to 4)" in log
        assert "group orders rebalances: client m" in log
