import random
from collections import Counter

import pytest
from support.seeds import seeds

from walrusmq.broker.groups.assigned import assignors
from walrusmq.broker.groups.assigned.assignors import ASSIGNORS, Subscriber, by_range, share_all_partitions, uniform
from walrusmq.runtime.timing.time_slicer import run_to_end


def assign(assignor, subscriptions, sizes, previous=()):
    previous = [*previous, *[()] * len(subscriptions)]
    subscribers = [
        Subscriber(frozenset(own), frozenset(had)) for own, had in zip(subscriptions, previous, strict=False)
    ]
    return run_to_end(assignor(subscribers, sizes))


def random_sizes(chance):
    return {bytes([number]): chance.randint(1, 12) for number in range(chance.randint(1, 5))}


@pytest.mark.parametrize("seed", seeds(20, 2000))
@pytest.mark.parametrize("name", ASSIGNORS)
def test_each_partition_goes_to_one_subscriber_and_stays_there(name, seed):
    chance, target = random.Random(seed), []
    for _ in range(5):
        sizes = random_sizes(chance)
        subscriptions = [chance.sample(list(sizes), chance.randint(0, len(sizes))) for _ in range(chance.randint(0, 7))]
        target = assign(ASSIGNORS[name], subscriptions, sizes, target)
        wanted = [(topic, index) for topic in sorted(set().union(*subscriptions)) for index in range(sizes[topic])]
        assert sorted(each for own in target for each in own) == wanted
        assert all(topic in topics for own, topics in zip(target, subscriptions, strict=True) for topic, _ in own)
        assert assign(ASSIGNORS[name], subscriptions, sizes, target) == target


@pytest.mark.parametrize("seed", seeds(20, 2000))
def test_uniform_is_even_and_moves_only_what_a_newcomer_gets_or_a_leaver_had(seed):
    sizes, target = random_sizes(random.Random(seed)), []
    for count in range(1, 8):
        before, target = target, assign(uniform, [sizes] * count, sizes, target)
        assert len(target[-1]) == sum(sizes.values()) // count
        assert all(new <= old for new, old in zip(target, before, strict=False))
    for count in range(6, 0, -1):
        before, target = target[1:], assign(uniform, [sizes] * count, sizes, target[1:])
        assert max(map(len, target)) - min(map(len, target)) <= 1
        assert all(new >= old for new, old in zip(target, before, strict=True))


def test_uniform_spreads_each_topic():
    sizes = {b"a": 4, b"b": 4}
    for previous in ([], assign(uniform, [sizes], sizes)):
        for own in assign(uniform, [sizes] * 2, sizes, previous):
            assert sorted(topic for topic, _ in own) == [b"a", b"a", b"b", b"b"]


def test_range_gives_the_same_numbers_of_each_topic_and_keeps_the_members_order():
    sizes = {b"a": 5, b"b": 5}
    previous = [(), {(b"a", 3), (b"b", 3)}, {(b"a", 0), (b"b", 0)}]
    expected = [{(topic, index) for topic in sizes for index in indexes} for indexes in ([4], [2, 3], [0, 1])]
    assert assign(by_range, [sizes] * 3, sizes, previous) == expected


@pytest.mark.parametrize("seed", seeds(20, 2000))
def test_a_share_group_beyond_the_limit_uses_every_member_and_every_partition_evenly(seed, monkeypatch):
    chance, target = random.Random(seed), []
    monkeypatch.setattr(assignors, "MAX_SHARED_PAIRS", limit := chance.choice([1, 100]))
    for _ in range(10):
        sizes = random_sizes(chance)
        subscriptions = [list(sizes)] * chance.randint(1, 40)
        target = assign(share_all_partitions, subscriptions, sizes, target)
        sharers, loads = Counter(each for own in target for each in own), [len(own) for own in target]
        assert set(sharers) == {(topic, index) for topic, size in sizes.items() for index in range(size)}
        assert set(sharers.values()) == {min(len(target), max(limit // len(sharers), -(-len(target) // len(sharers))))}
        assert max(loads) - 1 <= min(loads) > 0
        assert assign(share_all_partitions, subscriptions, sizes, target) == target


@pytest.mark.parametrize(("members", "partitions"), [(2, 2), (3, 50), (200, 100)])
def test_each_member_of_a_share_group_gets_all_partitions(members, partitions):
    target = assign(share_all_partitions, [[b"a"]] * members, {b"a": partitions})
    assert target == [{(b"a", index) for index in range(partitions)}] * members


def test_members_of_a_share_group_get_only_their_own_topics():
    target = assign(share_all_partitions, [[b"a"], [b"a", b"b"], [], [b"a"]], {b"a": 1, b"b": 2})
    assert target == [{(b"a", 0)}, {(b"a", 0), (b"b", 0), (b"b", 1)}, set(), {(b"a", 0)}]
