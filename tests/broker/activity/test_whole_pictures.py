"""The whole of ``/metrics/kafka`` and of a topic's map, for a small cluster whose reports the test has written."""

import json
from collections import defaultdict
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.reports import Reporters, Viewer, ends, group

from walrusmq.broker.activity.kafka_metrics import KafkaMetrics
from walrusmq.broker.metadata.commands import MoveLogStart
from walrusmq.broker.overview import segment_map
from walrusmq.broker.overview.segment_map import SegmentMap
from walrusmq.broker.settings.topic_configs import log_config
from walrusmq.findings.lags import Lag
from walrusmq.metrics import kafka_names
from walrusmq.metrics.catalogue import Metric
from walrusmq.runtime.timing.time_slicer import run_to_end

NAMES = {metric.name: name for name, metric in vars(kafka_names).items() if isinstance(metric, Metric)}


async def polled(bench, **settings):
    """t-0 is healthy, t-1 lacks a follower, and t-2 and its sealed segment are on the dead node 3."""
    bench.build(**settings).create("t", 1, 2, partitions=3, retention_ms="5000", min_insync_replicas="2")
    bench.create("secret", 1)
    for index, members in [(0, (2, 1)), (0, (1, 2)), (0, (1, 2)), (1, (2,)), (2, (3,)), (2, (3,))]:
        bench.roll("t", *members, index=index)
    bench.apply(MoveLogStart(topic_id=topic_id(1), log_start_offset=4))
    bench.kill(3)

    nodes = Reporters(bench)
    del nodes.reports[3]
    first, second = nodes.reports.values()
    first.partitions, second.partitions = ends((1, 0, 4, 307, 70)), ends((1, 1, 2, 102, 20))
    first.groups = [
        group('a"\\\n', 2, committed={"t": {0: 300, 1: 101}, "secret": {0: 0}}, generation=7, group_type="classic"),
        group("secret", committed={"t": {0: 1}}),
    ]
    second.groups = [group("new", 0, committed={}, subscribed=["t"], generation=1, group_type="consumer")]
    first.groups_left_out, second.groups_left_out, second.running_groups_left_out = 2, 3, 1
    await nodes.activity.refresh()
    nodes.activity.transactions = lambda _: [SimpleNamespace(transactional_id="id", open_ms=1500)]
    return nodes.activity


def config_of(bench):
    return lambda topic: log_config(topic.configs, bench.parts.settings)


async def scrape(bench, **settings):
    """The samples by the name in the catalogue. Each has the values of its labels, and its own."""
    activity = await polled(bench, **settings)
    lags = [Lag("g", "t", 1, 0, seconds=2.5, unknown_partitions=1), Lag("h", "t", 1, 0), Lag("g", "secret", 1, 0)]
    page = KafkaMetrics("c", bench.image, activity, lags, bench.parts.settings, config_of(bench), Viewer("secret"))

    samples, heads = defaultdict(list), []
    for line in (await page.render(bench.parts.slicer, now_ms=0)).decode().splitlines():
        if line.startswith("#"):
            heads.append(line)
            continue

        series, _, value = line.rpartition(" ")
        name, _, labels = series.removesuffix("}").partition("{")
        metric = getattr(kafka_names, NAMES[name])
        assert heads[-2:] == [f"# HELP {name} {metric.help}", f"# TYPE {name} {metric.kind.value}"]
        pairs = [pair.split("=") for pair in labels.split(",") if pair]
        assert [label for label, _ in pairs] == sorted(metric.labels)
        samples[NAMES[name]].append(" ".join([*(json.loads(text) for _, text in pairs), value]))

    assert len(heads) == 2 * len(samples)
    return {name: ", ".join(lines).replace('a"\\\n', "a") for name, lines in samples.items()}


