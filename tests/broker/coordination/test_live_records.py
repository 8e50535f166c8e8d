"""The live records of a log, against a model that reads the whole log again after each record."""

import random

import pytest
from support.seeds import seeds

from walrusmq.broker.coordination.effects import NO_PRODUCER_ID
from walrusmq.broker.coordination.live_records import LiveRecords
from walrusmq.protocol.records.markers import Marker
from walrusmq.runtime.timing.time_slicer import run_to_end


def compacted(log):
    """Of the entries [offset, key, value, producer id], those that no later one replaces or deletes."""
    return [
        (offset, key, value, producer_id)
        for at, (offset, key, value, producer_id) in enumerate(log)
        if value is not None
        and not any(later[1] == key and (later[2] is None or later[3] == producer_id) for later in log[at + 1 :])
    ]


def ended(log, marker):
    if marker.is_commit:
        return [(*entry[:3], NO_PRODUCER_ID) if entry[3] == marker.producer_id else entry for entry in log]
    return [entry for entry in log if entry[3] != marker.producer_id]


def unpacked(parts):
    records = LiveRecords()
    run_to_end(records.add_packed(parts))
    return records


@pytest.mark.parametrize("seed", seeds(40, 1000))
def test_they_are_the_latest_records_whatever_is_committed_aborted_deleted_or_packed(seed):
    chance, records, log = random.Random(seed), LiveRecords(), []

    for offset in range(30):
        key = chance.choice([b"", b"a", b"long key"])
        match chance.choice(["put", "put", "put", "delete", "end", "end", "pack"] if offset > 1 else ["put"]):
            case "put":
                producer_id = chance.choice([NO_PRODUCER_ID, 0, 1])
                log.append((offset, key, chance.randbytes(chance.randrange(3)), producer_id))
                records.add(*log[-1])
            case "delete":
                log.append((offset, key, None, NO_PRODUCER_ID))
                records.add(*log[-1])
            case "end":
                marker = Marker(chance.randrange(2), 0, 0, is_commit=chance.random() < 0.6)
                log = ended(log, marker)
                run_to_end(records.end_transaction(marker))
            case "pack":
                size = chance.choice([1, 24, 25, 60, 1000])
                *whole, last = parts = run_to_end(records.pack_parts(size))
                assert {len(part) for part in whole} <= {size}
                assert len(last) <= size
                assert last or not whole
                records = unpacked(parts)

        assert list(records) == compacted(log)

    for producer_id in range(2):
        run_to_end(records.end_transaction(Marker(producer_id, 0, 0, is_commit=False)))
    assert not records._producers, "an ended transaction takes no memory"


def test_parts_that_end_within_a_record_are_not_taken_for_a_snapshot():
    records = LiveRecords()
    records.add(0, b"key", b"value", NO_PRODUCER_ID)

    with pytest.raises(AssertionError):
        unpacked(run_to_end(records.pack_parts(30))[:-1])
