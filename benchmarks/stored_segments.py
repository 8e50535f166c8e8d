"""How a start, a snapshot and a restore grow with the stored segments: ``python -m benchmarks.stored_segments``.

Each segment has one record, in a folder store. Objects and metadata are written directly, since producing them would
take hours. The figures are the node's CPU time and peak memory. A start and a snapshot are measured until the node is
idle again.
"""

import argparse
import shutil
import signal
import tempfile
import time
from dataclasses import replace
from pathlib import Path

from confluent_kafka.cimpl import NewTopic

from benchmarks import target
from benchmarks.local_cluster import LocalNode
from benchmarks.process import cpu_s, peak_mb
from benchmarks.report import machine
from walrusmq.blocking import Admin
from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.store_claim import segment_key
from walrusmq.broker.object_store.objects import Block, Table
from walrusmq.broker.object_store.snapshot_objects import SnapshotDecoder
from walrusmq.broker.restore.founding import write_metadata, write_open_segment
from walrusmq.client.configs import alter_request
from walrusmq.protocol.records.batch import Record, encode_batch
from walrusmq.protocol.records.crc import crc32c
from walrusmq.runtime.disk.files import OsFiles
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.log.partition_folder import PartitionFolder
from walrusmq.segments.segment import SealedSegment

TOPIC = "stored"
PARTITIONS = 50
POLL_S = 0.5
IDLE_CPU_S = 0.01
"""A node that uses less than this between two polls is idle."""
PATIENCE_S = 600


def fill(node: LocalNode, bucket: Path, segments: int) -> None:
    """Add this many segments to a stopped node's object store and metadata, and delete its snapshots."""
    decoder = SnapshotDecoder("")
    run_to_end(decoder.feed(max(snapshots(bucket)).read_bytes()))
    image = ClusterImage.restore(decoder.end().image())
    topic, files, now_ms = image.topics_by_name[TOPIC], OsFiles(), int(time.time() * 1000)
    (data,) = (each.parent for each in node.folder.glob("*/metadata"))
    for index, partition in enumerate(topic.partitions):
        for offset in range(count := segments // PARTITIONS):
            log, table = encode_batch([Record(offset, now_ms, None, b"a record")]), Table()
            key = segment_key(image.store.folder, topic.id, index, offset + 1, 0, 1, "0" * 12)
            segment = SealedSegment(offset + 1, 1, 0, offset, offset + 1, len(log), now_ms, offset, (), stored_key=key)
            table.blocks.append(Block(0, len(log), offset, offset + 1, now_ms, crc32c(log), 0, 0))
            (bucket / key).parent.mkdir(parents=True, exist_ok=True)
            (bucket / key).write_bytes(log + table.encode(segment))
            partition.sealed.append(segment)
        partition.open = replace(partition.open, id=count + 1, first_offset=count)
        write_open_segment(
            files, PartitionFolder(files, str(data / "topics"), TOPIC, topic.id, index), partition.open, b""
        )
    for path in (*(data / "metadata").iterdir(), data / "metadata.mark"):
        if path.name != "stamp":
            path.unlink()
    write_metadata(files, str(data / "metadata"), image)
    for name in ("snapshots", "turns"):
        shutil.rmtree(bucket / image.store.folder / name)


def snapshots(bucket: Path) -> list[Path]:
    return [each for each in bucket.glob("*/snapshots/*") if "#" not in each.name]


def is_idle(pid: int) -> bool:
    before_s = cpu_s(pid)
    time.sleep(2 * POLL_S)
    return cpu_s(pid) - before_s < 2 * IDLE_CPU_S


def measure(segments: int) -> list[float]:
    """Return the CPU seconds and the peak MB of a start, a snapshot and a restore."""
    with tempfile.TemporaryDirectory() as name:
        bucket = Path(name) / "bucket"
        given = {"remote.storage.url": f"file://{bucket}"}
        node = LocalNode(Path(name) / "old", given)
        node.start()
        node.create([NewTopic(TOPIC, PARTITIONS)])
        node.stop()
        fill(node, bucket, segments)
        given["remote.snapshot.interval.ms"] = "0"  # the node keeps this dict
        node.start()
        try:
            pid = node.target.pid
            assert pid is not None
            target.wait_for(lambda: is_idle(pid))
            figures = [cpu_s(pid), peak_mb(pid)]
            with Admin(node.target.bootstrap) as admin:
                admin.ask(alter_request(ResourceType.BROKER, "", {"remote.snapshot.interval.ms": "3600000"}))
            target.wait_for(lambda: is_idle(pid) and snapshots(bucket))
            figures += [cpu_s(pid) - figures[0], peak_mb(pid)]
        finally:
            node.stop()
        new = LocalNode(Path(name) / "new", {"restore": f"file://{bucket}"})
        new.start()
        pid = new.target.pid
        assert pid is not None
        figures += [cpu_s(pid), peak_mb(pid)]
        with new.failing(signal.SIGSTOP):
            if f"segments {segments:,}," not in target.logged(new.folder):
                raise RuntimeError("the restore lacks segments")
        return figures


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m benchmarks.stored_segments", description=__doc__)
    parser.add_argument("--segments", type=int, nargs="+", default=[PARTITIONS, 5_000, 50_000], help="multiples of 50")
    counts = parser.parse_args().segments
    target.PATIENCE_S = PATIENCE_S  # a node is only ready after its restore
    print(machine(), end="\n\n")
    print("| stored segments | start, s | MB | snapshot, s | MB | restore, s | MB |\n" + "| --- " * 7 + "|")
    rows = []
    for segments in counts:
        rows.append(measure(segments))
        cells = (f"{each:.0f}" if at % 2 else f"{each:.2f}" for at, each in enumerate(rows[-1]))
        print(f"| {segments:,} | {' | '.join(cells)} |", flush=True)
    if len(rows) > 1:
        ratios = (f"{large / small:.1f}" for small, large in zip(*rows[-2:], strict=True))
        print(f"| the last, over the one before | {' | '.join(ratios)} |")


if __name__ == "__main__":
    main()
