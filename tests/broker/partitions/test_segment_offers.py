"""Whether a node takes a partition's next segment."""

import pytest
from support.nodes.embedded import Wire, create_topic, running_node

from walrusmq.broker.partitions.segment_offers import Offer, accept_offer
from walrusmq.protocol.errors import KafkaStorageError, NotLeaderOrFollower
from walrusmq.runtime.disk.disk_space import EXHAUSTED_BYTES, FULL_BYTES, DiskSpace
from walrusmq.segments.log.producer_snapshots import encode_snapshot


async def test_a_node_that_may_not_lead_still_follows_until_its_disk_is_exhausted(tmp_path, monkeypatch):
    def leave(free_bytes):
        monkeypatch.setattr(DiskSpace, "of", lambda *_: DiskSpace(free_bytes, 1 << 30))

    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t")

        async def take(must_lead):
            return await accept_offer(node._parts, node.store, Offer(topic_id, 0, 2, 0, encode_snapshot([]), must_lead))

        leave(FULL_BYTES)
        assert (await take(must_lead=True), await take(must_lead=False)) == (True, True)

        leave(FULL_BYTES - 1)
        assert await take(must_lead=False) is False
        with pytest.raises(NotLeaderOrFollower, match="its disk has only"):
            await take(must_lead=True)

        leave(EXHAUSTED_BYTES - 1)
        with pytest.raises(KafkaStorageError, match="its disk has only"):
            await take(must_lead=False)
