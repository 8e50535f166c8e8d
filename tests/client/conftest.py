"""Brokers for the clients: one node, and with ``-m soak`` three nodes and Apache Kafka."""

from collections.abc import Iterator
from uuid import uuid4

import pytest
from support.external.apache_kafka import running_kafka
from support.processes.broker_process import BrokerProcess
from support.processes.clusters import cluster

ROTATION = {"log.roll.ms": 200, "max.segment.entries": 2000, "monitor.check.ms": 50, "log.retention.ms": -1}
"""Most tests take less than a second, so a slower rotation would miss them."""


@pytest.fixture(
    scope="module", params=["walrusmq", *(pytest.param(name, marks=pytest.mark.soak) for name in ("rotating", "kafka"))]
)
def bootstrap(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of a broker that all tests of a module share."""
    if request.param != "walrusmq":
        yield request.getfixturevalue(request.param)
        return
    broker = BrokerProcess(tmp_path_factory.mktemp("broker")).start()
    yield broker.bootstrap
    assert broker.stop() == 0, broker.log_text()


@pytest.fixture(scope="session")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The address of a node of Apache Kafka, for all tests of a process."""
    with running_kafka(tmp_path_factory.mktemp("kafka")) as address:
        yield address


@pytest.fixture(scope="session")
def rotating(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """Three nodes. Each partition that is written moves on to the next node, several times a second."""
    with cluster(tmp_path_factory.mktemp("rotating"), 3, settings=ROTATION) as nodes:
        yield nodes.bootstrap


@pytest.fixture
def topic() -> str:
    """A name that no other test uses."""
    return f"topic-{uuid4().hex[:8]}"
