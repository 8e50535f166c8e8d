"""Fixtures for one broker process per module, and for topics on it."""

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from support.clients.topics import make_topic
from support.processes.broker_process import BrokerProcess, StartBroker
from support.timing.more_time import give_more_time

#: The monitor runs often, so a full segment is sealed quickly. Replaced files are deleted immediately.
SETTINGS = {"monitor.check.ms": 20, "log.segment.delete.delay.ms": 0}


def ended_well(broker: BrokerProcess) -> None:
    """Stop the broker if it is running, and check for a clean exit and a log without tracebacks."""
    if broker.is_up:
        assert broker.stop() == 0, broker.log_text()
    assert "Traceback" not in broker.log_text(), broker.log_text()


@pytest.fixture(scope="module")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    """One broker for all tests of a module."""
    broker = BrokerProcess(tmp_path_factory.mktemp("broker"), SETTINGS)
    broker.prepare = give_more_time
    yield broker.start()
    ended_well(broker)


@pytest.fixture
def start_broker(tmp_path: Path) -> Iterator[StartBroker]:
    """Start brokers for one test, with settings by dotted name. They are stopped and checked afterwards."""
    started: list[BrokerProcess] = []

    def start(settings: Mapping[str, object] | None = None, **how: Any) -> BrokerProcess:
        broker = BrokerProcess(tmp_path / f"broker-{len(started)}", {**SETTINGS, **(settings or {})}, **how)
        started.append(broker)
        return broker.start()

    yield start
    for broker in started:
        ended_well(broker)


@pytest.fixture
def topic(broker: BrokerProcess) -> str:
    """A new topic on the module's broker."""
    return make_topic(broker)


@pytest.fixture
def rolls_over(broker: BrokerProcess) -> Iterator[None]:
    """Check that the test caused several rollovers."""
    before = broker.metric("walrus_segment_rollovers_total")
    yield
    assert broker.metric("walrus_segment_rollovers_total") >= before + 3
