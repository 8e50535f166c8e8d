"""The scanner finds a flipped bit in any byte, and accepts the irregular logs that releases have written."""

from contextlib import suppress
from dataclasses import replace

import pytest
from support.segments.segment_stores import batch

from walrusmq.protocol.records.header import pack_place
from walrusmq.protocol.records.scan import CorruptLog
from walrusmq.segments.log import scanner
from walrusmq.segments.log.corruption import scan_intact
from walrusmq.segments.log.gaps import NO_GAPS, Gaps, decode_gaps, encode_gaps
from walrusmq.segments.log.scanner import LogPlace, scan_log, skim_log
from walrusmq.segments.segment import SealedSegment

SIZE = len(batch("x"))
SEGMENT = SealedSegment(1, 1, 5, 10, 14, 4 * SIZE, 0, 0, (1,))


def a_log(offsets, epochs=(5, 5, 5, 5)):
    batches = [batch("x") for _ in offsets]
    for each, offset, epoch in zip(batches, offsets, epochs, strict=True):
        pack_place(each, 0, offset, SIZE - 12, epoch)
    return b"".join(batches)


def intact(log, place):
    return [at // SIZE for at, _ in scan_intact(lambda size, at: log[at : at + size], len(log), place)]


def missed_flips(log, place):
    """The positions at which a flipped bit costs anything but exactly its own batch."""
    assert intact(log, place) == [0, 1, 2, 3]
    return {
        at
        for at in range(len(log))
        for bit in range(8)
        if intact(log[:at] + bytes([log[at] ^ 1 << bit]) + log[at + 1 :], place)
        != [each for each in range(4) if each != at // SIZE]
    }


def test_every_flipped_bit_is_found_in_a_replicated_log():
    place = LogPlace.of_sealed(replace(SEGMENT, was_replicated=True), NO_GAPS)
    assert not missed_flips(a_log(range(10, 14)), place)


def test_every_flipped_bit_is_found_in_a_compacted_log():
    segment, gaps = replace(SEGMENT, end_offset=100, was_replicated=True), Gaps()
    for start, end in ((10, 15), (16, 16), (17, 41), (42, 90)):
        gaps.add(start, end)
    stored = encode_gaps(gaps, segment)
    assert not missed_flips(a_log([15, 16, 41, 90]), LogPlace.of_sealed(segment, decode_gaps(stored, segment)))
    assert decode_gaps(stored, replace(segment, size_bytes=SIZE)) is None


def test_with_one_member_only_a_lower_epoch_in_the_first_batch_goes_unnoticed():
    assert missed_flips(a_log(range(10, 14)), LogPlace.of_sealed(SEGMENT, None)) == {15}


@pytest.mark.parametrize("offsets", [(10, 11, 12, 13), (11, 12, 20, 21), (10, 11, 12, 29), (12, 15, 20, 25)])
@pytest.mark.parametrize("epochs", [(5, 5, 5, 5), (0, 0, 0, 0), (0, 5, 5, 5), (0, 0, 2, 5), (9, 9, 9, 9)])
def test_old_logs_may_have_gaps_and_other_epochs(offsets, epochs):
    assert intact(a_log(offsets, epochs), LogPlace.of_sealed(replace(SEGMENT, end_offset=30), None)) == [0, 1, 2, 3]


@pytest.mark.parametrize("epoch", [0, 2])
@pytest.mark.parametrize("header", [bytes(64), bytes(15) + b"\x40"], ids=["zeroed", "wrong epoch"])
def test_an_old_log_with_another_epoch_survives_the_loss_of_its_first_header(epoch, header):
    log = header + a_log(range(10, 14), [epoch] * 4)[len(header) :]
    assert intact(log, LogPlace.of_sealed(SEGMENT, None)) == [1, 2, 3]


@pytest.mark.parametrize("block_bytes", [SIZE, 2 * SIZE + 65, 9 * SIZE])
def test_skimming_never_passes_a_batch_that_a_scan_would_refuse(monkeypatch, block_bytes):
    monkeypatch.setattr(scanner, "SKIM_BLOCK_BYTES", block_bytes)
    monkeypatch.setattr(scanner, "SMALL_BATCH_BYTES", SIZE)

    def skimmed_batches(log, place):
        arguments, scanned, count = (lambda size, at: log[at : at + size], 0, 4 * SIZE, 10, place), [], 0
        with suppress(CorruptLog):
            scanned.extend((at + header.size_bytes, header.last_offset + 1) for at, header in scan_log(*arguments))
        for position, next_offset, _ in skim_log(*arguments):
            assert (position, next_offset) in scanned[count:]
            count = position // SIZE
        return count

    log, place = a_log(range(10, 14)), LogPlace.of_sealed(replace(SEGMENT, was_replicated=True), NO_GAPS)
    assert skimmed_batches(log, place) >= 3
    for at in range(len(log)):
        flipped = [log[:at] + bytes([log[at] ^ 1 << bit]) + log[at + 1 :] for bit in range(8)]
        for damaged in (*flipped, log[:at]):
            assert skimmed_batches(damaged, place) <= at // SIZE
    no_length_and_no_checksum = log[:8] + bytes(4) + log[12:17] + bytes(4) + log[21:]
    assert skimmed_batches(no_length_and_no_checksum, place) == 0
    assert skimmed_batches(log, place._replace(end_offset=11)) <= 1
    assert skimmed_batches(log, place._replace(leader_epoch=place.leader_epoch + 1)) == 0
    gaps = Gaps()
    gaps.add(11, 12)
    assert skimmed_batches(log, place._replace(gaps=gaps)) <= 1
