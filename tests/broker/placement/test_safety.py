"""What a sealed segment must keep when it moves, and how close together its replicas may be."""

from dataclasses import replace

import pytest
from support.metadata.made_up_images import image_with

from walrusmq.broker.placement.holders import allowed_crowding, emergency_holders, nearest_first, placement_key
from walrusmq.broker.placement.safety import Safety
from walrusmq.segments.log_config import LogConfig

RACKS = "aabbcc"
ROTATING, GATHERED = LogConfig(), LogConfig(is_reserved=True)


def cluster(**facts):
    """Six nodes in three racks, and one partition."""
    image = image_with(nodes=6, racks=RACKS, **facts)
    return image, image.partition(bytes(16), 0)


@pytest.mark.parametrize(
    ("facts", "old", "new", "is_allowed"),
    [
        ({}, (1, 3, 5), (2, 4, 6), True),
        ({}, (1, 3, 5), (1, 2, 3), False),
        ({}, (1, 2, 3), (1, 3), False),
        ({}, (1, 2, 3, 4), (1, 2, 3), True),
        ({"dead": [5]}, (1, 3, 5), (1, 3), True),
        ({"dead": [6]}, (1, 3, 5), (1, 3, 6), False),
        ({"copies": 2}, (1, 3, 5), (1, 3), True),
        ({"copies": 2}, (1, 3, 5), (1, 2), False),
        ({"leaving": [5]}, (1, 3, 5), (1, 2, 3), False),
        ({"leaving": [5, 6]}, (1, 3, 5), (1, 2, 3), True),
    ],
)
def test_a_move_keeps_the_live_replicas_and_the_racks_that_remain(facts, old, new, is_allowed):
    assert Safety(*cluster(**facts), ROTATING).allows(old, new) == is_allowed


@pytest.mark.parametrize(
    ("config", "is_automatic", "former_assigned", "is_allowed"),
    [
        (GATHERED, False, (), True),
        (GATHERED, True, (), False),
        (ROTATING, False, (), False),
        (ROTATING, True, (1, 3, 5), True),
    ],
)
def test_only_an_operators_assignment_costs_a_rack(config, is_automatic, former_assigned, is_allowed):
    image, partition = cluster(assigned=(1, 2, 3))
    partition.is_automatic, partition.former_assigned = is_automatic, former_assigned
    safety = Safety(image, partition, config)

    assert safety.allows((1, 3, 5), (1, 2, 3)) == is_allowed
    assert not safety.allows((1, 3, 5), (1, 2, 1))


@pytest.mark.parametrize(
    ("facts", "options", "amended"),
    [
        ({}, {}, [1, 3, 5]),
        ({"leaving": [5]}, {}, [1, 3, 6]),
        ({"leaving": [5]}, {"takers": []}, [1, 3, 5]),
        ({"dead": [5]}, {}, [1, 3, 2]),
        ({"dead": [5]}, {"awaited": [5]}, [1, 3, 5]),
        ({"leaving": [5], "dead": [6]}, {"takers": []}, [1, 3, 5]),
        ({"leaving": [5], "dead": [6]}, {"takers": [], "given_up": [6]}, [1, 3, 2]),
    ],
)
def test_a_lost_rack_is_made_up_for_by_its_holder_or_else_by_its_neighbour(facts, options, amended):
    usual = {"takers": [4, 6], "awaited": (), "given_up": ()}
    assert Safety(*cluster(**facts), ROTATING).amend((1, 3, 5), (1, 3, 2), **usual | options) == amended


@pytest.mark.parametrize(
    ("assigned", "rotates", "count", "pairs"),
    [
        ((1, 4, 7), True, 3, 0),
        ((1, 4, 7), True, 4, 1),
        ((1, 2, 4), True, 3, 1),
        ((1, 2, 3), True, 3, 2),
        ((1, 2, 3), False, 3, 3),
    ],
)
def test_sealed_replicas_may_be_as_close_as_the_assigned_nodes(assigned, rotates, count, pairs):
    image = image_with(nodes=7, racks="aaabbbc", assigned=assigned)
    assert allowed_crowding(image, image.partition(bytes(16), 0), LogConfig(rotates=rotates), count) == pairs


def test_an_urgent_copy_goes_to_another_rack_and_a_read_stays_in_its_own():
    image, _ = cluster()
    assert emergency_holders(image, [3], [1, 4, 5], after=3) == [5, 1, 4]

    orders = [nearest_first(image, 2, [3, 1, 5], turn) for turn in range(4)]
    assert orders == [[1, 3, 5], [1, 5, 3], [1, 5, 3], [1, 3, 5]]
    assert nearest_first(image, 2, [], 1) == []


def test_segments_share_a_cached_placement_only_if_they_are_placed_alike():
    _, partition = cluster(sealed=[(1, 2, 3)])
    (segment,) = partition.sealed
    key = placement_key(partition, segment)
    assert placement_key(partition, replace(segment, id=9, size_bytes=1)) == key

    for change in ({"size_bytes": 0}, {"stored_key": "k"}, {"holders": (1,)}, {"leader": 2}, {"absent_members": (4,)}):
        assert placement_key(partition, replace(segment, **change)) != key
    for change in ({"assigned": (1,)}, {"former_assigned": (1,)}, {"is_automatic": True}, {"copies": 2}):
        assert placement_key(replace(partition, **change), segment) != key
