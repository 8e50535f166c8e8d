from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.timing.counted_work import CountedFiles, counted

from walrusmq.client.consumer.group.assignors import ASSIGNORS, Assignment, Subscription, cooperative_sticky, sticky
from walrusmq.client.metadata import TopicPartition

topics = st.sampled_from(["a", "b", "c"])
counts = st.dictionaries(topics, st.integers(1, 7))
members = st.dictionaries(
    st.text("xyz", min_size=1, max_size=3),
    st.builds(
        Subscription,
        topics=st.frozensets(topics, min_size=1),
        owned=st.frozensets(st.builds(TopicPartition, topics, st.integers(0, 8))),
        generation=st.integers(0, 3),
    ),
    min_size=1,
    max_size=6,
)


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in ASSIGNORS if name != "cooperative-sticky"])
@settings(max_examples=50)
@given(members=members, counts=counts)
def test_each_partition_goes_to_exactly_one_subscribed_member(
    name: str, members: dict[str, Subscription], counts: dict[str, int]
) -> None:
    assignment = ASSIGNORS[name](members, counts)
    given_out = Counter(where for partitions in assignment.values() for where in partitions)
    wanted = {topic for member in members.values() for topic in member.topics}
    assert given_out == Counter(TopicPartition(t, n) for t, size in counts.items() if t in wanted for n in range(size))
    assert all(where.topic in members[member].topics for member, got in assignment.items() for where in got)


@settings(max_examples=50)
@given(members=members, counts=counts)
def test_sticky_members_differ_by_one_partition_at_most(
    members: dict[str, Subscription], counts: dict[str, int]
) -> None:
    everyone = {name: member._replace(topics=frozenset(counts)) for name, member in members.items()}
    sizes = [len(partitions) for partitions in sticky(everyone, counts).values()]
    assert max(sizes) - min(sizes) <= 1


def assigned_again(names: str, before: Assignment, counts: dict[str, int]) -> Assignment:
    return sticky({name: Subscription(frozenset(counts), frozenset(before.get(name, ()))) for name in names}, counts)


def test_a_new_member_takes_only_its_share() -> None:
    before = assigned_again("ab", {}, {"t": 6})
    after = assigned_again("abc", before, {"t": 6})
    assert all(set(after[name]) < set(before[name]) for name in "ab")
    assert assigned_again("abc", after, {"t": 6}) == after


def test_a_partition_that_moves_is_unassigned_for_one_generation() -> None:
    everything = frozenset(TopicPartition("t", number) for number in range(4))
    members = {"old": Subscription(frozenset("t"), everything), "new": Subscription(frozenset("t"))}
    first = cooperative_sticky(members, {"t": 4})
    assert (len(first["old"]), first["new"]) == (2, [])
    members["old"] = Subscription(frozenset("t"), frozenset(first["old"]))
    second = cooperative_sticky(members, {"t": 4})
    assert (second["old"], len(second["new"])) == (first["old"], 2)


@pytest.mark.parametrize(("size", "topics", "partitions"), [(200, 1, 1000), (2, 1, 10_000), (50, 100, 10)])
def test_the_sticky_assignors_work_grows_only_with_the_group(size, topics, partitions):
    counts = {f"topic-{number}": partitions for number in range(topics)}
    before = assigned_again(["0"], {}, counts)

    with counted(CountedFiles()) as work:
        after = assigned_again(map(str, range(size)), before, counts)

    assert {len(assigned) for assigned in after.values()} == {topics * partitions // size}
    assert work.calls < 10 * topics * (partitions + size)
