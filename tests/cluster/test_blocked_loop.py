"""A write hangs on the event loop's own thread. The node is frozen then, but its log says why."""

from __future__ import annotations

from pathlib import Path

import pytest
from confluent_kafka import Producer
from support.broker_process import BrokerProcess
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
