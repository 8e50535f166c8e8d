"""What uploads cost, and how fast consumers read from an object store: ``python -m benchmarks.object_store``.

One node stores a topic in a folder. Then librdkafka reads it from that folder, and through a small S3 server on
loopback that serves the same files, at once or with a delay. As a baseline, the library obstore downloads the same
byte ranges without a broker.

With ``--set``, your own store is measured instead. Give it an empty prefix. The objects aren't deleted afterwards.
"""

import argparse
import asyncio
import contextlib
import multiprocessing
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from email.utils import formatdate
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import unquote

from confluent_kafka.cimpl import NewTopic

from benchmarks.local_cluster import LocalNode
from benchmarks.process import Meter
from benchmarks.report import machine
from benchmarks.throughput import TIMEOUT_S, consume, produce
from walrusmq.blocking import Admin
from walrusmq.broker.object_store.bucket import open_bucket
from walrusmq.broker.object_store.objects import BLOCK_BYTES
from walrusmq.broker.object_store.reads import MAX_AHEAD
from walrusmq.broker.settings import Settings

TOPIC = "stored"
RECORD_BYTES = 50_000
RECORDS_AT_ONCE = 20
"""The records per call of the consumer. It must divide the topic's record count, or the last call waits a second."""
SEGMENT_BYTES = 64 << 20
DELAY_S = 0.05
POLL_S = 0.05


