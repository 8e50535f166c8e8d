import multiprocessing
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from support.clients.confluent import produce_values
from support.processes.broker_process import BrokerProcess
from support.waiting import eventually

from benchmarks import watched_consumer

pytestmark = [pytest.mark.slow, pytest.mark.soak, pytest.mark.posix("it pauses processes")]

DEADLOCK_S = 10


@pytest.fixture
def broker(tmp_path):
    broker = BrokerProcess(tmp_path).start()
    yield broker
    broker.kill()


@pytest.fixture
def values(broker, monkeypatch):
    """What a running consumer has received."""
    monkeypatch.setattr(watched_consumer, "DEADLOCK_S", DEADLOCK_S)
    options = {"bootstrap.servers": broker.bootstrap, "group.id": "g", "auto.offset.reset": "earliest"}
    options["session.timeout.ms"] = 6000
    values, is_over = [], threading.Event()
    produce_values(broker.bootstrap, "t", ["before"])

    with ThreadPoolExecutor() as threads:
        consuming = threads.submit(watched_consumer.consume, options, "t", values.append, is_over)
        try:
            eventually(lambda: values)
            yield values
        finally:
            is_over.set()
            consuming.result()


def consumer_pid():
    (child,) = [each for each in multiprocessing.active_children() if each.name.startswith("SpawnProcess")]
    return child.pid


def test_a_consumer_that_hangs_is_replaced_with_a_warning(broker, values):
    with pytest.warns(UserWarning, match="has deadlocked"):  # noqa: PT031
        os.kill(consumer_pid(), signal.SIGSTOP)
        produce_values(broker.bootstrap, "t", ["after"])
        eventually(lambda: b"after" in values, 6 * DEADLOCK_S)


def test_a_consumer_whose_broker_hangs_is_kept(broker, values):
    pid = consumer_pid()

    os.kill(broker.pid, signal.SIGSTOP)
    time.sleep(DEADLOCK_S + 2)
    os.kill(broker.pid, signal.SIGCONT)

    produce_values(broker.bootstrap, "t", ["after"])
    eventually(lambda: b"after" in values, 6 * DEADLOCK_S)
    assert consumer_pid() == pid