async def test_a_scrape_has_what_the_viewer_may_see_and_nothing_that_is_unknown(bench):
    assert await scrape(bench) == {
        "CLUSTER_INFO": "c 1",
        "BROKERS": "2",
        "BROKER_INFO": "127.0.0.1:9092 1 1, 127.0.0.1:9092 2 1",
        "TOPIC_PARTITIONS": "t 3",
        "TOPIC_HELD_BACK": "t 0",
        "TOPIC_CONFIG": "retention.ms t 5000, retention.bytes t -1, segment.bytes t 1073741824",
        "TOPIC_CONFIG_INFO": "cleanup.policy t delete 1",
        "CURRENT_OFFSET": "0 t 307, 1 t 102",
        "OLDEST_OFFSET": "0 t 4, 1 t 0, 2 t 0",
        "LEADER": "0 t 1, 1 t 2",
        "LEADER_IS_PREFERRED": "0 t 1, 1 t 1, 2 t 1",
        "REPLICAS": "0 t 2, 1 t 2, 2 t 2",
        "IN_SYNC_REPLICAS": "0 t 2, 1 t 1, 2 t 0",
        "UNDER_REPLICATED": "0 t 0, 1 t 1, 2 t 1",
        "AT_MIN_ISR": "t 1",
        "UNDER_MIN_ISR": "t 2",
        "TOPIC_SEGMENTS": "open t 2, sealed t 5, unavailable t 2",
        "TOPIC_ENTRIES": "open t 9, sealed t 500, unavailable t 100",
        "TOPIC_BYTES": "open t 90, sealed t 5000, unavailable t 1000",
        "GROUP_MEMBERS": "a 2, new 0",
        "GROUP_GENERATION": "a 7, new 1",
        "GROUP_PROTOCOL": "a classic 1, new consumer 1",
        "GROUP_OFFSET": "a 0 t 300, a 1 t 101",
        "GROUP_LAG": "a 0 t 7, a 1 t 1",
        "GROUP_OFFSET_SUM": "a t 401",
        "GROUP_LAG_SUM": "a t 8",
        "GROUP_LAG_UNKNOWN": "g t 1, h t 0",
        "GROUP_LAG_SECONDS": "g t 2.5",
        "TRANSACTION_OPEN_SECONDS": "id 1.5",
        "LEFT_OUT": "partitions 0, group_partitions 0, groups 5, running_groups 1, group_shards 0, "
        "transaction_shards 0, unreported_partitions 1",
    }


@pytest.mark.parametrize(("limit", "oldest", "lag"), [(0, None, None), (1, "0 t 4", "a 0 t 7")])
async def test_series_beyond_the_limit_are_counted_and_totals_stay_whole(bench, limit, oldest, lag):
    samples = await scrape(bench, metrics_partitions=limit)

    assert samples["LEFT_OUT"].startswith(f"partitions {3 - limit}, group_partitions {2 - limit}, ")
    assert (samples.get("OLDEST_OFFSET"), samples.get("GROUP_LAG"), "TOPIC_CONFIG" in samples) == (
        oldest,
        lag,
        bool(limit),
    )
    assert (samples["GROUP_LAG_SUM"], samples["AT_MIN_ISR"]) == ("a t 8", "t 1")


async def test_a_topics_map_draws_the_newest_segments_and_sums_up_the_others(bench, monkeypatch):
    monkeypatch.setattr(segment_map, "MAX_SEALED_SHOWN", 2)
    monkeypatch.setattr(segment_map, "MAX_PARTITIONS_OF_TOPIC", 2)
    activity = await polled(bench)
    topic = bench.image.topic("t")
    config = config_of(bench)(topic)

    text = run_to_end(SegmentMap(bench.image, activity, config_of(bench)).topic(topic, is_internal=False))

    usual = {"copies": 2, "hasLeader": True, "gaps": [], "hidden": []}
    first = {"start": 4, "open": [4, 1, 300, 307, 70, [1, 2]], "inSync": [1, 2], "older": [[[1, 2], 1, 1000]]}
    first["sealed"] = [[2, 2, 100, 200, 1000, [2, 1]], [3, 1, 200, 300, 1000, [1, 2]]]
    second = {"start": 0, "open": [2, 2, 100, 102, 20, [2]], "inSync": [2], "older": []}
    second["sealed"] = [[1, 1, 0, 100, 1000, [1, 2]]]
    facts = {"id": topic.id.hex(), "internal": False, "partitions": 3}
    facts["full"] = [config.max_segment_entries, config.segment_bytes]
    assert (json.loads(text), " " in text) == (facts | {"chains": [usual | first, usual | second]}, False)


async def test_a_map_has_only_the_largest_gaps(bench, monkeypatch):
    monkeypatch.setattr(segment_map, "MAX_GAPS", 2)
    monkeypatch.setattr(segment_map, "gaps_of", lambda _: [(10, 15), (20, 29), (90, 91)])
    activity = await polled(bench)

    chain = SegmentMap(bench.image, activity, config_of(bench)).chain(bench.image.topic("t"), 0)
    assert chain["gaps"] == [(20, 29), (10, 15)]
