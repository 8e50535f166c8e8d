"""One broker for all tests of a file, and the stories."""

from collections.abc import Iterator

import pytest
from support.stories.files import pytest_collect_file  # noqa: F401 (a hook)

from walrusmq.testing import Broker


@pytest.fixture(scope="module")
def broker() -> Iterator[Broker]:
    with Broker(allow_fewer_replicas=False) as broker:  # as `walrusmq serve` would
        yield broker
