"""A partition that stays on its node doesn't collect the producers that have come and gone."""

from support.nodes.embedded import Wire, batch_of, create_topic, running_node
from support.nodes.embedded_clusters import roll
from support.timing.clocks import MovedClock
from support.wire.producing import put_batch

from walrusmq.protocol.records.batch import Producer


async def test_a_rollover_frees_the_producers_that_have_expired(tmp_path):
    clock = MovedClock()
    async with running_node(tmp_path, clock=clock) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", retention_ms="-1")
        await put_batch(wire, batch_of(b"old", producer=Producer(7, 0, 0)))
        clock.ms += node.settings.producer_id_expiration_ms
        recent = batch_of(b"recent", producer=Producer(8, 0, 0))
        await put_batch(wire, recent)
        await roll([node], "t", node.node_id)
        assert len(node.led.get("t", 0).producers) == 1
        assert await put_batch(wire, recent) == 1, "a duplicate"
