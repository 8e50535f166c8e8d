"""One broker for all tests of the command line, in this process."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from walrusmq.testing import Broker


@pytest.fixture(scope="session")
def broker() -> Iterator[Broker]:
    with Broker(allow_fewer_replicas=False) as broker:  # as `walrusmq serve` would
        yield broker
