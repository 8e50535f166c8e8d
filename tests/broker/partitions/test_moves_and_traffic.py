"""What a leader remembers of its partitions' moves, and how it counts their traffic."""

import asyncio
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id

from walrusmq.broker.partitions.moves import RACK_READER_S, Moves
from walrusmq.broker.partitions.topic_traffic import MAX_TOPICS, OTHER_TOPICS, Appends, TopicTraffic
from walrusmq.segments.log_config import LogConfig
from walrusmq.segments.rollover_reason import RolloverReason

ONE = topic_id(1)


async def test_positions_stay_valid_until_a_failover_or_a_snapshot(virtual_time):
    moves = Moves()

    def intact(after=None, sealed_epoch=0):
        if after is not None:
            epochs = (SimpleNamespace(leader_epoch=sealed_epoch + more) for more in (0, 1))
            moves.rolled_over(ONE, 3, after, SimpleNamespace(**dict(zip(("sealed", "open"), epochs, strict=True))))
        assert not moves.is_intact_since(ONE, 2, 9)
        return next((epoch for epoch in range(9) if moves.is_intact_since(ONE, 3, epoch)), None)

    assert [intact(), intact(RolloverReason.ENTRIES, 2), intact(RolloverReason.ENTRIES, 3)] == [None, 2, 2]
    assert intact(RolloverReason.RECOVERY, 4) == 5

    for number in (1, 2):
        moves.handed_over(topic_id(number), 3)
    moves.image_replaced({ONE})
    assert (intact(), moves.has_led(ONE, 3), moves.has_led(topic_id(2), 3)) == (None, True, False)

    intact(RolloverReason.ENTRIES)
    moves.forget(ONE)
    assert (intact(), moves.has_led(ONE, 3)) == (None, False)

    assert not moves.may_strand_readers(LogConfig())
    moves.note_rack_reader()
    assert not moves.may_strand_readers(LogConfig(is_reserved=True))
    strands = [
        await asyncio.sleep(seconds) or moves.may_strand_readers(LogConfig()) for seconds in (RACK_READER_S - 1, 2)
    ]
    assert strands == [True, False]


class Counted:
    """A partition."""

    is_hidden = False

    def __init__(self, topic):
        self.topic = topic
        self.log = SimpleNamespace(unused_offsets=0)


@pytest.mark.parametrize("limit", [2, 1000])
def test_traffic_counts_records_and_never_decreases_and_its_topics_are_limited(limit):
    traffic, count = TopicTraffic(), min(limit, MAX_TOPICS)
    partitions = [Counted(str(number)) for number in [*range(count + 2), 0]]
    for partition in partitions:
        partition.high_watermark, partition.high_position = 100, 1000
        traffic.start_counting(partition, limit)

    for end, position, unused in [(105, 1050, 0), (103, 1030, 0), (110, 1040, 2), (111, 1045, 2)]:
        for partition in partitions:
            traffic.count(partition)
            partition.high_watermark, partition.high_position, partition.log.unused_offsets = end, position, unused
    for partition in partitions:
        traffic.stop_counting(partition)
        partition.high_watermark = 500
        traffic.count(partition)
    traffic.forget("1")

    single = {str(number): Appends(9, 65) for number in range(2, count)}
    assert traffic.by_topic == {"0": Appends(18, 130), OTHER_TOPICS: Appends(18, 130)} | single
