"""When a node raises the cluster's feature level."""

import pytest

from walrusmq.broker.metadata.commands import FEATURE_LEVEL, UnregisterNode
from walrusmq.broker.metadata.feature_levels import FeatureLevels, highest_level
from walrusmq.broker.metadata.features import LOWEST_LEVEL
from walrusmq.broker.metadata.profiles import NodeProfile
from walrusmq.protocol.errors import RequestTimedOut

PROFILE = NodeProfile(protections=["authorizer"])


def test_a_node_offers_no_level_that_it_does_not_know():
    assert [highest_level(held_at) for held_at in (None, 10, 99)] == [FEATURE_LEVEL, 10, FEATURE_LEVEL]


@pytest.mark.parametrize(
    ("nodes", "highest", "profile"),
    [(1, 99, PROFILE), (1, LOWEST_LEVEL, PROFILE), (2, 99, None)],
)
async def test_a_start_raises_the_level_at_once_and_a_single_node_adds_its_profile(bench, nodes, highest, profile):
    bench.build(nodes, level=1)
    for node_id in bench.image.nodes:
        bench.register(node_id, highest_feature_level=highest)

    for _ in range(2):
        await FeatureLevels(bench.image, bench.parts.proposer).start(PROFILE)
    assert [(each.level, each.profile) for each in bench.proposed] == [(min(highest, FEATURE_LEVEL), profile)]


@pytest.mark.parametrize("change", ["upgrade", "unregistration", "removal"])
async def test_the_level_rises_a_second_after_the_last_old_node_is_gone_and_until_it_succeeds(bench, change):
    bench.build(2, level=1).register(2, highest_feature_level=1)
    levels = FeatureLevels(bench.image, bench.parts.proposer)
    await levels.start(PROFILE)
    assert await bench.after(10) == []

    bench.refusals = [RequestTimedOut("late")]
    match change:
        case "upgrade":
            bench.register(2)
            bench.register(1)
        case "unregistration":
            bench.apply(UnregisterNode(node_id=2, incarnation=bench.image.nodes[2].incarnation))
        case "removal":
            bench.remove(2)

    assert await bench.after(10) == [
        "1 propose SetFeatureLevel",
        f"1 WARNING the feature level can't be raised to {FEATURE_LEVEL} yet: late",
        "2 propose SetFeatureLevel",
    ]
    await levels.stop()


@pytest.mark.parametrize("is_stopped", [False, True])
async def test_a_raise_that_fails_at_the_start_is_tried_again_until_the_stop(bench, is_stopped):
    bench.build(level=1).refusals = [RequestTimedOut("late")]
    levels = FeatureLevels(bench.image, bench.parts.proposer)
    await levels.start(PROFILE)
    bench.diary()

    if is_stopped:
        await levels.stop()
        bench.register(2)
    assert await bench.after(10) == ([] if is_stopped else ["1 propose SetFeatureLevel"])
