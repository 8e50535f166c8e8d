"""How the group coordinator finds a request's group, and follows the node's settings."""

import pytest
from support.nodes.embedded import Wire, create_topic, running_node
from support.wire.group_members import commit, join_request, make_coordinator, stable_member

from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.protocol.errors import (
    ErrorCode,
    GroupIdNotFound,
    InconsistentGroupProtocol,
    InvalidGroupId,
    InvalidSessionTimeout,
    NonEmptyGroup,
)
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest
from walrusmq.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest

pytestmark = [pytest.mark.medium, pytest.mark.direct]

SETTINGS = {"fsync": "never", "offsets_topic_num_partitions": 2}


async def make_groups(wire):
    """Each group is named after its type. The one member of the last two is ``m``."""
    await create_topic(wire, "t")
    await make_coordinator(wire)
    assert await commit(wire, "offsets", 5) == 0
    await stable_member(wire, "classic")

    joining = {"member_id": "m", "subscribed_topic_names": ["t"]}
    consumer = {"rebalance_timeout_ms": 10_000, "topic_partitions": []}
    assert not (await wire.ask(ConsumerGroupHeartbeatRequest(group_id="consumer", **joining, **consumer), 1)).error_code
    assert not (await wire.ask(ShareGroupHeartbeatRequest(group_id="share", **joining), 1)).error_code


@pytest.mark.parametrize("policy", ["bidirectional", "disabled"])
async def test_a_classic_member_joins_only_a_group_that_can_take_it(tmp_path, policy):
    timeouts = {"group_min_session_timeout_ms": 7000, "group_max_session_timeout_ms": 40_000}
    async with (
        running_node(tmp_path, group_consumer_migration_policy=policy, **timeouts, **SETTINGS) as node,
        await Wire.to(node) as wire,
    ):
        coordinator = node.coordinator
        await make_groups(wire)

        def to_join(group_id, timeout_ms=7000, **fields):
            return coordinator.group_to_join(join_request(group_id, session_timeout_ms=timeout_ms, **fields), "/host")

        refusals = [
            ("", 0, InvalidGroupId),
            ("g" * 1000, 7000, InvalidGroupId),
            ("share", 7000, InconsistentGroupProtocol),
        ]
        refusals += [("classic", timeout_ms, InvalidSessionTimeout) for timeout_ms in (6999, 40_001)]
        if policy == "disabled":
            refusals.append(("consumer", 7000, InconsistentGroupProtocol))
        else:
            assert to_join("consumer") is coordinator.consumer_group("consumer")
        for group_id, timeout_ms, error in refusals:
            with pytest.raises(error):
                to_join(group_id, timeout_ms)

        assert to_join("classic", 40_000) is coordinator.group("classic")
        assert await coordinator.remove_members("consumer", [("m", None)]) == [ErrorCode.NONE]
        for group_id in ("new", "consumer"):
            assert to_join(group_id, member_id="of a group that is gone") is None
            assert type(to_join(group_id)) is ClassicGroup


async def test_groups_are_counted_and_looked_up_by_type_and_deleted_only_without_members(tmp_path):
    async with running_node(tmp_path, **SETTINGS) as node, await Wire.to(node) as wire:
        coordinator = node.coordinator
        await make_groups(wire)
        assert (coordinator.group_count, len(coordinator.groups()), coordinator.rebalances) == (4, 4, 3)
        assert [group_id in coordinator.committed for group_id in ("offsets", "classic")] == [True, False]

        for group_id, why in (("classic", "is not a consumer group"), ("unknown", "not found")):
            with pytest.raises(GroupIdNotFound, match=f"^Group {group_id} {why}"):
                coordinator.consumer_group(group_id)
        for group_id in ("classic", "consumer", "share", "unknown"):
            assert await coordinator.remove_members(group_id, [("x", None)] * 2) == [ErrorCode.UNKNOWN_MEMBER_ID] * 2
            with pytest.raises(GroupIdNotFound if group_id == "unknown" else NonEmptyGroup):
                await coordinator.delete(group_id)

        await coordinator.delete("offsets")
        assert (coordinator.group_count, "offsets" in coordinator.committed) == (3, False)
