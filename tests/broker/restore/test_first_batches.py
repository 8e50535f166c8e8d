"""What groups find after a restore: no old member, no offset beyond the end, and nothing that was deleted."""

import pytest
from support.nodes.embedded import Wire, create_topic
from support.nodes.restores import next_snapshot, old_node, restored_node
from support.wire.group_members import commit, committed, loaded, make_coordinator, stable_member
from support.wire.transactional_producer import TransactionalProducer

from walrusmq.broker.restore import first_batches
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.protocol.messages.delete_groups import DeleteGroupsRequest
from walrusmq.protocol.messages.list_groups import ListGroupsRequest

pytestmark = pytest.mark.medium


async def states(wire):
    response = await wire.ask(ListGroupsRequest(), 5)
    return {group.group_id: (group.group_type, group.group_state) for group in response.groups}


async def test_groups_come_back_empty_and_within_the_restored_records(tmp_path, monkeypatch):
    monkeypatch.setattr(first_batches, "RECORDS_PER_BATCH", 2)
    async with old_node(tmp_path, offsets_topic_num_partitions=1) as old, await Wire.to(old) as wire:
        await make_coordinator(wire)
        await loaded(old)
        await create_topic(wire, "empty")
        for group, offset in {"classic": 3, "consumer": 2, "deleted": 3, "overtaken": 0}.items():
            assert await commit(wire, group, offset, metadata=group) == 0
        assert await commit(wire, "classic", 9, topic="empty") == 0
        await wire.ask(DeleteGroupsRequest(groups_names=["deleted"]), 2)

        producer = await TransactionalProducer.started(wire)
        assert [await producer.commit_offset(group, 3) for group in ("committed", "overtaken")] == [0, 0]
        assert [await commit(wire, "overtaken", 1), await producer.commit()] == [0, 0]

        member = await stable_member(wire, "classic")
        joining = ConsumerGroupHeartbeatRequest(
            group_id="consumer",
            member_id="m",
            rebalance_timeout_ms=60_000,
            subscribed_topic_names=["t"],
            topic_partitions=[],
        )
        assert (await wire.ask(joining, 1)).error_code == 0
        await next_snapshot(old)
        await next_snapshot(old)

    async with restored_node(tmp_path) as new, await Wire.to(new) as wire:
        await loaded(new)
        empty = dict.fromkeys(["classic", "committed", "overtaken"], ("classic", "Empty"))
        assert await states(wire) == empty | {"consumer": ("consumer", "Empty")}

        found = [await committed(wire, group) for group in ("classic", "consumer", "committed", "overtaken")]
        assert found == [(2, "classic"), (2, "consumer"), (2, ""), (1, "")]
        assert await committed(wire, "classic", "empty") == (0, "")

        outdated = {"member_id": member.member_id, "generation_id_or_member_epoch": 1}
        assert await commit(wire, "classic", 3, **outdated) == ErrorCode.UNKNOWN_MEMBER_ID
