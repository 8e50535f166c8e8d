"""Add a release to ``tests/data/releases``: ``PYTHONPATH=tests python -m support.releases.record_release COMMIT``.

It installs that commit into a scratch environment, and lists its public interface. Then a single node and a cluster of
that release store a little of everything. Their folders are packed twice: as a kill leaves them, and after a clean
stop. When a release stores a new kind of data, add that to `fill` and `served` in ``released_cluster.py``.
"""

import asyncio
import io
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from pathlib import Path
from typing import Any

from support.nodes.embedded import Wire, create_topic
from support.processes import frequent_snapshots
from support.processes.broker_process import BrokerProcess
from support.releases import released_cluster
from support.releases.released_folders import BREAKS, BROKER, RELEASES, TOPIC, cluster_settings, contents, when_ready
from support.waiting import PATIENCE_S, eventually
from support.wire.placing import placed
from support.wire.producing import put_batch
from support.wire.reading import only_partition, read_compacted

from walrusmq.protocol.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)
from walrusmq.protocol.records.batch import Producer, Record, encode_batch
from walrusmq.protocol.records.compression import Codec

SETTINGS = {"log.cleaner.backoff.ms": 20, "monitor.check.ms": 3_600_000}
SMALL_SEGMENTS = {"walrus_segment_entries": "2"}
LEFT_OUT = ("lock", "reserve")
"""A node makes these files at its start. The reserve is large, and doesn't compress."""
INTERNAL_PORTS = (18_761, 18_762, 18_763)
"""These ports are below the ports of other tests, some of which listen on all addresses."""
STORE_URL = "file:///proc/self/cwd/store"
"""The metadata has this URL, which must not name a folder of this machine. So each node has a link to the store."""
SEALING = 4
"""A batch of so many records seals a small segment at once."""
PLACED_BATCHES = (
    (0, 3, 0, 2),
    (3, 4),
    (4, 5),
    (5, 9, 7),
    (9, 2**31),
    (2**31, 2**31 + 1, 2**31),
    (2**31 + 1, 2**31 + 2),
)
"""The first offset of each, its end, and its records' offsets."""


def install(commit: str, scratch: Path, extras: str = "codecs") -> Path:
    """The Python of a new environment that has this commit."""
    sources, python = scratch / "sources", scratch / "environment" / "bin" / "python"
    sources.mkdir()
    archive = subprocess.run(["git", "archive", commit], check=True, capture_output=True).stdout
    subprocess.run(["tar", "-x", "-C", sources], input=archive, check=True)
    uv = [sys.executable, "-m", "uv", "--quiet"]
    subprocess.run([*uv, "venv", "--python", sys.executable, python.parent.parent], check=True)
    subprocess.run([*uv, "pip", "install", "--python", python, f"{sources}[{extras}]"], check=True)
    return python


def records(label: str, count: int = SEALING) -> list[Record]:
    """Records with and without keys, values and headers."""
    now_ms, text = time.time_ns() // 1_000_000, label.encode()
    shapes = [
        (b"key", text, (("trace", b"\x00\xff"), ("trace", None), ("größe", b""))),
        (None, text + b" \xff\x00", ()),
        (b"tombstone", None, ()),
        (b"", b"", ()),
    ]
    return [Record(offset, now_ms + offset, *shapes[offset]) for offset in range(count)]


async def configure(wire: Wire, kind: int, name: str, key: str, value: object) -> None:
    configs = [AlterableConfig(name=key, config_operation=0, value=str(value))]
    resource = AlterConfigsResource(resource_type=kind, resource_name=name, configs=configs)
    (result,) = (await wire.ask(IncrementalAlterConfigsRequest(resources=[resource]), 1)).responses
    assert not result.error_code, result


async def commit(wire: Wire, group: str, topic: str, offset: int) -> None:
    await when_ready(wire, FindCoordinatorRequest(key=group), 3)
    partition = OffsetCommitRequestPartition(partition_index=0, committed_offset=offset, committed_metadata="noted")
    request = OffsetCommitRequest(group_id=group, topics=[OffsetCommitRequestTopic(name=topic, partitions=[partition])])
    await when_ready(wire, request, 8, lambda answer: only_partition(answer).error_code)


