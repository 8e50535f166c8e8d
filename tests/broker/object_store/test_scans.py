"""The store's work on the metadata comes in small steps, and only where something may have changed."""

from support.external.buckets import MemoryBucket
from support.metadata.image_commands import Applied, create, register, roll, topic_id
from support.nodes.embedded import Wire, create_topic, running_node
from support.nodes.tiered import configure, in_memory
from support.waiting import until

from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.object_store import scans


def test_a_walk_misses_no_segment_while_the_chain_changes(monkeypatch):
    monkeypatch.setattr(scans, "SEGMENTS_PER_STEP", 2)
    applied = Applied(register(), create())
    for _ in range(5):
        applied.apply(roll(applied.image))
    pages = scans.pages_of(applied.image.partition(topic_id(1), 0))
    first = next(pages)
    applied.apply(MoveLogStart(topic_id=topic_id(1), log_start_offset=100))
    assert [[each.id for each in page] for page in (first, *pages)] == [[1, 2], [3, 4], [5], []]


async def test_a_config_change_scans_only_its_topic_and_only_if_it_concerns_the_store(tmp_path, monkeypatch):
    async with running_node(tmp_path, **in_memory(MemoryBucket())) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t")
        await until(lambda: node.image.store.folder)
        scheduled = []
        monkeypatch.setattr(node.object_store._scans, "schedule", lambda name=None: scheduled.append(name))
        await configure(node, retention_ms="1000")
        await configure(node, remote_storage_enable="true")
        assert scheduled == ["t"]
