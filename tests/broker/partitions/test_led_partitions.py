"""A node's partitions follow the cluster image: they open on first use, and commands change or delete them."""

import shutil
from pathlib import Path

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, running_node
from support.waiting import until
from support.wire.producing import try_put_batch
from support.wire.reading import read_all

from walrusmq.broker.metadata.commands import (
    CreatePartitions,
    CreateTopic,
    DeleteTopic,
    MoveLogStart,
    NamedValue,
    NewPartition,
    ResourceType,
    SetConfigs,
)
from walrusmq.broker.node import Node
from walrusmq.protocol.error_codes import ErrorCode


def led(node: Node) -> set[tuple[str, int]]:
    return {(partition.topic, partition.index) for partition in node.led}


async def produce_error(wire: Wire, topic: str = "t", partition: int = 0) -> int:
    """Produce one record and return the error code."""
    return (await try_put_batch(wire, batch_of(b"x"), topic, partition=partition)).error_code


async def test_a_partition_is_found_by_name_and_id_from_first_use_until_deletion(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node:
        for name, number in (("a", 1), ("b", 2)):
            partitions = [NewPartition(assigned=[node.node_id]) for _ in range(number)]
            await node.proposer.propose(CreateTopic(topic_id=bytes([number]) * 16, name=name, partitions=partitions))
        assert led(node) == set()
        assert node.led.get("a", 0) is not None
        assert node.led.get("b", 1) is node.led.get(bytes([2]) * 16, 1) is not None
        assert node.led.get("b", 2) is node.led.get("c", 0) is None
        assert led(node) == {("a", 0), ("b", 1)}
        assert node.led.by_name["b"] is node.led.by_id[bytes([2]) * 16]
        await node.proposer.propose(DeleteTopic(topic_id=bytes([2]) * 16))
        assert led(node) == {("a", 0)}
        assert set(node.led.by_name) == {"a"}
        assert len(node.store) == 1


async def test_creations_and_deletions_are_logged_but_not_again_after_a_restart(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "walrusmq.partitions")
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "stays", 1)
        topic_id = await create_topic(wire, "goes", 2)
        await node.proposer.propose(DeleteTopic(topic_id=topic_id))
    async with running_node(tmp_path):
        pass
    assert [record.getMessage() for record in caplog.records if record.name == "walrusmq.partitions"] == [
        "created topic stays (partitions: 1)",
        "created topic goes (partitions: 2)",
        "deleted topic goes (partitions: 2)",
    ]


async def test_partitions_added_to_a_topic_can_be_used_and_the_others_stay(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t", 2)
        assert await produce_error(wire, partition=1) == 0
        before = node.led.by_name["t"][1]
        added = [NewPartition(assigned=[node.node_id])]
        await node.proposer.propose(CreatePartitions(topic_id=topic_id, first_partition=2, partitions=added))
        assert node.led.by_name["t"][1] is before
        assert await produce_error(wire, partition=2) == 0
        assert await produce_error(wire, partition=3) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


async def test_a_recreated_topic_is_empty_and_has_a_new_id(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        former = await create_topic(wire, "t")
        assert await produce_error(wire) == 0
        await node.proposer.propose(DeleteTopic(topic_id=former))
        assert await produce_error(wire) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        assert await create_topic(wire, "t") != former
        assert await read_all(wire, "t") == []
        assert await produce_error(wire) == 0


async def test_files_of_a_deleted_topic_are_removed_at_once_or_at_the_next_start(tmp_path: Path) -> None:
    topics = tmp_path / "topics"
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t")
        await create_topic(wire, "kept")
        assert await produce_error(wire) == await produce_error(wire, "kept") == 0
        assert len(list(topics.glob("*-*"))) == 2
        await node.proposer.propose(DeleteTopic(topic_id=topic_id))
        await until(lambda: len(list(topics.glob("*-*"))) == 1)
    left = topics / f"{topic_id.hex()}-0"
    left.mkdir()
    (left / "0000000001.log").write_bytes(b"what a crash in the middle of the deletion left")
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await until(lambda: not left.exists())
        assert len(await read_all(wire, "kept")) == 1


async def test_starting_with_older_metadata_loses_no_records(tmp_path: Path) -> None:
    metadata, older, latest = (tmp_path / "data" / "metadata"), tmp_path / "older", tmp_path / "latest"

    async with running_node(tmp_path / "data"):
        pass
    shutil.copytree(metadata, older)
    async with running_node(tmp_path / "data") as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "new")
        assert await produce_error(wire, "new") == 0
    metadata.rename(latest)
    shutil.copytree(older, metadata)
    async with running_node(tmp_path / "data") as node:
        assert node.monitoring.readiness.reasons() == []
        (warning,) = node.monitoring.readiness.warnings()
        assert f"topics/set-aside/{topic_id.hex()}-0 was set aside" in warning
    shutil.rmtree(metadata)
    latest.rename(metadata)
    async with running_node(tmp_path / "data") as node, await Wire.to(node) as wire:
        assert len(await read_all(wire, "new")) == 1
        assert node.monitoring.readiness.warnings() == []


async def test_a_new_log_start_reaches_the_partition_and_survives_a_restart(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t")
        for _ in range(3):
            await produce_error(wire)
        await node.proposer.propose(MoveLogStart(topic_id=topic_id, partition=0, log_start_offset=2))
        assert node.led.by_name["t"][0].log_start_offset == 2
    async with running_node(tmp_path) as node:
        assert node.led.by_name["t"][0].log_start_offset == 2


async def test_a_config_change_reaches_all_partitions_and_survives_a_restart(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await create_topic(wire, "t", 3)
        await create_topic(wire, "other")
        for topic, partition in (("t", 0), ("t", 1), ("other", 0)):
            assert await produce_error(wire, topic, partition) == 0
        small = NamedValue(name="max.message.bytes", value="1000")
        await node.proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=[small]))
        assert await produce_error(wire, partition=2) == 0, "it is used for the first time"
        limits = {str(partition): partition.config.max_message_bytes for partition in node.led}
        assert limits == {"t-0": 1000, "t-1": 1000, "t-2": 1000, "other-0": node.settings.message_max_bytes}
    async with running_node(tmp_path) as node:
        assert {str(partition): partition.config.max_message_bytes for partition in node.led} == limits


async def test_deleting_a_topic_closes_a_thousand_partitions(tmp_path: Path) -> None:
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        topic_id = await create_topic(wire, "t", 1000)
        for index in range(1000):
            node.led.get("t", index)
        assert len(led(node)) == len(node.store) == 1000
        await node.proposer.propose(DeleteTopic(topic_id=topic_id))
        assert led(node) == set()
        await until(lambda: not len(node.store))
