"""Data that was fetched from another node for a consumer."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

import pytest
from support.segment_stores import in_loop
from support.waiting import until

from walrusmq.broker.partitions import remote_reads


@in_loop
async def test_data_that_no_consumer_comes_back_for_is_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(remote_reads, "KEEP_S", 0.0)
    reads = remote_reads.RemoteReads(AsyncMock(return_value=Mock(error_code=0, records=b"batch", next_offset=1)))
    partition = Mock()
    assert reads.read(partition, Mock(members=(2,)), 0, 100, minimum_one=True) is None
    await until(lambda: partition.notify.called and not reads._kept)
