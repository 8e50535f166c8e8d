"""Which of the old cluster's defaults a restore keeps, and which of its partitions count as stale."""

import sys
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.metadata.store_claim import segment_key
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.migrations.old_defaults import keep_defaults, keep_history
from walrusmq.broker.migrations.old_snapshots import find_unlisted
from walrusmq.broker.object_store.snapshot_objects import SnapshotName
from walrusmq.broker.restore.source import CLOCKS_APART_MS

WEEK = "604800000"


@pytest.mark.parametrize(
    ("name", "old", "given", "new"),
    [
        ("retention.ms", "5000", {}, WEEK),
        ("retention.ms", WEEK, {}, None),
        ("retention.ms", "nonsense", {}, None),
        ("retention.ms", "5000", {"log_retention_ms": 6000}, None),
        ("retention.ms", "5000", {"log_retention_ms": -1}, None),
        ("retention.ms", "5000", {"log_retention_ms": 4000}, "4000"),
        ("retention.ms", "-1", {"log_retention_ms": 4000}, "4000"),
        ("cleanup.policy", "compact", {"log_cleanup_policy": "delete"}, "delete"),
        ("segment.ms", "9000000", {"log_roll_ms": 4_000_000}, None),
    ],
)
def test_an_old_default_stays_unless_the_new_node_states_one_that_deletes_no_more(bench, name, old, given, new):
    bench.build(1, **given)
    own = {name: "compact" if name == "cleanup.policy" else "7000000"}
    topics = [bench.create("a", 1), bench.create("b", 1), bench.create("own", 1, **own), bench.create(OFFSETS_TOPIC, 1)]

    warnings = list(keep_defaults(bench.image, {name: old}, bench.parts.settings))

    kept = {name: old} if new else {}
    assert [topic.configs for topic in topics] == [kept, kept, own, {}]
    was = f"the old cluster's default for {name} was {old}, and this node's is {new}"
    assert warnings == [f"{was}. The topics that had the old one (2) keep it as their own"] * bool(new)
    assert list(keep_defaults(bench.image, {name: old}, bench.parts.settings)) == []


@pytest.mark.parametrize(
    ("given", "own", "oldest_ms", "turned_off"),
    [
        ({"log_retention_ms": 1000}, {}, 3999, ["retention.ms"]),
        ({"log_retention_ms": 1000}, {}, 4000, []),
        ({"log_retention_ms": 1000}, {}, -1, []),
        ({"log_retention_ms": -1}, {}, 0, []),
        ({"log_retention_ms": 1, "log_retention_bytes": 2000}, {}, 0, ["retention.ms", "retention.bytes"]),
        ({"log_retention_bytes": 2001}, {}, 0, []),
        ({"log_retention_bytes": 0}, {"retention.ms": "1"}, 0, ["retention.bytes"]),
        ({}, {"retention.bytes": "1"}, 0, []),
    ],
)
def test_without_old_defaults_retention_is_turned_off_where_it_would_delete(bench, given, own, oldest_ms, turned_off):
    bench.build(1, **given)
    topics = [bench.create("empty", 1), bench.create(OFFSETS_TOPIC, 1), bench.create("t", 1, partitions=3, **own)]
    bench.roll("t", max_timestamp=5000)
    for timestamp in (oldest_ms, 5000, 5000):
        bench.roll(OFFSETS_TOPIC, max_timestamp=timestamp)
        bench.roll("t", index=1, max_timestamp=timestamp)

    warnings = list(keep_history(bench.image, 5000, bench.parts.settings))

    assert [topic.configs for topic in topics] == [{}, {}, own | dict.fromkeys(turned_off, "-1")]
    unsure = ["this snapshot doesn't have the old nodes' defaults for topics: check retention.ms and cleanup.policy"]
    assert warnings == [
        *(
            f"t had records that this node's default for {name} would delete, so it has {name}=-1"
            for name in turned_off
        ),
        *unsure * ("retention.ms" not in own),
    ]


@pytest.mark.parametrize(
    ("segment_id", "begun_at", "older_ms", "parent_index", "is_stale"),
    [
        (2, 100, 1, None, True),
        (2, 100, 0, None, False),
        (2, 101, 1, 50, False),
        (1, 100, 1, 50, False),
        (3, 50, 0, 50, True),
        (3, 51, 0, 50, False),
    ],
)
def test_a_partition_is_stale_if_its_snapshot_lacks_an_older_upload(
    bench, segment_id, begun_at, older_ms, parent_index, is_stale
):
    topic = bench.build(1).create("t", 1)
    bench.roll("t")
    description = parent_index and SimpleNamespace(parent=SnapshotName("a-b", parent_index, 1).key)
    source = SimpleNamespace(name=SnapshotName("a-b", 100, 10**9), description=description)
    key = segment_key("a-b", topic_id(1), 0, segment_id, 0, begun_at, "x")
    found = SimpleNamespace(segment_id=segment_id, key=key, modified_ms=10**9 - CLOCKS_APART_MS - older_ms)

    assert find_unlisted(source, topic, 0, [found]) == (("t", 0, 1001, 100, sys.maxsize) if is_stale else None)
