"""What the nodes' reports add up to, while partitions move and nodes fall silent, and the lag that follows from it."""

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed
from support.nodes.reports import Reporters, Viewer, ends, group

from walrusmq.broker.activity import lag
from walrusmq.broker.activity.cluster_activity import RecordPlace, Unreported
from walrusmq.broker.activity.lag import LagWatch, count_lags
from walrusmq.broker.metadata.commands import DeleteTopic, MoveLogStart
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.findings.lags import Lag
from walrusmq.protocol.coverage import ListedShards
from walrusmq.protocol.lag import BEHIND_S
from walrusmq.protocol.messages.internal.describe_activity import DescribeActivityResponse as Report
from walrusmq.protocol.messages.internal.describe_activity import (
    LongTransaction,
    NodeHealth,
    TransactionalPartition,
    TransactionTopic,
)
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.time_slicer import run_to_end

T = topic_id(1)


@pytest.fixture
def nodes(bench):
    bench.build().create("t", 2, 1, 3, partitions=2)
    return Reporters(bench)


async def test_an_end_is_that_of_the_newest_segment_and_a_silent_node_keeps_its_last_report(bench, nodes):
    activity, topic = nodes.activity, bench.image.topic("t")

    async def refresh(**reported):
        nodes.reports |= {int(name[1:]): Report(partitions=ends(*rows)) for name, rows in reported.items()}
        return await activity.refresh(), activity.end_of(topic, 0), activity.high_watermark(topic, 0)

    assert await refresh() == ({}, (1, 0, 0), 0)
    assert await refresh(n2=[(9, 0, 1, 1, 1), (1, 0, 1, 5, 50), (1, 1, 1, 0, 0)]) == ({T: [0, 1]}, (1, 5, 50), 5)
    assert await refresh(n2=[(1, 0, 1, 6, 60), (1, 1, 1, 0, 0)]) == ({T: [0]}, (1, 6, 60), 6)
    bench.roll("t", entries=7)
    assert await refresh() == ({}, (2, 7, 0), 7)
    assert await refresh(n1=[(1, 0, 3, 20, 30)]) == ({T: [0]}, (2, 7, 0), 20)

    last = nodes.reports.pop(1)
    bench.kill(3)
    await refresh()
    assert (activity.silent, activity.answering()) == ({1: "it is silent"}, {2})
    assert list(activity.nodes.items()) == [(1, last), (2, nodes.reports[2])]

    bench.apply(DeleteTopic(topic_id=T))
    assert await refresh() == ({}, (2, 7, 0), 7)


@pytest.mark.parametrize(
    ("trouble", "asked_again"),
    [
        ("none", {2}),
        ("late", {2}),
        ("silent", set()),
        ("failover", {1}),
        ("outage", set()),
        ("deleted", {2}),
    ],
)
async def test_a_node_that_owes_a_partition_is_asked_again_for_a_moment(bench, nodes, trouble, asked_again):
    bench.roll("t", 2, 1)
    nodes.is_failing_over = trouble == "failover"
    match trouble:
        case "late":
            bench.at(0.02, nodes.reports.update, {2: Report(partitions=ends((1, 0, 2, 0, 0)))})
        case "silent":
            del nodes.reports[2]
        case "failover" | "outage":
            bench.kill(2)
        case "deleted":
            bench.at(0.02, bench.apply, DeleteTopic(topic_id=T))

    await nodes.activity.refresh()
    assert {node_id for seconds, node_id in nodes.asked if seconds} == asked_again
    assert bench.time.elapsed_s < 1
    assert nodes.activity.unreported.partitions == (set() if trouble in ("late", "deleted") else {(T, 0)})


