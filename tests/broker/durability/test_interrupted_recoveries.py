"""Repairing a log removes the evidence of its loss. Still no offset is reused if the node dies in the middle."""

import os
import shutil
from contextlib import suppress
from itertools import count

import pytest
from support.nodes.replicated_topic import replicated_topic
from support.nodes.sealed_replicas import flip
from support.waiting import until

from walrusmq.broker.metadata.commands import RolloverSegment
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.partitions import found_segments
from walrusmq.protocol.errors import KafkaError, NotController
from walrusmq.segments.leader import rollover_thresholds

VALUE = b"x" * 5_000


def flip_last_offset(path):
    flip(path, path.stat().st_size // 3 * 2 + 6)


def shorten(path):
    os.truncate(path, path.stat().st_size // 3)


async def write_three_batches(nodes, *, is_killed):
    await nodes.create(1, retention_ms="-1")
    for _ in range(3):
        await nodes.put(VALUE)
    if is_killed:
        await until(nodes.log_path(1).with_suffix(".checkpoint").exists)
    await (nodes.kill(1) if is_killed else nodes.pop(1).stop())


async def start_and_die(nodes, *, after_calls, loses_power):
    """Start the node, and end it at one of its writes. Returns whether its recovery was over by then."""
    disk = nodes.disks[1]
    disk.power_off(after_calls)
    with suppress(OSError, KafkaError):
        await nodes.start(1)
    if not nodes:
        assert disk.is_off
        disk.power_on() if loses_power else disk.restart_process()
        return False
    await until(lambda: disk.is_off or nodes.partition().open.first_offset >= 3)
    is_over = not disk.is_off
    await nodes.kill(1, loses_power=loses_power)
    return is_over


@pytest.mark.slow
@pytest.mark.parametrize("loses_power", [pytest.param(False, marks=pytest.mark.soak), True])
@pytest.mark.parametrize(
    ("damage", "is_killed"),
    [
        (flip_last_offset, True),
        pytest.param(shorten, True, marks=pytest.mark.soak),
        (os.unlink, True),
        (shorten, False),
    ],
)
async def test_no_offset_is_reused_wherever_a_recovery_ends(tmp_path, monkeypatch, damage, is_killed, loses_power):
    monkeypatch.setattr(found_segments, "RETRY_S", 0)
    if is_killed:
        monkeypatch.setattr(rollover_thresholds, "CHECKPOINT_INTERVAL_BYTES", 2 * len(VALUE))
    reused_at = []
    for calls in count(1):
        (folder := tmp_path / str(calls)).mkdir()
        async with replicated_topic(folder, 1) as nodes:
            await write_three_batches(nodes, is_killed=is_killed)
            with nodes.disks[1].tampering(path := nodes.log_path(1)):
                damage(path)
            is_over = await start_and_die(nodes, after_calls=calls, loses_power=loses_power)
            await nodes.start(1)
            if await nodes.put(b"new") < 3:
                reused_at.append(calls)
        if is_over:
            break
    assert calls > 10
    assert reused_at == []


async def test_a_partition_stays_closed_until_the_metadata_has_its_gap(tmp_path, monkeypatch):
    propose = Proposer.propose

    def refuse_rollovers(self, command, *more, **options):
        if isinstance(command, RolloverSegment):
            raise NotController("an election is under way")
        return propose(self, command, *more, **options)

    async with replicated_topic(tmp_path, 1) as nodes:
        await write_three_batches(nodes, is_killed=False)
        await nodes.start(1)
        await nodes.kill(1)
        shutil.rmtree(nodes.log_path(1).parent)
        with monkeypatch.context() as outage:
            outage.setattr(found_segments, "RETRY_S", 0)
            outage.setattr(Proposer, "propose", refuse_rollovers)
            await nodes.start(1)
        await until(lambda: not nodes[1].led.unopened)
        assert await nodes.put(b"new") >= 3
