"""Each way to read, with each way to stop, each kind of trouble, and both forms of the consumer.

CI runs enough cases for every two features to meet. ``-m soak`` runs them all, and ``-m repetition`` more seeds.
"""

import random
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import combinations, product

import pytest
from support.clients.crossed_services import CONCURRENCY, LOOPS, Case, Service, number_of
from support.seeds import seeds, soak_only
from support.waiting import eventually

from walrusmq import blocking
from walrusmq.client import TopicPartition

pytestmark = pytest.mark.slow

READS = (*LOOPS, "getone", "getmany", "process")
STOPS = ("break", "own_stop", "crash", "stop", "cancel", "close")
"""The service does the first three itself. The others come from outside."""
TROUBLES = ("none", "unreadable", "rebalance", "pause", "cut", "poison", "outage", "lasting_outage")

PARTITIONS = 8
RECORDS = 320
EARLY_RECORDS = 80
"""The others are sent during the trouble."""
VALUE_BYTES = 4000
READ_AHEAD_BYTES = 16 * VALUE_BYTES
STOP_S = 10
"""Docker kills a service after this time."""


def is_possible(case):
    if case.read == "process":
        is_possible = case.stop != "break" and (case.trouble != "lasting_outage" or case.stop in STOPS[3:])
    else:
        is_stoppable = case.read in ("records", "batches", "timed_batches")
        is_possible = case.trouble in TROUBLES[:5] and (is_stoppable or case.stop not in ("own_stop", "stop"))
    return is_possible and (case.stop, case.form) != ("cancel", "blocking")


def all_cases():
    """First those in which two features meet for the first time."""
    cases = list(filter(is_possible, map(Case._make, product(READS, STOPS, TROUBLES, ("asyncio", "blocking")))))
    random.Random(0).shuffle(cases)

    chosen = [Case("timed_batches", "break", "none", "asyncio")]
    met = set(combinations(chosen[0], 2))
    for new_pairs in range(6, 0, -1):
        for case in cases:
            if len(set(combinations(case, 2)) - met) >= new_pairs:
                chosen.append(case)
                met.update(combinations(case, 2))

    return [*chosen, *soak_only(*(case for case in cases if case not in chosen))]


def send(producer, topic, numbers):
    for number in numbers:
        producer.enqueue(topic, str(number).ljust(VALUE_BYTES), key=str(number), partition=number % PARTITIONS)
    producer.flush()


def make_trouble(service, bootstrap, topic, send_rest):
    match service.case.trouble:
        case "rebalance":
            with blocking.Consumer(bootstrap, topic, group=topic, heartbeat_interval_ms=20) as other:
                eventually(other.assignment)
                send_rest()
        case "pause":
            service.call("pause")
            service.call("resume")
            send_rest()
        case "cut":
            service.cut_connections()
            send_rest()
        case "outage" | "lasting_outage":
            service.is_down = True
            send_rest()
            eventually(lambda: service.refusals > len(service.refused) + PARTITIONS or service.stopped_at)
            service.is_down = service.case.trouble == "lasting_outage"
        case _:
            send_rest()


def stop_from_outside(service, last_rows):
    eventually(lambda: len(service.rows) >= last_rows or service.is_down)
    service.stopped_at = time.monotonic()

    if service.case.stop == "cancel":
        service.cancel()
    else:
        service.call("stop_processing" if service.case.stop == "stop" else "close")


@pytest.mark.parametrize("bootstrap", ["walrusmq"], indirect=True)
@pytest.mark.parametrize("seed", seeds(1, 4))
@pytest.mark.parametrize("case", all_cases(), ids=str)
def test_a_service_loses_nothing_repeats_little_and_stops_in_time(bootstrap, topic, monkeypatch, caplog, case, seed):
    monkeypatch.setattr("walrusmq.client.consumer.dispatcher.MAX_WAITING_BYTES", READ_AHEAD_BYTES)
    chance = random.Random(f"{case} {seed}")
    bad = {chance.randrange(RECORDS)} if case.trouble in ("unreadable", "poison") else set()
    is_drained = chance.random() < 0.5 or (case.read, case.stop) == ("timed_batches", "break")
    last_rows = RECORDS - len(bad) if is_drained else chance.randrange(EARLY_RECORDS + 1, RECORDS - 1)
    first_rows = chance.randrange(1, EARLY_RECORDS)
    service = Service(case, bootstrap, topic, last_rows, bad)

    with blocking.Admin(bootstrap) as admin, blocking.Producer(bootstrap) as producer, ThreadPoolExecutor() as threads:
        admin.create_topic(topic, partitions=PARTITIONS)
        admin.create_topic(f"dead-{topic}")
        send(producer, topic, range(EARLY_RECORDS))

        running = threads.submit(service.run)
        try:
            eventually(lambda: len(service.rows) >= first_rows or running.done())
            make_trouble(service, bootstrap, topic, lambda: send(producer, topic, range(EARLY_RECORDS, RECORDS)))
            if case.stop in STOPS[3:]:
                stop_from_outside(service, last_rows)
            eventually(lambda: service.stopped_at or running.done())
            running.result(STOP_S)
        finally:
            if not running.done():
                service.call("close")

        offsets = admin.group_offsets(topic)

    with blocking.Consumer(bootstrap, f"dead-{topic}") as consumer:
        letters = list(consumer.read(until="end"))

    check_dead_letters(letters, bad, caplog)
    check_commits(service, [offsets.get(TopicPartition(topic, each), 0) for each in range(PARTITIONS)], bad)

    assert max(service.rows.values()) == 1
    if case.stop in STOPS[:3]:
        assert service.late_rows <= (PARTITIONS * CONCURRENCY if case.read == "process" else 0)

    held_records = 2 * READ_AHEAD_BYTES / VALUE_BYTES + PARTITIONS + CONCURRENCY
    assert len(service.refused) <= held_records


def check_dead_letters(letters, bad, caplog):
    assert set(map(number_of, letters)) <= bad

    for letter in letters:
        assert b"KeyError" in letter.header("dead-letter-error")
    if "was sent to" in caplog.text:
        assert "Traceback" in caplog.text


def check_commits(service, offsets, bad):
    """A commit covers no unfinished record. Unless the service was cut short, it covers all before the first."""
    case = service.case
    is_cut_short = case.stop == "close" or (case.read == "process" and case.stop in ("crash", "cancel"))

    for partition, offset in enumerate(offsets):
        numbers = range(partition, RECORDS, PARTITIONS)
        assert set(numbers[:offset]) <= service.rows.keys() | bad, "lost"

        repeated = service.rows.keys() & numbers[offset:]
        if repeated and case.read == "process" and (service.refused or bad):
            assert is_cut_short or numbers[offset] not in service.rows, "repeated"
        elif not is_cut_short:
            assert not repeated