async def test_shards_and_partitions_with_transactions_are_missed_when_no_report_has_them(bench, nodes):
    bench.create(OFFSETS_TOPIC, 1, partitions=2)
    bench.create(TRANSACTIONS_TOPIC, 3)
    stated = {"group_shards": ListedShards(count=2, indexes=[0]), "transaction_shards": ListedShards(count=0)}
    nodes.reports = {
        each: Report(**stated, transactional=[TransactionalPartition(topic_id=T, index=1)]) for each in (1, 2, 3)
    }
    for partitions in (set(), {(T, 1)}):
        await nodes.activity.refresh()
        assert nodes.activity.unreported == Unreported([(topic_id(2), 1)], [(topic_id(3), 0)], partitions)


async def test_groups_and_transactions_are_listed_once_with_the_most_important_first(bench, nodes):
    topics = [TransactionTopic(topic=name) for name in ("t", "secret", OFFSETS_TOPIC)]
    opened = [
        LongTransaction(transactional_id=name, open_ms=len(name), topics=topics) for name in ("a", "bb", "secret")
    ]
    groups = [
        group(name, members, committed={}, active_ms=ms)
        for name, members, ms in (("a", 0, 5), ("b", 0, 9), ("c", 1, 1))
    ]
    health = NodeHealth(is_known=True, clock_ms=clocks.wall_ms() + 60_000)
    nodes.reports |= {
        1: Report(transactions=opened, groups=groups),
        2: Report(transactions=opened[:1], groups=groups[:1], health=health),
    }
    await nodes.activity.refresh()

    seen = nodes.activity.transactions(Viewer("secret"))
    assert [(each.transactional_id, each.topics) for each in seen] == [("bb", topics[:1]), ("a", topics[:1])]
    assert opened[0].topics == topics
    assert [each.group_id for each in nodes.activity.groups()] == ["c", "b", "a"]
    assert nodes.activity.clocks_ahead_ms == {2: 60_000}


@pytest.mark.parametrize(
    ("holders", "dead", "times_ms", "found_ms"),
    [
        ([1, 2], [], {(2, 5): 7, (2, 100): 8}, {5: 7, 100: 8}),
        ([3, 1], [], {(3, 5): 7}, {5: 7}),
        ([3, 1], [3, 2], {(1, 5): 7, (2, 100): 8}, {5: 7}),
        ([3], [3], {}, {5: 1001}),
        ([3], [], {}, {5: 1001}),
    ],
)
async def test_a_records_time_comes_from_a_live_holder_or_else_from_its_segment(
    bench, nodes, holders, dead, times_ms, found_ms
):
    bench.roll("t", members=holders)
    for node_id in dead:
        bench.kill(node_id)
    nodes.times_ms = times_ms
    places = [RecordPlace(topic_id(9), 0, 5), RecordPlace(T, 0, 5), RecordPlace(T, 0, 100)]
    assert {place.offset: ms for place, ms in (await nodes.activity.record_times(places)).items()} == found_ms


async def test_only_a_leader_that_answers_skips_markers(bench, nodes):
    bench.create("u", 3)
    del nodes.reports[3]
    await nodes.activity.refresh()
    places = [RecordPlace(topic_id(number), 0, 5) for number in (9, 2, 1)]
    assert await nodes.activity.skip_markers(places) == {places[2]: RecordPlace(T, 0, 7)}


async def measured(nodes, *groups, watch=None):
    """Both partitions of ``t`` end at 150. The first has a marker at 120."""
    hidden = TransactionalPartition(topic_id=T, hidden_firsts=[120], hidden_ends=[121])
    rows = [
        (1, index, partition.open.id, 150, 0) for index, partition in enumerate(nodes.bench.image.topic("t").partitions)
    ]
    nodes.reports[1] = Report(partitions=ends(*rows), groups=list(groups), transactional=[hidden])
    await nodes.activity.refresh()
    return await (watch or LagWatch(nodes.node)).measure(nodes.activity)


