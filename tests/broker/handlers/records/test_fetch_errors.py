"""How long the errors of a fetch are held back, by what its connection got before."""

import pytest
from support.metadata.handler_fakes import FakeConnection, FakeContext, FakeNode
from support.metadata.image_commands import create
from support.timing.clocks import StoppedClock

from walrusmq.broker.handlers.records import fetch_errors
from walrusmq.broker.handlers.records.fetch_errors import FIRST_HOLD_MS, IMMEDIATE_RETRY_S, MAX_HOLD_MS, FetchErrors
from walrusmq.broker.handlers.records.fetches import Fetches
from walrusmq.broker.handlers.records.subscription import WantedPartition
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.fetch import PartitionData

STORAGE_ERROR = ErrorCode.KAFKA_STORAGE_ERROR


@pytest.fixture
def node():
    node = FakeNode()
    node.clock, node.fetches = StoppedClock(), Fetches(0)
    return node


def wanted(index=0, offset=5, epoch=0):
    return WantedPartition("topic-1", index, offset, 1000, epoch, -1)


def hold_ms(node, indexes=(0, 1), code=ErrorCode.OFFSET_OUT_OF_RANGE, sender=1, **position):
    """Fail a fetch of these partitions."""
    errors = FetchErrors(FakeContext(node, 12, FakeConnection(sender=sender)))
    for _ in range(2):
        errors.read_again()
        for index in indexes:
            errors.add(wanted(index, **position), PartitionData(error_code=code))

    errors.remember_sent()
    return errors.hold_ms


def test_each_repeat_is_held_twice_as_long_up_to_the_limit(node):
    doubled = [min(FIRST_HOLD_MS << repeat, MAX_HOLD_MS) for repeat in range(13)]

    assert [hold_ms(node) for _ in range(14)] == [0, *doubled]


@pytest.mark.parametrize(
    ("pause_s", "differences", "is_repeat"),
    [
        (IMMEDIATE_RETRY_S, {}, True),
        (IMMEDIATE_RETRY_S + 0.001, {}, False),
        (0, {"indexes": (1, 0)}, True),
        (0, {"indexes": (1,)}, False),
        (0, {"offset": 6}, False),
        (0, {"epoch": 1}, False),
        (0, {"code": ErrorCode.FENCED_LEADER_EPOCH}, False),
        (0, {"sender": 2}, False),
    ],
)
def test_only_the_same_failure_without_a_pause_is_a_repeat(node, pause_s, differences, is_repeat):
    hold_ms(node)
    node.clock.seconds += pause_s

    assert hold_ms(node, **differences) == FIRST_HOLD_MS * is_repeat


def test_a_new_leader_is_news(node):
    hold_ms(node)
    node.apply(create())

    assert hold_ms(node) == 0


def test_a_storage_error_is_held_from_the_start_and_not_remembered(node):
    assert (hold_ms(node, code=STORAGE_ERROR), node.fetches.failed) == (MAX_HOLD_MS, {})


def test_tracking_starts_over_when_too_many_connections_fail(node, monkeypatch):
    monkeypatch.setattr(fetch_errors, "MAX_CONNECTIONS", 2)
    tracked = []

    for sender in range(3):
        hold_ms(node, sender=sender)
        tracked.append(list(node.fetches.failed))

    assert tracked == [[0], [0, 1], [2]]


@pytest.mark.parametrize(
    ("is_same", "records", "high_watermark", "has_error"),
    [(True, b"", 6, True), (True, b"batch", 6, False), (True, b"", 5, False), (False, b"", 6, False)],
)
def test_a_partition_keeps_its_storage_error_while_its_records_are_missing(
    node, is_same, records, high_watermark, has_error
):
    errors, failed = FetchErrors(FakeContext(node, 12)), wanted()
    errors.add(failed, PartitionData(error_code=STORAGE_ERROR))
    data = PartitionData(records=records, high_watermark=high_watermark, last_stable_offset=5, log_start_offset=0)

    errors.add(failed if is_same else wanted(1), data)

    found = data.error_code, data.high_watermark, data.last_stable_offset, data.log_start_offset
    assert found == ((STORAGE_ERROR, -1, -1, -1) if has_error else (0, high_watermark, 5, 0))


def test_an_error_that_is_gone_at_the_next_read_no_longer_ends_the_wait(node):
    errors = FetchErrors(FakeContext(node, 12))
    holds_ms = [errors.hold_ms]

    errors.add(wanted(), PartitionData(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER))
    holds_ms.append(errors.hold_ms)
    errors.read_again()

    assert [*holds_ms, errors.hold_ms] == [MAX_HOLD_MS, 0, MAX_HOLD_MS]
