import random

import pytest

from walrusmq.client import Record, TopicPartition
from walrusmq.client.consumer.positions import Position
from walrusmq.client.consumer.window import ITEM_OVERHEAD_BYTES, Item, Window


@pytest.mark.parametrize("seed", range(20))
def test_a_window_agrees_with_a_plain_list_of_its_items(seed):
    chance = random.Random(seed)
    position = Position(TopicPartition("t", 0), b"", 0, 0)
    changes = []
    window = Window(position, changes.append)
    items, running, resting, failed, ready, highest = [], [], [], set(), [], -1

    for offset in range(300):
        step = chance.choices(["add", "begin", "end", "retry", "seek"], [8, 10, 10, 4, 1])[0]
        if step == "add":
            key = chance.choice([None, b"a", b"bb"])
            items.append(Item(Record("t", 0, offset, 0, key, key), key, position, position.epoch))
            position.begin(offset)
            window.add(items[-1])
        elif step == "begin" and ready:
            assert window.begin() is ready[0]
            running.append(ready[0])
            failed.discard(ready[0])
            highest = max(highest, ready[0].record.offset)
        elif step == "end" and running:
            item, is_handled = running.pop(chance.randrange(len(running))), chance.random() < 0.7
            window.end(item, is_handled=is_handled)
            if is_handled or item.is_stale:
                items.remove(item)
            else:
                resting.append(item)
                failed.add(item)
        elif step == "retry" and resting:
            window.make_ready(resting.pop())
        elif step == "seek":
            position.seek(offset)
            window.follow(position)
            items, resting, failed, highest = running.copy(), [], set(), -1

        heads = {item.lane: item for item in reversed(items)}.values()
        waiting = [item for item in items if item not in heads]
        ready = [item for item in items if item not in waiting + running + resting]
        gaps_end = min([highest, *(item.record.offset for item in failed)])

        assert (window.running, window.failed, window.waiting) == (set(running), failed, len(waiting))
        assert (window.is_empty, window.has_ready, position.attempts) == (not items, bool(ready), len(running))
        assert window.has_gap == any(item.record.offset < gaps_end for item in ready)
        assert window.waiting_bytes == sum(ITEM_OVERHEAD_BYTES + 2 * len(item.lane or b"") for item in waiting)
        assert window.waiting_bytes == sum(changes)
