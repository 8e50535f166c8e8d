"""The two brokers of a copy."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest
from support.processes.copying import SMALL
from support.processes.following import Copier, hurry

from walrusmq.testing import Broker


@pytest.fixture
def source() -> Iterator[Broker]:
    with Broker(**SMALL) as broker:
        yield broker


@pytest.fixture
def target() -> Iterator[Broker]:
    with Broker(**SMALL) as broker:
        yield broker


@pytest.fixture
def copier(source: Broker, target: Broker, tmp_path, capsys, monkeypatch) -> Iterator[Copier]:
    hurry(monkeypatch.setattr)
    with ExitStack() as stack:
        yield Copier(source.bootstrap_servers, target.bootstrap_servers, tmp_path, stack, capsys)
