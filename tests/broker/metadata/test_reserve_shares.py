"""The closer a command is to freeing space, the more of the metadata log's reserve it may use."""

from contextlib import ExitStack

import pytest
from support.metadata.image_commands import Applied, create, register, roll, topic_id

from walrusmq.broker.lifecycle import Lifecycle
from walrusmq.broker.metadata import commands
from walrusmq.broker.metadata.commands import Confirmation, MoveLogStart, ResourceType, SetConfigs, SetHolders
from walrusmq.broker.metadata.reserve_shares import ENTRY_BYTES, ReserveShares, ReserveSpent, Share, share_of
from walrusmq.broker.metadata.store_claim import BeginTurn

T = topic_id(1)


def image_with_segments(log_start_offset=0):
    """Partition 0 has an empty segment and one with records. Its open segment begins at offset 200."""
    applied = Applied(register(1), create(partitions=2))
    for size_bytes in (0, 10):
        applied.apply(roll(applied.image, size_bytes=size_bytes))
    applied.apply(MoveLogStart(topic_id=T, log_start_offset=log_start_offset))
    return applied.image


@pytest.mark.parametrize(
    ("command", "share"),
    [
        (commands.DeleteTopic(), Share.ALL),
        (commands.CommandBatch(), Share.ALL),
        (commands.EndSession(), Share.ALL),
        (create(2), Share.ORDINARY),
        (SetConfigs(resource_type=ResourceType.TOPIC), Share.MARKING),
        (SetConfigs(resource_type=ResourceType.BROKER), Share.MARKING),
        (SetConfigs(resource_type=ResourceType.GROUP), Share.ORDINARY),
        (SetHolders(topic_id=T), Share.ORDINARY),
        (MoveLogStart(topic_id=topic_id(9), log_start_offset=200), Share.ORDINARY),
        (MoveLogStart(topic_id=T, log_start_offset=199), Share.MARKING),
        (MoveLogStart(topic_id=T, log_start_offset=200), Share.FREEING),
        (MoveLogStart(topic_id=T, partition=1, log_start_offset=200), Share.MARKING),
    ],
)
def test_a_commands_share_depends_on_what_it_frees(command, share):
    assert share_of(command, image_with_segments()) is share


@pytest.mark.parametrize(
    ("values", "share"),
    [
        ({}, Share.SEALING),
        ({"entries": 101}, Share.ORDINARY),
        ({"entries": 0}, Share.ORDINARY),
        ({"next_members": [1, 2]}, Share.ALL),
        ({"members": [], "confirmed_by": [Confirmation()]}, Share.FREEING),
        ({"members": [], "confirmed_by": [Confirmation()], "entries": 0}, Share.ORDINARY),
        ({"confirmed_by": [Confirmation()]}, Share.SEALING),
        ({"members": []}, Share.SEALING),
    ],
)
def test_a_rollover_gets_more_if_all_records_of_its_segment_are_deleted(values, share):
    image = image_with_segments(log_start_offset=300)
    assert share_of(roll(image, **values), image) is share


class Disk:
    """A reserve of which each entry without a command takes one percent."""

    def __init__(self, used_percent):
        self.used_percent = used_percent
        self.lifecycle = Lifecycle()
        self.lifecycle.is_serving = True
        self.shares = ReserveShares(self, image_with_segments(), self.lifecycle)

    def percent_used_by(self, size_bytes):
        return self.used_percent + size_bytes / ENTRY_BYTES

    def count_admitted(self, command, size_bytes=0):
        """How many such proposals may be in progress at once, up to 100."""
        with ExitStack() as proposals:
            for count in range(100):
                try:
                    proposals.enter_context(self.shares.admit_proposal(command, size_bytes))
                except ReserveSpent:
                    return count
        return 100


def test_proposals_in_progress_count_against_the_share_until_they_end():
    disk = Disk(20)
    assert [disk.count_admitted(create(2), size_bytes) for size_bytes in (0, ENTRY_BYTES, 0)] == [10, 5, 10]
    assert disk.count_admitted(commands.DeleteTopic()) == 100

    for voters_percent, count in ((30, 10), (31, 0)):
        disk.shares.voters_used_percent = voters_percent
        assert disk.count_admitted(create(2)) == count


@pytest.mark.parametrize(("used_percent", "is_serving", "count"), [(99, True, 0), (100, True, 100), (99, False, 100)])
def test_nothing_is_held_back_during_the_start_or_once_the_reserve_is_gone(used_percent, is_serving, count):
    disk = Disk(used_percent)
    disk.lifecycle.is_serving = is_serving
    assert disk.count_admitted(create(2)) == count


def test_the_commands_of_an_upload_share_in_what_it_frees_while_it_lasts():
    disk = Disk(0)
    some = [BeginTurn(), SetHolders(topic_id=T, segment_id=2), SetHolders(topic_id=T, segment_id=1), create(2)]

    with disk.shares.offloading((T, 0, 2), Share.SEALING), disk.shares.offloading((T, 1, 1), Share.FREEING):
        assert [disk.count_admitted(command) for command in some] == [75, 60, 30, 30]
    assert [disk.count_admitted(command) for command in some] == [30] * 4