async def fill(wire: Wire, half: str) -> dict[str, Any]:
    """Make topics whose names end in ``half``. Returns an idempotent producer's last batch, and where it is."""
    deleted, again, codecs, compacted, ordered = (
        f"{name}-{half}" for name in ("deleted", "again", "codecs", "compacted", "idempotent")
    )
    for topic in (deleted, again):
        await create_topic(wire, topic, 2, **SMALL_SEGMENTS)
        for _ in range(3):
            await put_batch(wire, encode_batch(records("deleted")), topic)
        await commit(wire, f"readers-{half}", topic, 9)
        (result,) = (await wire.ask(DeleteTopicsRequest(topic_names=[topic], timeout_ms=10_000), 5)).responses
        assert not result.error_code, result
    await create_topic(wire, again, **SMALL_SEGMENTS)
    for count in (SEALING, 1):
        await put_batch(wire, encode_batch(records("made again", count)), again)

    await create_topic(wire, codecs, retention_ms="-1", **SMALL_SEGMENTS)
    for codec in Codec:
        await put_batch(wire, encode_batch(records(codec.name), codec=codec), codecs)
    more = CreatePartitionsTopic(name=codecs, count=3, assignments=None)
    assert not (await wire.ask(CreatePartitionsRequest(topics=[more], timeout_ms=10_000), 3)).results[0].error_code
    await put_batch(wire, encode_batch([Record(0, -1, None, b"no timestamp")]), codecs, partition=1)
    first = DeleteRecordsTopic(name=codecs, partitions=[DeleteRecordsPartition(partition_index=0, offset=1)])
    assert not only_partition(await wire.ask(DeleteRecordsRequest(topics=[first], timeout_ms=10_000), 2)).error_code
    await configure(wire, TOPIC, codecs, "max.message.bytes", 2_000_000)
    await commit(wire, f"readers-{half}", codecs, 6)

    await create_topic(wire, compacted, cleanup_policy="compact", min_cleanable_dirty_ratio="0", **SMALL_SEGMENTS)
    for number in range(3):
        keys = (b"often", b"once-%d" % number, b"often", b"deleted")
        keyed = [each._replace(key=key, value=b"%d" % number) for each, key in zip(records(""), keys, strict=True)]
        await put_batch(wire, encode_batch([*keyed[:3], keyed[3]._replace(value=None)], codec=Codec.LZ4), compacted)
    async with asyncio.timeout(PATIENCE_S):
        while len(await read_compacted(wire, compacted)) > 5:  # noqa: ASYNC110
            await asyncio.sleep(0.02)

    await create_topic(wire, f"placed-{half}", retention_ms="-1", **SMALL_SEGMENTS)
    for first, end, *offsets in PLACED_BATCHES:
        await put_batch(wire, placed(first, end, *offsets), f"placed-{half}")

    await create_topic(wire, ordered, **SMALL_SEGMENTS)
    given = await when_ready(wire, InitProducerIdRequest(transactional_id=None), 4)
    for sequence, count in ((0, SEALING), (SEALING, 1)):
        batch = encode_batch(records("once", count), producer=Producer(given.producer_id, 0, sequence))
        offset = await put_batch(wire, batch, ordered)
    return {"topic": ordered, "producer_id": given.producer_id, "batch": batch.hex(), "offset": offset}


