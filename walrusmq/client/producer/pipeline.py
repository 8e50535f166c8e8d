"""Lets several batches of a partition be in flight, and keeps them in order if one fails. No I/O and no clock.

The oldest batch in flight is the *head*, and the others *trail* it. The broker refuses a batch whose sequence number
leaves a gap. But it takes any number from a producer that it doesn't know, so batches trail only after a recent
success, and only on the head's connection. If the broker has forgotten the producer all the same, a trailing batch can
overtake a refused one. That one then fails, instead of being stored out of order.

If the head isn't stored, all answers are awaited. The trailing batches then go back into the queue with their bytes
unchanged, and the head is dealt with as if it had been alone. They are sent again one at a time, so each is a head when
its fate is decided. The broker recognizes those that it has stored.
"""

from walrusmq.client.producer.batch import ANONYMOUS, CLOSED, Answer, Batch, PartitionQueue

MAX_BATCHES_IN_FLIGHT = 5
"""A broker remembers this many batches of a producer in each partition."""
MAX_IDLE_S = 60.0
"""After a longer pause, one batch goes alone, since the broker may have forgotten the producer."""
MIN_GAP_S = 0.005
"""A batch that isn't full trails no sooner than this. So a near broker gets batches as large as with one in flight."""


def find_trailing_time(queue: PartitionQueue, linger_s: float) -> float | None:
    """When a queue's next batch may trail. None if it must wait for an answer."""
    if not queue.batches or not 0 < len(queue.in_flight) < MAX_BATCHES_IN_FLIGHT:
        return None

    batch = queue.batches[0]
    if queue.round_trip_s is None or queue.identity in (None, ANONYMOUS):
        return None
    head = queue.in_flight[0]
    if batch.attempts or head.attempts or batch.may_be_overtaken or head.sent_at > queue.stored_at + MAX_IDLE_S:
        return None
    if batch.limit_bytes == CLOSED:
        return queue.in_flight[-1].sent_at

    # Batches that left in a burst would use up the limit, and the next records would wait for most of a round trip.
    return queue.in_flight[-1].sent_at + max(queue.round_trip_s / MAX_BATCHES_IN_FLIGHT, MIN_GAP_S, linger_s)


def has_lost_its_place(batch: Batch) -> bool:
    """Whether a batch needs the sequence numbers of a new identity, with which it might land behind a later batch."""
    return batch.may_be_overtaken and batch.packed is None and batch.identity is not batch.queue.identity


def conclude(batch: Batch, answer: Answer, now: float) -> None:
    """Note the answer for a batch in flight, and settle what can be settled."""
    queue = batch.queue
    flight = queue.in_flight
    batch.answer = answer

    while flight and (first := flight[0].answer) is not None and first.error is None:
        queue.round_trip_s = now - flight[0].sent_at
        queue.stored_at = now
        flight[0].answer = None
        first.settle()

    if any(other.answer is not None for other in flight):
        queue.round_trip_s = None
        if all(other.answer is not None for other in flight):
            _go_back(queue)


def _go_back(queue: PartitionQueue) -> None:
    head = queue.in_flight[0]
    may_have_later = False
    while (batch := queue.in_flight[-1]) is not head:
        answer = _pop_answer(batch)
        batch.may_be_stored |= answer.error is None or answer.is_doubtful
        batch.may_be_overtaken |= may_have_later
        may_have_later |= batch.may_be_stored

        batch.problem = answer.error
        batch.may_create = batch.may_create and batch.found_no_topic
        batch.attempts += 1
        queue.batches.appendleft(queue.in_flight.pop())

    head.may_be_overtaken |= may_have_later
    _pop_answer(head).settle()


def _pop_answer(batch: Batch) -> Answer:
    answer = batch.answer
    assert answer is not None
    batch.answer = None
    return answer
