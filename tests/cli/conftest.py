"""One broker for all tests of a file, in this process."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from walrusmq.testing import Broker


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    """It must not outlive the file: later tests count this process's threads and files, and patch its modules."""
    with Broker(allow_fewer_replicas=False) as broker:  # as `walrusmq serve` would
        yield broker