class S3Reads(BaseHTTPRequestHandler):
    """Answers S3 GET requests from the files of a folder, and ignores the bucket's name."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    folder: Path
    delay_s: float

    def do_GET(self) -> None:
        time.sleep(self.delay_s)
        path = self.folder / unquote(self.path).split("/", 2)[-1]
        if ".." in path.parts or not path.is_file():
            self.send_error(HTTPStatus.NOT_FOUND)
            return
        size = path.stat().st_size
        first, _, last = self.headers.get("Range", "0-").removeprefix("bytes=").partition("-")
        begin, end = int(first), min(size, int(last or size) + 1)
        self.send_response(HTTPStatus.PARTIAL_CONTENT if "Range" in self.headers else HTTPStatus.OK)
        self.send_header("Content-Range", f"bytes {begin}-{end - 1}/{size}")
        self.send_header("Content-Length", str(end - begin))
        self.send_header("Last-Modified", formatdate(usegmt=True))
        self.send_header("ETag", '"unchanged"')
        self.end_headers()
        with path.open("rb") as file, contextlib.suppress(ConnectionError):
            self.connection.sendfile(file, begin, end - begin)

    def log_message(self, *_: object) -> None:
        pass


@contextlib.contextmanager
def s3_server(folder: Path, delay_s: float) -> Iterator[dict[str, str]]:
    """Serve a folder over S3 from another process. Yields the settings with which a node connects to that server."""
    S3Reads.folder, S3Reads.delay_s = folder, delay_s
    ThreadingHTTPServer.request_queue_size = 128
    with ThreadingHTTPServer(("127.0.0.1", 0), S3Reads) as server:
        process = multiprocessing.get_context("fork").Process(target=server.serve_forever, daemon=True)
        process.start()
        try:
            yield {
                "remote.storage.url": "s3://bucket",
                "remote.storage.endpoint": f"http://127.0.0.1:{server.server_port}",
                "remote.storage.region": "us-east-1",
                "remote.storage.access.key": "made-up",
                "remote.storage.secret.key": "made-up-too",
            }
        finally:
            process.kill()
            process.join()


def fill_topic(node: LocalNode, size_bytes: int) -> None:
    node.create([NewTopic(TOPIC, 1, config={"remote.storage.enable": "false", "segment.bytes": str(SEGMENT_BYTES)})])
    produce(node.target, TOPIC, RECORD_BYTES, size_bytes, {})


def read_topic(node: LocalNode, size_bytes: int) -> str:
    """Consume the topic. Returns two table cells: MB per second, and the broker's CPU seconds per GB."""
    read = consume(node.target, TOPIC, size_bytes // RECORD_BYTES, {"fetch.queue.backoff.ms": 1}, RECORDS_AT_ONCE)
    return f"{read['mb_per_s']:.0f} | {read['broker_cpu_s_per_gb']:.2f}"


def store_topic(node: LocalNode, size_bytes: int) -> float:
    """Move the topic to the object store. Returns the broker's CPU seconds per GB."""
    target = node.target
    with Admin(target.bootstrap) as admin:
        meter, deadline = Meter(target.pid), time.monotonic() + TIMEOUT_S
        meter.start()
        changes = {"remote.storage.enable": "true", "local.retention.bytes": "0", "local.retention.ms": "0"}
        admin.alter_configs(TOPIC, changes)
        while list((node.folder / "data" / "topics").glob("*/*.index")):
            if time.monotonic() > deadline:
                raise RuntimeError("the topic hasn't left the node")
            time.sleep(POLL_S)
        return (meter.stop().broker_s or 0.0) / size_bytes * 1e9


async def object_sizes(store: dict[str, str]) -> dict[str, int]:
    """Return the size of each segment's object, by key."""
    bucket = open_bucket(store["remote.storage.url"], Settings.load(store))
    (folder,) = await bucket.folders()
    sizes = {each.key: each.size_bytes async for some in bucket.list(f"{folder}/segments") for each in some}
    await bucket.close()
    return sizes


async def alone_mb_per_s(store: dict[str, str], sizes: dict[str, int]) -> float:
    """Measure how fast obstore downloads these objects without a broker."""
    bucket = open_bucket(store["remote.storage.url"], Settings.load(store))
    ranges = ((key, at) for key, size in sizes.items() for at in range(0, size, BLOCK_BYTES))

    async def download() -> None:
        for key, at in ranges:
            await bucket.get(key, at, at + BLOCK_BYTES)

    await bucket.get("owner")
    began_s = time.perf_counter()
    await asyncio.gather(*(download() for _ in range(MAX_AHEAD)))
    took_s = time.perf_counter() - began_s
    await bucket.close()
    return sum(sizes.values()) / 1e6 / took_s


def main(arguments: Sequence[str] | None = None) -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=1000, help="the size of the topic (default: 1000)")
    parser.add_argument("--cache", default="1GB", metavar="SIZE", help="remote.storage.cache.bytes (default: 1GB)")
    parser.add_argument("--set", action="append", default=[], metavar="NAME=VALUE", help="a remote.storage setting")
    options = parser.parse_args(arguments)
    own = dict(each.partition("=")[::2] for each in options.set)
    if own and "remote.storage.url" not in own:
        parser.error("--set needs remote.storage.url")
    if options.megabytes < 1:
        parser.error("the topic needs a megabyte at least")
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as servers:
        folder = Path(name) / "bucket"
        stores = {
            "a folder": {"remote.storage.url": f"file://{folder}"},
            "S3 on loopback": servers.enter_context(s3_server(folder, 0)),
            f"S3 with {DELAY_S * 1000:.0f} ms more": servers.enter_context(s3_server(folder, DELAY_S)),
        }
        stores = {own["remote.storage.url"]: own} if own else stores
        first = next(iter(stores.values()))
        settings = {"log.segment.delete.delay.ms": "0", "log.retention.check.interval.ms": "200", **first}
        settings |= {"remote.snapshot.interval.ms": "0", "remote.storage.cache.bytes": options.cache}
        node = LocalNode(Path(name) / "node", settings)
        node.start()
        try:
            size_bytes = options.megabytes * 1_000_000
            fill_topic(node, size_bytes)
            local, cpu_s_per_gb = read_topic(node, size_bytes), store_topic(node, size_bytes)
            sys.stdout.write(f"{machine()}\n\nStoring and verifying 1 GB takes {cpu_s_per_gb:.2f} s of CPU.\n\n")
            sys.stdout.write("| store | MB/s of obstore alone | of a consumer | node's CPU s/GB |\n|---|---|---|---|\n")
            sys.stdout.write(f"| none: the node's own files | | {local} |\n")
            sizes = asyncio.run(object_sizes(first))
            for what, store in stores.items():
                node.stop()
                alone = asyncio.run(alone_mb_per_s(store, sizes))
                settings |= store
                node.start()
                sys.stdout.write(f"| {what} | {alone:.0f} | {read_topic(node, size_bytes)} |\n")
                sys.stdout.flush()
        finally:
            node.stop()


if __name__ == "__main__":
    main()
