"""For how long, and for whom, a dead node stays among the brokers."""

import asyncio

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.handlers.cluster_view.listed_nodes import LISTED_S, LISTED_WITH_TRANSACTIONS_S, ListedNodes
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.segments.rollover_reason import RolloverReason

FIRST, SECOND = topic_id(1), topic_id(2)


@pytest.fixture
async def listed(bench):
    """Node 2 leads the first topic, and node 3 the second."""
    bench.build()
    bench.create("first", 2, 1)
    bench.create("second", 3, 1)
    return ListedNodes(bench.image)


@pytest.mark.parametrize("reason", [RolloverReason.DRAIN, RolloverReason.ENTRIES])
async def test_a_former_leader_is_listed_with_its_topics_for_a_while_after_a_handover(bench, listed, reason):
    bench.roll("first", 1, reason=reason)
    assert listed.dead_nodes([FIRST], False) == [], "it is still live"

    bench.kill(2)
    await asyncio.sleep(LISTED_S - 0.25)
    assert listed.dead_nodes([FIRST, SECOND], False) == [2] * (reason == RolloverReason.DRAIN)
    assert listed.dead_nodes([SECOND], False) == []

    await asyncio.sleep(0.25)
    assert listed.dead_nodes([FIRST], False) == []


@pytest.mark.parametrize(("pause_s", "expected"), [(LISTED_S - 0.25, [2, 3]), (LISTED_S, [3])])
async def test_a_second_loss_keeps_the_first_node_listed_only_if_that_still_is(bench, listed, pause_s, expected):
    for name, leader in (("first", 2), ("second", 3)):
        await asyncio.sleep(pause_s)
        bench.roll(name, 1, reason=RolloverReason.DRAIN)
        bench.kill(leader)

    await asyncio.sleep(1)
    assert listed.dead_nodes([FIRST, SECOND], False) == expected


async def test_with_transactions_each_death_of_a_node_is_listed_anew_for_librdkafka(bench, listed):
    bench.create(TRANSACTIONS_TOPIC, 1)
    bench.roll("first", 1, reason=RolloverReason.DRAIN)
    bench.kill(2)
    bench.kill(3)
    assert (listed.dead_nodes([FIRST], True), listed.dead_nodes([], False)) == ([2, 3], [])

    await asyncio.sleep(LISTED_WITH_TRANSACTIONS_S - 1)
    bench.register(3)
    bench.kill(3)
    assert listed.dead_nodes([], True) == [2, 3]

    await asyncio.sleep(1)
    assert listed.dead_nodes([], True) == [3]


async def test_each_expiry_of_its_lease_keeps_this_node_listed_for_a_while(bench, listed):
    bench.create(TRANSACTIONS_TOPIC, 1)
    found = []

    for lease_end_s in (5.0, 5.0, 5.0, 6.0, 6.0, 6.0):
        found.append(listed.has_this_node(lease_end_s, True))
        await asyncio.sleep(LISTED_S / 2)

    assert found == [True, True, False] * 2
    assert not listed.has_this_node(7.0, False)
