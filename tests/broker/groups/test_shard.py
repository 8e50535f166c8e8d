"""Seeded schedules of a group shard's offsets, with transactions, removals and refused writes."""

import random
from collections import deque

import pytest
from support.seeds import seeds

from walrusmq.broker.coordination.effects import NO_PRODUCER_ID, OldConnection, Reply, Work, Write
from walrusmq.broker.coordination.live_records import LiveRecords
from walrusmq.broker.groups import pending_offsets
from walrusmq.broker.groups.assigned.consumer_rules import ConsumerRules
from walrusmq.broker.groups.members import GroupLimits
from walrusmq.broker.groups.offsets import GROUP_RECORDS, CommittedOffset, offset_record
from walrusmq.broker.groups.shard import MAX_CONNECTIONS_KEPT, GroupShard, Removal
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.settings import Settings
from walrusmq.protocol.errors import NotCoordinator
from walrusmq.protocol.records.batch import Record
from walrusmq.protocol.records.markers import Marker
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.leader.transaction_admission import Origin, Ticket

GROUPS = ("g", "h")
KEYS = [("t", 0), ("t", 1)]
PRODUCERS = (1, 2, 3)


def new_shard(limits: GroupLimits, now_ms: int = 0) -> GroupShard:
    image = ClusterImage()
    image.topics_by_name["t"] = type("Topic", (), {"id": b"", "name": "t", "is_hidden": False, "partitions": KEYS})
    return GroupShard(0, ConsumerRules(image, Settings(), lambda *_: True), limits, lambda: None, now_ms)


def seen(shard: GroupShard) -> tuple[dict, set]:
    """The offsets that count, and the keys that have pending ones."""
    offsets = {
        (g, index): each.offset for g in GROUPS for index, each in shard.get_committed_offsets(g).get("t", {}).items()
    }
    return offsets, {(g, index) for g in GROUPS for _, index in shard.pending.of(g)}


def expected(log: list) -> tuple[dict, set]:
    """Worked out backwards: the last record of a key counts, unless its transaction is open or was aborted."""
    offsets, pending, removed, outcomes = {}, set(), set(), {NO_PRODUCER_ID: True}
    for entry in reversed(log):
        if isinstance(entry, Marker):
            outcomes[entry.producer_id] = entry.is_commit
            continue
        (key, value), producer_id = entry
        place = key.group, key.partition
        if value is None:
            removed.add(place)
        elif place not in removed and producer_id not in outcomes:
            pending.add(place)
        elif place not in removed and outcomes[producer_id]:
            offsets.setdefault(place, value.offset)
    return offsets, pending


def run_schedule(seed: int) -> None:
    chance, limits = random.Random(seed), GroupLimits()
    shard, log, writes, unanswered = new_shard(limits), [], deque(), set()
    for step in range(200):
        group, key, producer_id = chance.choice(GROUPS), chance.choice(KEYS), chance.choice(PRODUCERS)
        origin = Origin("x", False, Ticket(producer_id, 0, 0, 0))
        unanswered.add(step)
        match chance.randrange(8):
            case 0 | 1 | 2 | 3 as kind:
                shard.commit(group, {key: CommittedOffset(step, owner="/a")}, origin if kind else None, step)
            case 4 | 5 | 6 as kind:
                shard.end_transaction(Marker(producer_id, 0, 0, kind != 4), step)
            case 7:
                shard.remove([Removal(group, key)], step)
        while shard.effects or (writes and chance.random() < 0.6):
            if not shard.effects:
                settle(writes.popleft(), log, is_refused=chance.random() < 0.1)
            elif isinstance(effect := shard.effects.popleft(), Write):
                writes.append(effect)
            elif isinstance(effect, Work):
                run_to_end(effect.steps)
            elif isinstance(effect, Reply):
                unanswered.remove(effect.to)
        assert len(unanswered) == len(writes), "a change is answered when its write settles"
        assert seen(shard) == expected(log), "the offsets are wrong"
        if not writes and chance.random() < 0.2:
            run_to_end(shard.unload())
            shard = loaded_from(log, limits, chance)
            assert seen(shard) == expected(log), "the offsets are wrong after a load"
    run_to_end(shard.unload())
    assert limits.memory.used == 0


def loaded_from(log: list, limits: GroupLimits, chance: random.Random) -> GroupShard:
    """A new shard that gets the log by way of snapshots at random places."""
    shard, live = new_shard(limits), LiveRecords()
    for offset, entry in enumerate(log):
        if isinstance(entry, Marker):
            run_to_end(live.end_transaction(entry))
        else:
            record = GROUP_RECORDS.encode(entry[0], 0, offset)
            live.add(offset, record.key, record.value, entry[1])
        if chance.random() < 0.05:
            parts, live = run_to_end(live.pack_parts(chance.choice([1, 50, 5000]))), LiveRecords()
            run_to_end(live.add_packed(parts))
    for offset, key, value, producer_id in live:
        shard.replay(GROUP_RECORDS.decode(Record(offset, 0, key, value)), offset, producer_id)
    run_to_end(shard.loaded(0))
    return shard


def settle(write: Write, log: list, *, is_refused: bool) -> None:
    if is_refused:
        write.written(NotCoordinator("the disk is full"), 0)
        return
    producer_id = NO_PRODUCER_ID if write.origin is None else write.origin.ticket.producer_id
    log += [write.records] if isinstance(write.records, Marker) else [(each, producer_id) for each in write.records]
    write.written(len(log) - 1, 0)


@pytest.mark.parametrize("seed", seeds(5, 500))
def test_of_two_commits_the_later_record_wins_before_and_after_a_load(seed: int) -> None:
    run_schedule(seed)


@pytest.mark.parametrize("forgotten", ["overtake", "remove"])
def test_the_schedules_find_a_planted_mistake(forgotten: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pending_offsets.PendingOffsets, forgotten, lambda *_: None)
    with pytest.raises(AssertionError, match="the offsets are wrong"):
        run_schedule(0)


def test_a_commit_on_an_older_connection_is_refused_and_few_connections_are_remembered() -> None:
    shard = new_shard(GroupLimits(), now_ms=100)
    run_to_end(shard.loaded(105))
    with pytest.raises(OldConnection):
        shard.check_connection(1, 99)
    for connected_ms in (100, 200, 200):
        shard.check_connection(1, connected_ms)
    with pytest.raises(OldConnection):
        shard.check_connection(1, 100)
    for producer_id in range(2, 2 * MAX_CONNECTIONS_KEPT):
        shard.check_connection(producer_id, 100)
    assert len(shard._newest_connections_ms) == MAX_CONNECTIONS_KEPT


def test_an_offset_that_was_stored_without_a_partition_count_gets_the_present_one() -> None:
    stored = [CommittedOffset(5), CommittedOffset(5, first_partition_count=1)]
    log = [(offset_record("g", key, committed), NO_PRODUCER_ID) for key, committed in zip(KEYS, stored, strict=True)]
    shard = loaded_from(log, GroupLimits(), random.Random(0))
    assert [each.first_partition_count for each in shard.offsets.of("g")["t"].values()] == [len(KEYS), 1]
