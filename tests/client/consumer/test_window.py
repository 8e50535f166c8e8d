import random

import pytest

from walrusmq.client import Record, TopicPartition
from walrusmq.client.consumer.positions import Position
from walrusmq.client.consumer.window import JOB_OVERHEAD_BYTES, Job, Window


@pytest.mark.parametrize("seed", range(20))
def test_a_window_agrees_with_a_plain_list_of_its_jobs(seed):
    chance = random.Random(seed)
    position = Position(TopicPartition("t", 0), b"", 0, 0)
    changes = []
    window = Window(position, changes.append)
    jobs, running, resting, failed, ready, highest = [], [], [], set(), [], -1

    for offset in range(300):
        step = chance.choices(["add", "begin", "end", "retry", "seek"], [8, 10, 10, 4, 1])[0]
        if step == "add":
            key = chance.choice([None, b"a", b"bb"])
            jobs.append(Job(Record("t", 0, offset, 0, key, key), key, position, position.epoch))
            position.begin(offset)
            window.add(jobs[-1])
        elif step == "begin" and ready:
            assert window.begin() is ready[0]
            running.append(ready[0])
            failed.discard(ready[0])
            highest = max(highest, ready[0].record.offset)
        elif step == "end" and running:
            job, is_handled = running.pop(chance.randrange(len(running))), chance.random() < 0.7
            window.end(job, is_handled=is_handled)
            if is_handled or job.is_stale:
                jobs.remove(job)
            else:
                resting.append(job)
                failed.add(job)
        elif step == "retry" and resting:
            window.make_ready(resting.pop())
        elif step == "seek":
            position.seek(offset)
            window.follow(position)
            jobs, resting, failed, highest = running.copy(), [], set(), -1

        heads = {job.lane: job for job in reversed(jobs)}.values()
        waiting = [job for job in jobs if job not in heads]
        ready = [job for job in jobs if job not in waiting + running + resting]
        gaps_end = min([highest, *(job.record.offset for job in failed)])

        assert (window.running, window.failed, window.waiting) == (set(running), failed, len(waiting))
        assert (window.is_empty, window.has_ready, position.attempts) == (not jobs, bool(ready), len(running))
        assert window.has_gap == any(job.record.offset < gaps_end for job in ready)
        assert window.waiting_bytes == sum(JOB_OVERHEAD_BYTES + 2 * len(job.lane or b"") for job in waiting)
        assert window.waiting_bytes == sum(changes)
