"""The cluster image survives restarts of its metadata log."""

import asyncio
import random
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest
from support.metadata.image_check import check_image
from support.metadata.image_commands import create, register, roll, topic_id
from support.metadata.image_log import started
from support.seeds import soak_only

from walrusmq.broker.metadata.command_encoding import decode_command, encode_command
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.consensus.metadata_log import SNAPSHOT_EVERY_ENTRIES
from walrusmq.protocol.errors import KafkaError

pytestmark = pytest.mark.slow

MAX_THOUSAND_TOPICS_S = 1.0


@pytest.mark.timeout(60)
async def test_the_same_folder_survives_twenty_restarts(tmp_path: Path) -> None:
    """Each start appends to the log that the previous ones wrote."""

    metadata = await started(tmp_path / "metadata")
    await metadata.propose_all([register(), create(1), create(2)])
    await metadata.log.stop()
    for start in range(20):
        again = await started(tmp_path / "metadata")
        assert sorted(again.image.topics_by_name) == ["topic-1", "topic-2"]
        assert again.log.applied_index == 3 + start
        await again.propose_all([register()])
        await again.log.stop()


@pytest.mark.parametrize("count", [7000, *soak_only(1000, 4000)])
@pytest.mark.timeout(60)
async def test_thousands_of_topics_survive_a_restart(tmp_path: Path, count: int) -> None:
    """The largest count is enough to trigger a snapshot, which must reach the disk."""

    metadata = await started(tmp_path / "metadata")
    await metadata.propose_all([register()])
    for first in range(0, count, 1000):
        await metadata.propose_all([create(number) for number in range(first, first + 1000)])
    await metadata.log.stop()
    assert any((tmp_path / "metadata").glob("*.snapshot")) == (count > SNAPSHOT_EVERY_ENTRIES)
    again = await started(tmp_path / "metadata")
    assert again.image.snapshot() == metadata.image.snapshot()
    assert len(again.image.topics) == count
    await again.log.stop()


@pytest.mark.timeout(60)
async def test_5500_rollovers_survive_a_restart(tmp_path: Path) -> None:
    """The metadata folder must also stay small."""

    metadata = await started(tmp_path / "metadata")
    await metadata.propose_all([register(), create(1)])
    planned = ClusterImage.restore(metadata.image.snapshot())
    commands = []
    for _ in range(5500):
        commands.append(roll(planned, entries=1))
        planned.apply(planned.applied_index + 1, commands[-1])
    for first in range(0, 5500, 500):
        await metadata.propose_all(commands[first : first + 500])
    await metadata.log.stop()
    again = await started(tmp_path / "metadata")
    check_image(again.image)
    assert again.image.snapshot() == metadata.image.snapshot() == planned.snapshot()
    assert again.image.topics[topic_id(1)].partitions[0].open.id == 5501
    await again.log.stop()
    size = sum(file.stat().st_size for file in (tmp_path / "metadata").iterdir())
    assert size < 4_000_000


@pytest.mark.timeout(60)
async def test_rollovers_proposed_at_once_by_many_writers_seal_each_segment_once(tmp_path: Path) -> None:
    """Every writer that passes the limit may propose the rollover, but only one proposal may apply."""

    metadata = await started(tmp_path / "metadata")
    await metadata.propose_all([register(), create(1)])
    for segment_id in range(1, 31):
        payload = encode_command(roll(metadata.image, entries=100))
        answers = await asyncio.gather(*(metadata.log.propose(payload) for _ in range(32)), return_exceptions=True)
        assert sum(not isinstance(answer, KafkaError) for answer in answers) == 1
        assert metadata.image.topics[topic_id(1)].partitions[0].open.id == segment_id + 1
    await metadata.log.stop()
    again = await started(tmp_path / "metadata")
    sealed = again.image.topics[topic_id(1)].partitions[0].sealed
    assert [segment.end_offset - segment.first_offset for segment in sealed] == [100] * 30
    await again.log.stop()


@pytest.mark.timeout(60)
async def test_a_thousand_topics_proposed_at_once_take_less_than_a_second_of_cpu_time(tmp_path: Path) -> None:
    metadata = await started(tmp_path / "metadata")
    await metadata.propose_all([register()])
    before = time.process_time()
    await metadata.propose_all([create(number) for number in range(1000)])
    assert time.process_time() - before < MAX_THOUSAND_TOPICS_S
    await metadata.log.stop()


@pytest.mark.timeout(60)
async def test_the_recorded_history_gives_the_same_image_on_every_replay(tmp_path: Path) -> None:
    metadata = await started(tmp_path / "metadata")
    history: list[Any] = []
    metadata.image.subscribe(lambda change: history.append((change.index, change.command)))
    await metadata.propose_all([register(), create(1, 3), create(2)])
    for partition in (0, 1, 2, 0):
        await metadata.propose_all([roll(metadata.image, partition=partition)])
    await metadata.log.stop()
    by_hand = ClusterImage()
    for index, command in history:
        by_hand.apply(index, decode_command(encode_command(command)))
    again = await started(tmp_path / "metadata")
    assert by_hand.snapshot() == again.image.snapshot() == metadata.image.snapshot()
    await again.log.stop()


WRITER = """
import asyncio, sys
from pathlib import Path
sys.path.insert(0, sys.argv[2])
from support.metadata.image_commands import create, register
from support.metadata.image_log import started

async def write():
    metadata = await started(Path(sys.argv[1]))
    await metadata.propose_all([register()])
    print("ready", flush=True)
    number = len(metadata.image.topics)
    while True:
        await metadata.propose_all([create(number + place) for place in range(3)])
        number += 3
        print(number, flush=True)

asyncio.run(write())
"""


def test_a_sigkill_at_any_moment_loses_no_acknowledged_command(tmp_path: Path) -> None:
    tests = Path(__file__).parents[2]
    script = tmp_path / "writer.py"
    script.write_text(WRITER)
    chance = random.Random(1)
    answered = 0
    for _ in range(10):
        command = [sys.executable, str(script), str(tmp_path / "metadata"), str(tests)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            assert process.stdout.readline() == "ready\n"
            for _ in range(chance.randint(1, 40)):
                answered = int(process.stdout.readline())
            time.sleep(chance.random() * 0.005)
            process.send_signal(signal.SIGKILL)
            rest = process.stdout.read().splitlines()
        answered = int(rest[-1]) if rest and rest[-1].isdecimal() else answered
        assert_topics(tmp_path / "metadata", answered)


def assert_topics(folder: Path, answered: int) -> None:
    """Assert that all acknowledged topics exist, plus at most the three that were in flight."""

    async def scenario() -> None:
        metadata = await started(folder)
        check_image(metadata.image)
        names = [f"topic-{number}" for number in range(len(metadata.image.topics))]
        assert list(metadata.image.topics_by_name) == names
        assert answered <= len(names) <= answered + 3
        await metadata.log.stop()

    asyncio.run(asyncio.wait_for(scenario(), 60))