@pytest.mark.parametrize(
    ("committed", "subscribed", "lags"),
    [
        ({"t": {0: 150, 1: 150, 2: 0}, "gone": {0: 1}}, [], [Lag("g", "t", 1, 0, seconds=0.0)]),
        ({"t": {0: 120, 1: 140}}, ["t"], [Lag("g", "t", 1, 39, seconds=4.0)]),
        ({"t": {0: 3}}, [], [Lag("g", "t", 1, 139, seconds=9.0, unknown_partitions=1, uncommitted=(1,))]),
        ({"t": {1: 145}}, ["t"], [Lag("g", "t", 1, 5, seconds=0.0, unknown_partitions=1, uncommitted=(0,))]),
        ({"t": {1: 146}}, [], [Lag("g", "t", 1, 4, unknown_partitions=1, uncommitted=(0,))]),
        ({}, ["t"], [Lag("g", "t", 1, 0, unknown_partitions=2)]),
        ({"t": {1: 140}}, ["other"], [Lag("g", "t", 1, 10, is_dropped=True, unknown_partitions=1)]),
    ],
)
async def test_the_lag_counts_unread_records_and_is_as_old_as_the_oldest_of_them(
    bench, nodes, committed, subscribed, lags
):
    bench.apply(MoveLogStart(topic_id=T, partition=0, log_start_offset=10))
    ages_s = {10: 9, 120: 50, 121: 4, 140: 2, 145: -5}
    nodes.times_ms = {(2, offset): clocks.wall_ms() - 1000 * age_s for offset, age_s in ages_s.items()}
    assert await measured(nodes, group("g", committed=committed, subscribed=subscribed)) == lags

    counted = [run_to_end(count_lags(name, bench.image, nodes.activity)) for name in ("g", "other")]
    assert [[each.records for each in found] for found in counted] == [[lags[0].records], []]


@pytest.mark.parametrize("is_dead", [False, True])
async def test_the_lag_is_unknown_where_no_leader_has_told_the_end(bench, nodes, is_dead):
    del nodes.reports[2]
    if is_dead:
        bench.kill(2)
    (found,) = await measured(nodes, group("g", committed={"t": {0: 150, 1: 150}}))
    assert (found.records, found.seconds, found.unknown_partitions) == (0, None, 2)


@pytest.mark.parametrize(
    ("offset", "silent", "is_blocked"), [(5, 3, True), (100, 3, False), (100, 2, True), (5, 0, False)]
)
async def test_a_group_is_blocked_if_no_node_that_answers_has_its_next_record(bench, nodes, offset, silent, is_blocked):
    bench.roll("t", 2, members=[3])
    nodes.reports.pop(silent, None)
    (found,) = await measured(nodes, group("g", committed={"t": {0: offset}}))
    assert found.is_blocked == is_blocked


async def test_only_so_many_records_are_timed(nodes, monkeypatch):
    monkeypatch.setattr(lag, "MAX_TIMED_RECORDS", 3)
    nodes.times_ms = {(2, 140): clocks.wall_ms()}
    lags = await measured(nodes, *(group(name, committed={"t": {0: 140, 1: 140}}) for name in "abc"))
    assert [each.seconds for each in lags] == [0, 0, None]


async def test_the_log_says_once_that_a_group_is_behind_and_once_that_it_has_caught_up(bench, nodes, monkeypatch):
    monkeypatch.setattr(lag, "MAX_BEHIND", 4)
    watch = LagWatch(nodes.node)

    async def logged(age_s, names="g", members=1):
        nodes.times_ms = {(2, 140): clocks.wall_ms() - round(1000 * age_s)}
        await measured(nodes, *(group(name, members, committed={"t": {0: 140}}) for name in names), watch=watch)
        return [line.split()[0] for line in untimed(bench.diary())]

    ages_s = (BEHIND_S - 0.1, BEHIND_S, BEHIND_S, 15, 14.9, 14.9, BEHIND_S)
    assert [await logged(age_s) for age_s in ages_s] == [[], ["WARNING"], [], [], ["INFO"], [], ["WARNING"]]
    assert await logged(BEHIND_S, "abcde", members=0) == ["WARNING"] * 2
    assert await logged(BEHIND_S, "abcde") == ["WARNING"] * 2
