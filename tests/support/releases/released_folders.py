"""The data folders in ``tests/data/releases``, and everything that a client can read from a node.

``NAME.tar.gz`` has the folders of one release. ``NAME.json`` has what that release served from them, and when.
``clusters/`` has the same for three nodes and their object store. ``interfaces/`` has the last release's interface.
``level-1/`` has a cluster of 0.2.0, and the leader epochs that 0.1.0 and 0.2.0 gave out.
``before-clusters`` comes from the last version without clusters, and has formats that no release writes.
"""

import asyncio
import json
import tarfile
from pathlib import Path
from typing import Any

from support.nodes.embedded import Wire, fetch
from support.processes.broker_process import free_address
from support.releases import released_cluster
from support.waiting import PATIENCE_S
from support.wire.reading import only_partition

from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.list_groups import ListGroupsRequest
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.protocol.messages.offset_fetch import OffsetFetchRequest
from walrusmq.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from walrusmq.protocol.records.batch import decode_batches
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.segments.restarts.folder_use import USE_FILE
from walrusmq.segments.stamps import STAMP_FILE, stamp

RELEASES = Path(__file__).parents[2] / "data" / "releases"
BREAKS = Path(__file__).parents[2] / "releases" / "breaks.toml"
TOPIC, BROKER = 2, 4
EARLIEST = -2
#: The sources of configs that were set at run time: for a topic, for one node, and for all nodes.
DYNAMIC_SOURCES = (1, 2, 3)
#: Other units of log.retention.ms, which aren't stored.
DERIVED = ("log.retention.hours", "log.retention.minutes")


def expectation(release: str) -> dict[str, Any]:
    return json.loads((RELEASES / f"{release}.json").read_text())


def unpack(release: str, name: str, target: Path) -> Path:
    """Make ``target`` the release's folder of that name, as if it had been written there and not restored."""
    with tarfile.open(RELEASES / f"{release}.tar.gz") as archive:
        for member in archive:
            if member.isfile() and member.name.startswith(f"{name}/"):
                path = target / member.name.removeprefix(f"{name}/")
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(archive.extractfile(member).read())
    assert target.exists(), f"{release} has no folder {name}"
    return make_original(target)


def make_original(target: Path) -> Path:
    """Remove the signs that a data folder is a copy."""
    if (target / "metadata").exists():  # an object store has none
        (target / "lock").touch()
    if (target / USE_FILE).exists():
        files = OsFiles()
        (target / USE_FILE).write_text(f"{files.boot_id()} {files.folder_id(str(target / 'topics'))}")
    for path in list(target.rglob(STAMP_FILE)):
        stamp(OsFiles(), str(path.parent))
    return target


def cluster_settings(folder: Path, node_id: int, internal_address: str, *, has_registry: bool) -> dict[str, Any]:
    """The settings of one node of a recorded cluster, with free ports for its clients."""
    address = free_address()
    return {
        **released_cluster.SETTINGS,
        "data.dir": folder / str(node_id),
        "listen": address,
        "listeners": f"SASL_PLAINTEXT://{address}",
        "internal.listen": internal_address,
        "remote.storage.url": (folder / "store").as_uri(),
        "remote.storage.upload.ms": 1_000,
        **({"schema.registry.listen": free_address()} if has_registry else {}),
    }


async def contents(wire: Wire) -> dict[str, Any]:
    """What a node that leads all partitions serves, as JSON values. Leader epochs have a section of their own."""
    metadata = await wire.ask(MetadataRequest(topics=None), 12)
    found: dict[str, Any] = {"cluster_id": metadata.cluster_id, "topics": {}, "partitions": {}, "leader_epochs": {}}
    for topic in metadata.topics:
        if topic.is_internal:
            continue
        found["topics"][topic.name] = {"id": topic.topic_id.hex(), "configs": await _configs(wire, TOPIC, topic.name)}
        for index in range(len(topic.partitions)):
            name = f"{topic.name}/{index}"
            found["partitions"][name], epochs = await _partition(wire, topic.name, index)
            found["leader_epochs"][name] = [await _epoch_end(wire, topic.name, index, epoch) for epoch in epochs]
    found["node_configs"] = await _configs(wire, BROKER, "1")
    found["groups"] = await _groups(wire)
    return found


async def _partition(wire: Wire, topic: str, index: int) -> tuple[dict[str, Any], list[int]]:
    """The partition's records, and the leader epochs of its batches."""
    wanted = ListOffsetsTopic(name=topic, partitions=[ListOffsetsPartition(partition_index=index, timestamp=EARLIEST)])
    start = offset = _checked(await wire.ask(ListOffsetsRequest(replica_id=-1, topics=[wanted]), 5)).offset
    records, epochs = [], set()
    while batches := list(decode_batches(_checked(await wire.ask(fetch(topic, offset, partition=index), 12)).records)):
        for batch in batches:
            header = batch.header
            epochs.add(header.partition_leader_epoch)
            records += [
                f"{each.offset} at {each.timestamp}: {each.key!r} = {each.value!r} {list(each.headers)}, codec "
                f"{int(header.codec)}, producer {header.producer_id}, epoch {header.partition_leader_epoch}"
                for each in batch.records
                if each.offset >= offset and header.has_records
            ]
        offset = batches[-1].header.last_offset + 1
    return {"start": start, "records": records}, sorted(epochs)


async def _epoch_end(wire: Wire, topic: str, index: int, epoch: int) -> str:
    """The end offset of a leader epoch. A consumer that has read past this offset concludes that the log was cut."""
    partitions = [OffsetForLeaderPartition(partition=index, leader_epoch=epoch)]
    request = OffsetForLeaderEpochRequest(topics=[OffsetForLeaderTopic(topic=topic, partitions=partitions)])
    told = _checked(await wire.ask(request, 4))
    return f"{epoch} is part of {told.leader_epoch}, which ends at {told.end_offset}"


async def _configs(wire: Wire, kind: int, name: str) -> dict[str, str]:
    resource = DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=None)
    (result,) = (await wire.ask(DescribeConfigsRequest(resources=[resource]), 4)).results
    assert not result.error_code, result.error_message
    return {
        each.name: each.value
        for each in result.configs
        if each.config_source in DYNAMIC_SOURCES and each.name not in DERIVED
    }


async def _groups(wire: Wire) -> dict[str, list[str]]:
    listed = await when_ready(wire, ListGroupsRequest(), 4)
    groups = {}
    for group in listed.groups:
        answer = await when_ready(wire, OffsetFetchRequest(group_id=group.group_id, topics=None), 7)
        groups[group.group_id] = sorted(
            f"{topic.name}/{each.partition_index} at {each.committed_offset}, epoch {each.committed_leader_epoch}, "
            f"{each.metadata!r}"
            for topic in answer.topics
            for each in topic.partitions
        )
    return groups


def _checked(answer: Any) -> Any:
    part = only_partition(answer)
    assert not part.error_code, part
    return part


async def when_ready(wire: Wire, request: Any, version: int, error_of=lambda answer: answer.error_code) -> Any:
    """Ask until the group coordinator has loaded, and there is no error."""
    async with asyncio.timeout(PATIENCE_S):
        while error_of(answer := await wire.ask(request, version)):  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    return answer
