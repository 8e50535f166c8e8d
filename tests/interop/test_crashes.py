"""SIGKILL at random moments: every acknowledged record survives once, in order, at its offset."""

import itertools
import random
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from support.clients.confluent import consume, end_offset
from support.clients.steady_producer import SteadyProducer
from support.clients.topics import make_topic
from support.nodes.stored_segments import check_chain
from support.processes.broker_process import BrokerProcess, StartBroker

#: The maximum random delay before each kill.
MAX_DELAY_S = 0.05

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


class NumberingProducer(SteadyProducer):
    """Numbers its records and notes where each was acknowledged."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        super().__init__(bootstrap, topic)
        self.offsets: dict[int, int] = {}

    def send_next(self) -> None:
        number = self.sent
        self.send(b"%d" % number, lambda offset: self.offsets.update({number: offset}))


def crash_again_and_again(
    broker: BrokerProcess, topic: str, rounds: int, chance: random.Random, damage: Callable[[], None]
) -> NumberingProducer:
    """Kill and start the broker ``rounds`` times under a producer, doing ``damage`` while it is down."""
    producer = NumberingProducer(broker.bootstrap, topic)
    for _ in range(rounds):
        enough = len(producer.offsets) + chance.randint(1, 300)
        producer.send_until(lambda enough=enough: len(producer.offsets) >= enough)  # type: ignore[misc]
        moment = time.monotonic() + chance.uniform(0, MAX_DELAY_S)
        producer.send_until(lambda moment=moment: time.monotonic() >= moment)  # type: ignore[misc]
        broker.kill()
        damage()
        broker.start()
    producer.finish()
    print(f"{rounds} crashes, {producer.sent} records")
    return producer


def check_all_there(broker: BrokerProcess, topic: str, producer: NumberingProducer) -> None:
    """Check that every record was acknowledged, and is stored once, in order, at its acknowledged offset."""
    assert producer.offsets == {number: number for number in range(producer.sent)}
    assert end_offset(broker.bootstrap, topic) == producer.sent
    received = consume(broker.bootstrap, topic, producer.sent, check_crcs=True)
    assert [(each.offset, each.record.value) for each in received] == [
        (number, b"%d" % number) for number in range(producer.sent)
    ]


@pytest.mark.parametrize("kills", [6, pytest.param(100, marks=pytest.mark.repetition)])
def test_kills_neither_lose_nor_duplicate_idempotent_records(
    start_broker: StartBroker, chance: random.Random, kills: int
) -> None:
    """Every other kill also damages the index files."""
    broker = start_broker()
    topic = make_topic(broker)
    damages = itertools.cycle([lambda: None, lambda: cut_indexes(broker.data, chance)])
    producer = crash_again_and_again(broker, topic, kills, chance, damage=lambda: next(damages)())
    check_all_there(broker, topic, producer)
    assert broker.stop() == 0
    check_chain(broker.data, topic, producer.sent)


def cut_indexes(data: Path, chance: random.Random) -> None:
    """Truncate some index files, delete some, and add empty ones for segments that never existed."""
    for index in sorted((data / "topics").glob("*/*")):
        if index.suffix not in (".index", ".times"):
            continue
        what = chance.randrange(6)
        if what == 0:
            index.unlink()
        elif what == 1:
            index.write_bytes(index.read_bytes()[: chance.randint(0, index.stat().st_size)])
    for folder in (data / "topics").glob("*-*/"):
        (folder / f"{chance.randint(10**6, 10**7):010}.index").touch()


def test_repeated_restarts_keep_the_same_records(start_broker: StartBroker) -> None:
    broker = start_broker()
    topic = make_topic(broker)
    producer = NumberingProducer(broker.bootstrap, topic)
    producer.send_until(lambda: len(producer.offsets) >= 1000)
    producer.finish()
    for number in range(4):
        if number % 2:
            broker.kill()
        else:
            assert broker.stop() == 0
        broker.start()
        check_all_there(broker, topic, producer)
    assert broker.stop() == 0
    check_chain(broker.data, topic, producer.sent)
