"""The list of expected files doesn't grow with topics that come and go."""

from __future__ import annotations

from support.segments.segment_stores import TOPIC_ID, a_partition, a_store, append_durably

from walrusmq.segments.log import expected_files
from walrusmq.segments.log.expected_files import EXPECTED_FILE


async def test_deleted_partitions_leave_the_list_and_the_others_stay(tmp_path, monkeypatch):
    monkeypatch.setattr(expected_files, "MAX_DELETED", 2)
    store = a_store(tmp_path)
    for index in range(10):
        await append_durably(a_partition(store, index=index), "x")
        await append_durably(store.get(TOPIC_ID, 0), "the commit thread has listed the new log before it syncs this")
        if index:
            store.remove(TOPIC_ID, index)
    listed = (tmp_path / EXPECTED_FILE).read_text()
    assert [index for index in range(10) if f"-{index}/" in listed] == [0, 9]
    await store.stop()
