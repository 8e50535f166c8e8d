"""One bad record stops stock consumers, and the commands in ``troubleshooting.md`` get them past it."""

import re
import subprocess
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from itertools import takewhile
from pathlib import Path

import pytest
from interop.compat.piped_consumers import PATIENCE_S, PipedConsumers
from interop.compat.programs import ENVIRONMENT
from support.processes.broker_process import installed_command
from support.waiting import eventually

from walrusmq.blocking import Admin, Consumer, Producer

#: The first run of a toolchain's clients fetches and compiles them.
pytestmark = [pytest.mark.slow, pytest.mark.posix("process groups"), pytest.mark.timeout(800)]

GUIDE = Path(__file__).parents[2] / "docs/guides/troubleshooting.md"
CLIENTS = ("confluent-kafka", "kafka-python", "kafkajs", "franz-go")
#: The guide's bad record is at offset 42 of partition 1.
VALUES = [*(f"good-{offset}" for offset in range(42)), "bad", "later"]


def commands_of_guide(name: str, bootstrap: str) -> list[list[str]]:
    section = GUIDE.read_text().partition("## How do I get past one bad record?")[2].partition("\n## ")[0]
    lines = re.findall(r"^ *walrusmq (.*)$", re.sub("billing|orders", name, section), re.MULTILINE)
    return [[*installed_command(), *line.split(), "-b", bootstrap] for line in lines]


def get_past(bootstrap: str, admin: Admin, producer: Producer, consumers: PipedConsumers) -> None:
    name = consumers.name
    show, skip, redrive = commands_of_guide(name, bootstrap)
    admin.create_topic(name, partitions=2)
    for value in VALUES[:40]:
        producer.enqueue(name, value, partition=1)
    consumers.start()
    consumers.until(lambda: len(consumers.handled()) == 40 and admin.group_offsets(name).get((name, 1)) == 40)

    for value in VALUES[40:]:
        producer.enqueue(name, value, partition=1)
    consumers.until(lambda: "a bad record" in consumers.errors())
    producer.send(name, "elsewhere", partition=0)
    assert re.search(r" 1 +42 +null +bad\n", subprocess.check_output(show, env=ENVIRONMENT, text=True))

    output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen([*skip, "--yes", "--wait", str(PATIENCE_S)], env=ENVIRONMENT, **output) as skipping:
        said = "".join(takewhile(lambda line: "Waiting" not in line, skipping.stdout))

        # A consumer that has printed its error may still be exiting.
        eventually(lambda: skipping.poll() is not None or not consumers.running, PATIENCE_S)
        if not consumers.running:
            consumers.start()
        assert "moves again" in skipping.stdout.read(), said

    consumers.until(lambda: set(consumers.handled()) == {*VALUES, "elsewhere"} - {"bad"})
    with Consumer(bootstrap, f"dlq.{name}") as letters:
        assert [letter.value for letter in letters.read(until="end")] == [b"bad"]

    if "good record" in said:
        subprocess.run(redrive, env=ENVIRONMENT, check=True)
        consumers.until(lambda: consumers.handled()[-1] == "good-41")


def read_redriven(bootstrap: str, producer: Producer, consumers: PipedConsumers) -> None:
    """kafkajs can't decompress our usual codec."""
    name = consumers.name
    producer.send(f"spare.{name}", "long" * 1000)
    words = ["redrive", f"spare.{name}", "--to", name, "-b", bootstrap]
    subprocess.run([*installed_command(), *words], env=ENVIRONMENT, check=True)
    consumers.until(lambda: "long" * 1000 in consumers.handled())


@pytest.fixture(scope="module")
def trials(broker, workshop, tmp_path_factory) -> Iterator[dict[str, Future]]:
    """All clients run at once, because they mostly wait for their next commit."""

    def trial(client: str) -> None:
        with closing(PipedConsumers(workshop, client, broker.bootstrap, folder)) as consumers:
            get_past(broker.bootstrap, admin, producer, consumers)
            if client == "kafkajs":
                read_redriven(broker.bootstrap, producer, consumers)

    folder = tmp_path_factory.mktemp("consumers")
    with (
        Admin(broker.bootstrap) as admin,
        Producer(broker.bootstrap, compression_type=None) as producer,
        ThreadPoolExecutor() as pool,
    ):
        yield {client: pool.submit(trial, client) for client in CLIENTS}


@pytest.mark.parametrize("client", CLIENTS)
def test_the_guide_gets_a_consumer_past_a_bad_record_and_loses_no_good_one(trials, client) -> None:
    trials[client].result()
