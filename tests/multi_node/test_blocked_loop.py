"""A write hangs on the event loop's own thread. The node is frozen then, but it says why, and lets its clients go."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from support.processes.broker_process import BrokerProcess
from support.waiting import PROCESS_PATIENCE_S, eventually

HANGING_APPENDS = """
import os, time
def pwrite(fd, data, position, write=os.pwrite):
    while b"<hang>" in bytes(data) and os.path.exists(__file__):
        time.sleep(0.05)
    return write(fd, data, position)
os.pwrite = pwrite
"""


@pytest.mark.slow
def test_the_log_names_the_disk_that_blocks_the_event_loop(tmp_path: Path) -> None:
    hook = tmp_path / "sitecustomize.py"
    hook.write_text(HANGING_APPENDS)
    broker = BrokerProcess(tmp_path, {"disk.timeout.ms": 1_000}, environment={"PYTHONPATH": str(tmp_path)}).start()
    try:
        errors = []
        producer = Producer({"bootstrap.servers": broker.bootstrap})
        producer.produce("t", b"<hang>", on_delivery=lambda error, _: errors.append(error))
        eventually(lambda: f"the disk of {broker.data} " in broker.log_text())
        assert "pwrite" in broker.log_text()
        hook.unlink()
        producer.flush(PROCESS_PATIENCE_S)
        assert errors == [None]
    finally:
        broker.kill()


@pytest.mark.slow
def test_a_producer_leaves_a_leader_whose_event_loop_is_blocked(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(HANGING_APPENDS)
    settings = {"disk.timeout.ms": 1_000, "auto.create.topics.enable": "false"}
    with ExitStack() as stack:
        nodes: list[BrokerProcess] = []
        for number in range(1, 4):
            (folder := tmp_path / str(number)).mkdir()
            joins = {"join": nodes[0].internal} if nodes else {}
            environment = {"PYTHONPATH": str(tmp_path)} if number == 2 else None
            nodes.append(BrokerProcess(folder, settings | joins, environment=environment).start())
            stack.callback(nodes[-1].kill)
        admin = AdminClient({"bootstrap.servers": nodes[0].bootstrap})
        admin.create_topics([NewTopic("t", 1, replica_assignment=[[2, 3, 1]])])["t"].result(PROCESS_PATIENCE_S)
        errors = []
        patient = dict.fromkeys(("socket.timeout.ms", "request.timeout.ms"), 300_000)
        producer = Producer({"bootstrap.servers": nodes[0].bootstrap, "enable.idempotence": True, **patient})
        producer.produce("t", b"<hang>", on_delivery=lambda error, _: errors.append(error))
        producer.flush(PROCESS_PATIENCE_S)
        assert errors == [None]
        assert "its event loop has been blocked" in nodes[1].log_text()
