from dataclasses import replace

import pytest
from support.metadata.made_up_images import image_with

from walrusmq.broker.replication.failover_end import (
    End,
    Members,
    dropped_to_ask,
    has_acknowledged,
    longest_end,
    may_lack_aborts,
    members_of,
    safe_end,
    why_waiting,
)

ALL = (1, 2, 3)


def members(witnesses=(), trusted=ALL, intact=ALL, running=(), registered=ALL):
    return Members(ALL, registered, witnesses, intact, trusted, running)


@pytest.mark.parametrize(
    ("members", "sizes", "end"),
    [
        pytest.param(members([2], running=ALL), {2: 10}, End(2, 10, False), id="one witness is enough"),
        pytest.param(members([2]), {2: 10, 3: 20}, End(3, 20, False), id="the longest counts"),
        pytest.param(members([1], [1]), {2: 10, 3: 20}, None, id="a silent witness is none"),
        pytest.param(members(), {2: 10}, None, id="one restarted member isn't enough"),
        pytest.param(members(), {2: 0}, None, id="nor is it for an empty segment"),
        pytest.param(members(), {2: 0, 3: 5}, End(3, 5, False), id="two restarted members are"),
        pytest.param(members(running=ALL), {2: 0, 3: 5}, None, id="a live member is waited for"),
        pytest.param(members(trusted=[1, 2]), {2: 0, 3: 5}, None, id="a member with a loss doesn't count"),
        pytest.param(members(trusted=[]), {1: 0, 2: 5, 3: 0}, End(2, 5, False), id="all have answered"),
        pytest.param(members([], [], []), {1: 0, 2: 5, 3: 0}, End(2, 5, True), id="all disks were replaced"),
        pytest.param(members([], [], [2], [], [2, 3]), {2: 5, 3: 0}, End(2, 5, True), id="the trusted one was removed"),
        pytest.param(members([], [2], [2], [], [2]), {2: 5}, End(2, 5, False), id="the others were removed"),
    ],
)
def test_an_end_needs_a_witness_or_enough_restarted_members(members, sizes, end):
    assert safe_end(members, sizes, 2) == end


@pytest.mark.parametrize(
    ("members", "enough"),
    [
        pytest.param(members([1]), [1, 2, 3], id="as long as a witness"),
        pytest.param(members(), [2, 3], id="as long as two trusted members"),
        pytest.param(members(trusted=[1]), [3], id="otherwise the longest"),
    ],
)
def test_a_shorter_replica_may_have_all_acknowledged_records(members, enough):
    assert [each for each in ALL if has_acknowledged(members, {1: 10, 2: 20, 3: 30}, each, 2)] == enough


def test_a_live_member_that_cant_read_its_replica_isnt_waited_for_and_doesnt_count():
    assert safe_end(members(running=ALL), {2: 0, 3: 5}, 2, unable=[1]) == End(3, 5, False)
    assert safe_end(members(running=ALL), {3: 5}, 2, unable=[1, 2]) is None


def test_an_unclean_election_takes_what_the_live_members_have_and_says_so():
    assert safe_end(members(), {2: 10}, 2, allows_unclean=True) == End(2, 10, True)
    assert safe_end(members(running=[2, 3]), {2: 10}, 2, allows_unclean=True) is None
    assert safe_end(members(), {}, 2, allows_unclean=True) is None


def test_the_way_out_is_named_only_for_a_node_that_is_down():
    assert "waits for node 1, 3. Start it" in why_waiting(members(running=[2]), [2])
    assert "waits for node 3. That node is up" in why_waiting(members(running=[2, 3]), [2])
    assert "can't read its replica" in why_waiting(members(running=[2, 3]), [2], unable=[3])


@pytest.mark.parametrize(
    ("members", "may_lack_records", "asked"),
    [
        pytest.param(members([1], []), False, [], id="a witness has everything"),
        pytest.param(members([], [1]), False, [], id="so has a trusted member"),
        pytest.param(members([], [1]), True, [4], id="an unclean election"),
        pytest.param(members([], [2]), False, [4], id="those that answer have lost power"),
    ],
)
def test_a_dropped_follower_is_asked_only_if_it_may_have_more(members, may_lack_records, asked):
    assert list(dropped_to_ask(members._replace(dropped=[4]), [1], End(1, 0, may_lack_records))) == asked


@pytest.mark.parametrize(
    ("trusted", "intact", "may_lack_records", "expected"),
    [
        pytest.param([], [1, 2, 3], False, False, id="all have only lost power"),
        pytest.param([], [1, 2], False, True, id="one has lost synced records too"),
        pytest.param([1], [1, 2], False, False, id="another one has everything"),
        pytest.param([1], [1, 2, 3], True, True, id="an unclean election"),
    ],
)
def test_abort_markers_are_at_risk_only_with_synced_records(trusted, intact, may_lack_records, expected):
    restarted = members([], trusted)._replace(intact=intact)
    assert may_lack_aborts(restarted, [1, 2, 3], End(1, 0, may_lack_records)) is expected


def test_a_dropped_follower_only_extends_an_end_and_keeps_its_gap():
    assert longest_end(End(1, 10, True), {4: 5, 5: 10}) == End(1, 10, True)
    assert longest_end(End(1, 10, True), {4: 30, 5: 20}) == End(4, 30, True)


def test_a_dropped_follower_is_no_member_and_a_dead_one_is_never_asked():
    image = image_with(members=(1, 2), nodes=4, dead=[4])
    (partition,) = image.topics_by_name["t"].partitions
    partition.open = replace(partition.open, dropped_members=(3, 4))

    found = members_of(image, partition)
    assert (list(found.all), list(found.running), list(found.dropped)) == ([1, 2], [1, 2], [3])