async def store(broker: BrokerProcess) -> dict[str, Any]:
    """Fill the node before and after a snapshot of its metadata, and return what it serves then."""
    host, port = broker.bootstrap.rsplit(":", 1)
    async with Wire(*await asyncio.open_connection(host, int(port))) as wire:
        last_batches = [await fill(wire, "in-snapshot")]
        for number in range(2 * frequent_snapshots.SNAPSHOT_EVERY_ENTRIES):
            await configure(wire, BROKER, "1", "log.retention.ms", 10**9 + number)
            if snapshots := set(broker.data.glob("metadata/*.snapshot")):
                break
        last_batches.append(await fill(wire, "in-log"))
        await configure(wire, BROKER, "", "message.max.bytes", 3_000_000)
        assert snapshots
        assert snapshots == set(broker.data.glob("metadata/*.snapshot")), "the second half is only in the log"
        return {"now_ms": time.time_ns() // 1_000_000, "last_batches": last_batches, "contents": await contents(wire)}


def pack(release: str, folders: dict[str, Path], expected: dict[str, Any]) -> None:
    """Write the release's two files. They have no owners, times or paths of this machine."""
    with tarfile.open(RELEASES / f"{release}.tar.gz", "w:gz") as archive:
        for name, folder in folders.items():
            for path in sorted(each for each in folder.rglob("*") if each.is_file() and each.name not in LEFT_OUT):
                data, member = path.read_bytes(), tarfile.TarInfo(f"{name}/{path.relative_to(folder)}")
                assert bytes(folder.parent) not in data, f"{path} names its folder"
                member.size = len(data)
                archive.addfile(member, io.BytesIO(data))
    text = json.dumps({"folders": list(folders), **expected}, indent=1, sort_keys=True)
    (RELEASES / f"{release}.json").write_text(text + "\n")


def record_interface(release: str, python: Path, scratch: Path) -> dict[str, Any]:
    program = Path(__file__).with_name("public_interface.py")
    listing = subprocess.check_output([python, program], cwd=scratch / "sources")
    for earlier in RELEASES.glob("interfaces/*.json"):
        earlier.unlink()
    (RELEASES / "interfaces" / f"{release}.json").write_bytes(listing)
    BREAKS.write_text(BREAKS.read_text().partition("\n\n")[0] + "\n")
    return json.loads(listing)


def record_node(release: str, python: Path, scratch: Path) -> None:
    broker = BrokerProcess(scratch, SETTINGS, [str(python), frequent_snapshots.__file__]).start()
    try:
        expected = asyncio.run(store(broker))
        killed = shutil.copytree(broker.data, scratch / "killed")
    finally:
        assert broker.stop() == 0, broker.log_text()
    pack(release, {"killed": killed, "stopped": broker.data}, expected)


def record_cluster(release: str, python: Path, scratch: Path, *, has_registry: bool) -> None:
    """The nodes store each other's addresses, so they get a loopback address that no other test uses."""
    host = "127.{}.{}.{}".format(*(random.randint(1, 254) for _ in range(3)))
    addresses, folder = [f"{host}:{port}" for port in INTERNAL_PORTS], scratch / "stopped"
    (folder / "store").mkdir(parents=True)
    nodes = []
    for number, address in enumerate(addresses, 1):
        settings = cluster_settings(folder, number, address, has_registry=has_registry)
        settings |= {"first.user": released_cluster.USER} | ({"join": addresses[0]} if nodes else {})
        settings["remote.storage.url"] = STORE_URL
        (scratch / str(number)).mkdir()
        (scratch / str(number) / "store").symlink_to(folder / "store")

        environment = {"WALRUS_FIRST_PASSWORD": released_cluster.PASSWORD}
        nodes.append(BrokerProcess(scratch / str(number), settings, [str(python), "-m", "walrusmq"], environment))
    try:
        for number, node in enumerate(nodes, 1):
            if (secret := folder / "1" / "cluster.secret").exists():
                (folder / str(number)).mkdir()
                shutil.copy(secret, folder / str(number))
            node.start()
        registry = [f"http://{nodes[0].settings['schema.registry.listen']}"] if has_registry else []
        served = subprocess.check_output([python, "-P", released_cluster.__file__, nodes[0].bootstrap, *registry])
        eventually(lambda: any(folder.glob("store/*/tails/*/*")))
        for node in nodes:
            os.kill(node.pid, signal.SIGSTOP)
        killed = shutil.copytree(folder, scratch / "killed")
        for node in nodes:
            os.kill(node.pid, signal.SIGCONT)
        for node in nodes:
            assert node.stop() == 0, node.log_text()
    finally:
        for node in nodes:
            if node.is_up:
                node.kill()
    expected = {"now_ms": time.time_ns() // 1_000_000, "addresses": addresses, "has_registry": has_registry}
    pack(f"clusters/{release}", {"killed": killed, "stopped": folder}, {**expected, "served": json.loads(served)})


def main(release: str) -> None:
    with tempfile.TemporaryDirectory() as name:
        scratch = Path(name)
        python = install(release, scratch, "codecs,faststream,opentelemetry,store,test")
        interface = record_interface(release, python, scratch)
        record_node(release, python, scratch / "node")
        record_cluster(release, python, scratch / "cluster", has_registry="setting schema.registry" in interface)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
