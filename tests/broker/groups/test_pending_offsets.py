"""The offsets of open transactions, against a model that keeps every record in log order."""

import random

import pytest
from support.seeds import seeds

from walrusmq.broker.groups.members import GroupsMemory
from walrusmq.broker.groups.offsets import CommittedOffset
from walrusmq.broker.groups.pending_offsets import PendingOffsets, bytes_of_pending

KEYS = ("t", 0), ("t", 1)


@pytest.mark.parametrize("seed", seeds(10, 500))
def test_an_offset_takes_effect_at_its_commit_unless_a_later_record_has(seed):
    chance, memory = random.Random(seed), GroupsMemory()
    pending, waiting, set_at = PendingOffsets(memory), {}, {}

    for position in range(100):
        producer_id, group_id, key = chance.randrange(3), chance.choice("gh"), chance.choice(KEYS)
        match action := chance.choice(["add"] * 5 + ["overtake", "remove", "commit", "abort"]):
            case "add":
                offset = waiting[producer_id, group_id, key] = CommittedOffset(position, owner=chance.choice("ab"))
                pending.add(producer_id, group_id, key, offset)
            case "overtake":
                set_at[group_id, key] = position
                pending.overtake(group_id, key)
            case "remove":
                waiting = {place: offset for place, offset in waiting.items() if place[1:] != (group_id, key)}
                pending.remove(group_id, key)
            case _:
                own = {place[1:]: waiting.pop(place) for place in list(waiting) if place[0] == producer_id}
                won = {at: it for at, it in own.items() if action == "commit" and it.offset > set_at.get(at, -1)}
                set_at |= {at: offset.offset for at, offset in won.items()}
                ended = pending.end(producer_id, is_commit=action == "commit")
                assert sorted(ended) == sorted((*at, won.get(at)) for at in own)

        of_group = {place: offset for place, offset in waiting.items() if place[1] == group_id}
        assert sorted(pending.offsets_of(group_id)) == sorted(of_group.values())
        assert (group_id in pending, set(pending.of(group_id))) == (bool(of_group), {key for _, _, key in of_group})
        assert set(pending.producer_ids) == {place[0] for place in waiting}
        assert memory.held_by("a") == sum(bytes_of_pending(each) for each in waiting.values() if each.owner == "a")


def test_offsets_that_are_removed_while_their_transaction_ends_are_passed_over():
    pending = PendingOffsets(GroupsMemory())
    for group_id in "ghi":
        pending.add(1, group_id, KEYS[0], CommittedOffset(5))
    order = [group_id for group_id, _ in pending._by_producer[1]]

    ending = pending.end(1, is_commit=True)
    next(ending)
    pending.remove(order[1], KEYS[0])
    assert [group_id for group_id, _, _ in ending] == order[2:]
