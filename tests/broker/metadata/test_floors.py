"""The numbers after a restore exceed all that were given out since the backup, even if the clock is behind."""

import pytest
from support.metadata.image_commands import Applied, register

from walrusmq.broker.metadata import floors
from walrusmq.broker.metadata.command_checks import HIGHEST_NAMED_EPOCH
from walrusmq.broker.metadata.commands import RaiseFloors
from walrusmq.broker.metadata.floors import EPOCH_STEP, OFFSET_STEP, ORIGIN_MS, PRODUCER_ID_STEP


@pytest.mark.parametrize(
    ("since_ms", "producer_id", "epoch", "offset"),
    [
        (-5, 70 + PRODUCER_ID_STEP, 1 + EPOCH_STEP, OFFSET_STEP),
        (10**9, 10**13, 2 * 10**6, 10**13),
        (10**13, 10**17, HIGHEST_NAMED_EPOCH, 10**17),
    ],
)
def test_the_floors_come_from_the_clock_or_else_from_the_backup(since_ms, producer_id, epoch, offset):
    applied = Applied(register(1))
    image = applied.image
    image.next_producer_id = 70
    assert (floors.last_restore(image), floors.lowest_fresh_producer_id(image)) == (0, 0)

    command = floors.floors_beyond(image, ORIGIN_MS + since_ms)
    assert command == RaiseFloors(producer_id=producer_id, leader_epoch=epoch, offset=offset)
    assert floors.floors_beyond(image, ORIGIN_MS, keeps_folder=True).keeps_folder

    applied.apply(command)
    assert floors.last_restore(image) == epoch
    assert floors.lowest_fresh_producer_id(image) == producer_id - PRODUCER_ID_STEP + 1


@pytest.mark.parametrize(("end_offset", "offset"), [(9_999, 10_000), (10_000, 10_000 + OFFSET_STEP)])
def test_a_partition_continues_after_a_gap_even_if_it_has_caught_up_with_the_clock(end_offset, offset):
    assert floors.offset_beyond(end_offset, ORIGIN_MS + 1) == offset


@pytest.mark.parametrize(("floor", "restore"), [(EPOCH_STEP - 1, 0), (EPOCH_STEP, EPOCH_STEP)])
def test_a_floor_that_deleted_topics_can_reach_is_no_restore(floor, restore):
    assert floors.last_restore(Applied(RaiseFloors(leader_epoch=floor)).image) == restore
