"""Which sealed segments lack replicas, are lost, or are left to the object store."""

from dataclasses import replace

import pytest
from support.metadata.made_up_images import image_with

from walrusmq.broker.metadata.holders import has_unreadable_segment, is_left_to_store, is_lost, short_segments
from walrusmq.segments.log_config import Compaction, LogConfig

STORED = LogConfig(is_stored=True, local_retention_ms=1)


def with_segments(holders, changes=(), **facts):
    """A partition with two sealed segments on these nodes."""
    image = image_with(sealed=[holders] * 2, **facts)
    partition = image.partition(bytes(16), 0)
    partition.sealed = [replace(segment, **dict(changes)) for segment in partition.sealed]
    return image, partition


@pytest.mark.parametrize(
    ("holders", "changes", "dead", "is_short", "is_unreadable"),
    [
        ((1, 2, 3), {}, [], False, False),
        ((1, 2, 3), {}, [3], True, False),
        ((2, 3), {}, [2, 3], True, True),
        ((2, 3), {"stored_key": "k"}, [2, 3], False, False),
        ((2, 3), {"size_bytes": 0}, [2, 3], False, False),
    ],
)
def test_only_records_that_the_store_lacks_need_live_holders(holders, changes, dead, is_short, is_unreadable):
    image, partition = with_segments(holders, changes, dead=dead)

    assert short_segments(image, partition) == 2 * is_short
    assert has_unreadable_segment(image, partition) == is_unreadable
    assert is_lost(partition.sealed[0], {1, 2, 3} - set(dead)) == is_unreadable


@pytest.mark.parametrize(
    ("holders", "key", "config", "is_left"),
    [
        ((), "k", STORED, True),
        ((1,), "k", STORED, False),
        ((), "", STORED, False),
        ((), "k", LogConfig(), False),
        ((1,), "k", replace(STORED, compaction=Compaction()), True),
        ((1, 2), "k", replace(STORED, compaction=Compaction()), False),
        ((1,), "k", LogConfig(is_stored=True, compaction=Compaction()), False),
    ],
)
def test_a_segment_is_left_to_the_store_once_only_a_compacting_leader_may_have_it(holders, key, config, is_left):
    _, partition = with_segments((1,), {"holders": holders, "stored_key": key})
    assert is_left_to_store(partition.sealed[0], config) == is_left


def test_the_open_segment_follows_the_last_sealed_one():
    _, partition = with_segments((1,))
    assert [partition.segment_after(segment_id).id for segment_id in range(5)] == [1, 2, 3, 3, 3]
