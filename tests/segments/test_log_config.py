"""What follows from a log's settings."""

import pytest

from walrusmq.protocol.records.compression import MAX_UNPACKED_BYTES, Codec
from walrusmq.segments.log_config import Compaction, Durability, LogConfig

PROPERTIES = "relies_on_store", "has_local_retention", "rotates_leader", "inspects_records"


@pytest.mark.parametrize(
    ("settings", "true"),
    [
        ({}, {"rotates_leader"}),
        ({"rotates": False, "local_retention_ms": 0}, set()),
        ({"compaction": Compaction()}, {"inspects_records"}),
        ({"codec": Codec.NONE}, {"rotates_leader", "inspects_records"}),
        ({"is_stored": True, "local_retention_ms": -1}, {"rotates_leader", "relies_on_store"}),
        ({"is_stored": True, "local_retention_ms": 0}, {"rotates_leader", "relies_on_store", "has_local_retention"}),
        ({"is_stored": True, "local_retention_bytes": 0}, {"rotates_leader", "relies_on_store", "has_local_retention"}),
        ({"is_stored": True, "local_retention_ms": 0, "is_reserved": True}, {"inspects_records"}),
    ],
)
def test_internal_and_compacted_topics_stay_on_their_node_and_only_stored_ones_shed_replicas(settings, true):
    config = LogConfig(**settings)

    assert {name for name in PROPERTIES if getattr(config, name)} == true


def test_a_batch_may_unpack_to_at_least_the_size_that_it_may_have_uncompressed():
    assert LogConfig().max_unpacked_bytes == MAX_UNPACKED_BYTES
    assert LogConfig(max_message_bytes=2 * MAX_UNPACKED_BYTES).max_unpacked_bytes == 2 * MAX_UNPACKED_BYTES


def test_only_a_flush_after_each_record_overrides_fsync():
    configs = [LogConfig(durability=Durability.NEVER, flush_messages=count) for count in (1, 2)]

    assert [config.effective_durability for config in configs] == [Durability.BATCH, Durability.NEVER]
