"""The two brokers of a copy."""

from collections.abc import Iterator

import pytest
from support.processes.copying import SMALL

from walrusmq.testing import Broker


@pytest.fixture
def source() -> Iterator[Broker]:
    with Broker(**SMALL) as broker:
        yield broker


@pytest.fixture
def target() -> Iterator[Broker]:
    with Broker(**SMALL) as broker:
        yield broker
