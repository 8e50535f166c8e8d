"""One broker for the tests of a file, which is reset before each."""

import pytest
from support.clients.schema_registry import Rest

from walrusmq.testing.nodes.local_broker import LocalBroker


@pytest.fixture(scope="module")
def broker():
    """It runs in this process, so that a test can lower its limits."""
    with LocalBroker() as broker:
        yield broker


@pytest.fixture
def rest(broker):
    broker.reset()
    return Rest(broker.schema_registry_url)
