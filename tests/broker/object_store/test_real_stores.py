"""obstore with a folder and with servers on loopback, from single calls up to a broker with a real client."""

import asyncio
import json
import re
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from random import Random

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from support.external.buckets import ACCESS_KEY, SECRET_KEY, azurite_store, s3_settings, seaweed_server
from support.nodes.embedded import running_node, settings
from support.nodes.embedded_clusters import put
from support.nodes.restores import next_snapshot, old_node, restored_node, seal, url_of, values
from support.nodes.sealed_replicas import create, sealed, write_segment
from support.nodes.tiered import stored, warnings
from support.processes.broker_process import BrokerProcess, StartBroker, free_port, installed_command
from support.waiting import PROCESS_PATIENCE_S, eventually, until

from walrusmq.broker.object_store import bucket as buckets
from walrusmq.broker.object_store import store_options
from walrusmq.broker.object_store.bucket import ObjectMissing, StoreError, open_bucket
from walrusmq.broker.object_store.downloads import Downloads
from walrusmq.broker.object_store.objects import CorruptObject
from walrusmq.broker.settings import SettingError
from walrusmq.broker.settings.topic_configs import describe

pytestmark = pytest.mark.slow

LOCAL_BYTES = 12 << 20
RECORD_BYTES = 1 << 18
NEW_BUCKET = {"remote.storage.url": "s3://new/cluster"}
NEEDS_AZURITE = pytest.mark.skipif(shutil.which("azurite-blob") is None, reason="needs `npm install -g azurite`")
AZURITE = pytest.param("azurite", marks=[NEEDS_AZURITE, pytest.mark.soak])


@pytest.fixture(scope="module", params=["folder", "seaweed", AZURITE])
def store(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, str]]:
    """The settings for a store."""
    folder = tmp_path_factory.mktemp(request.param)
    if request.param == "folder":
        yield {"remote.storage.url": f"file://{folder}/a folder"}
    elif request.param == "azurite":
        with azurite_store(folder) as given:
            yield given
    else:
        with seaweed_server(folder) as port:
            yield s3_settings(port)


@pytest.fixture
def start_broker(tmp_path: Path) -> Iterator[StartBroker]:
    broker = BrokerProcess(tmp_path)

    def start(given: dict[str, object]) -> BrokerProcess:
        broker.settings |= given
        return broker.start()

    yield start
    assert broker.stop() == 0


async def test_objects_are_stored_listed_and_deleted(store: dict[str, str], tmp_path: Path) -> None:
    bucket = open_bucket(store["remote.storage.url"] + "-calls", settings(tmp_path, **store))

    async def failing() -> AsyncIterator[bytes]:
        yield b"a part"
        raise LookupError("the caller's own")

    assert [await bucket.create("a/b/one", each) for each in (b"first", b"second")] == [True, False]
    await bucket.put("ab/two", b"0123456789")
    with pytest.raises(LookupError):
        await bucket.put_parts("a/three", failing())
    assert [bytes(await bucket.get("ab/two", *at)) for at in ((), (7,), (2, 4), (8, 99))] == [
        b"0123456789",
        b"789",
        b"23",
        b"89",
    ]
    assert [each[:2] async for some in bucket.list("a") for each in some] == [("a/b/one", 5)]
    assert await bucket.folders() == ["a", "ab"]
    await bucket.delete(["a/b/one", "never there"])
    for call in (bucket.get, bucket.size_of):
        with pytest.raises(ObjectMissing):
            await call("a/b/one")
    await bucket.close()


@pytest.mark.parametrize("content", [b"", b"short"])
async def test_an_object_that_is_too_short_counts_as_damaged(store: dict[str, str], tmp_path: Path, content) -> None:
    url = store["remote.storage.url"] + f"-short-{len(content)}"
    async with running_node(tmp_path, **store | {"remote.storage.url": url}) as node:
        await create([node])
        await write_segment([node])
        await stored([node])
        (segment,) = sealed(node)
        bucket = open_bucket(url, node.settings)
        await bucket.put(segment.stored_key, content)

        with pytest.raises(CorruptObject, match="too short"):
            await Downloads(bucket, None, node.services.metrics)._get(segment, 100, 200)
        await bucket.close()


async def test_a_backup_goes_to_a_store_with_other_keys_and_a_cluster_comes_back_from_it(store, tmp_path: Path) -> None:
    url = store["remote.storage.url"] + "-backup"
    large = [Random(number).randbytes(RECORD_BYTES) for number in range(24)]  # more than one part
    async with old_node(tmp_path) as old:
        for value in large:
            await put([old], "t", value)
        await seal(old)
        await next_snapshot(old)

    (keys := tmp_path / "backup.toml").write_text("".join(f'"{name}" = "{text}"\n' for name, text in store.items()))
    for words in (
        ["backup", url, "--keep", "1", "--remote-storage-url", url_of(tmp_path), "--to-config", keys],
        ["store", "check", url, "--max-age", "1h", "--config", keys],
    ):
        done = await asyncio.to_thread(subprocess.run, [*installed_command(), *words], capture_output=True, text=True)
        assert (done.returncode, done.stderr) == (0, "")

    shutil.rmtree(tmp_path / "bucket")
    async with restored_node(tmp_path, **store | {"remote.storage.url": f"{url}-new"}, restore=url) as new:
        assert await values(new) == [b"a", b"b", b"c", *large]


def test_a_topic_ten_times_the_local_limit_is_read_back_exactly_with_flat_memory(
    store: dict[str, str], start_broker: StartBroker
) -> None:
    local = {"log.local.retention.bytes": LOCAL_BYTES, "log.segment.delete.delay.ms": 0, "monitor.check.ms": 50}
    broker = start_broker({**store, **local, "remote.storage.cache.bytes": LOCAL_BYTES, "fsync": "never"})
    count, memory_mb = 10 * LOCAL_BYTES // RECORD_BYTES, []

    def on_disk(folder: str) -> int:
        return int(subprocess.run(["du", "-sb", broker.data / folder], capture_output=True).stdout.split()[0])

    producer, drawn = Producer({"bootstrap.servers": broker.bootstrap}), Random(0)
    for number in range(1, count + 1):
        producer.produce("t", drawn.randbytes(RECORD_BYTES))
        if number % (count // 10) == 0:
            assert not producer.flush(PROCESS_PATIENCE_S)
            eventually(lambda: not broker.metric("walrus_store_backlog_bytes"))
            memory_mb.append(broker.memory_mb())
    eventually(lambda: on_disk("topics") < 3 * LOCAL_BYTES)
    consumer, drawn = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g"}), Random(0)
    consumer.assign([TopicPartition("t", 0, 0)])
    for number in range(count):
        record = consumer.poll(PROCESS_PATIENCE_S)
        assert (record.offset(), record.value()) == (number, drawn.randbytes(RECORD_BYTES))
        if number % (count // 10) == 0:
            memory_mb.append(broker.memory_mb())
    consumer.close()
    assert 0 < broker.metric("walrus_store_cache_bytes") <= LOCAL_BYTES
    assert max(memory_mb) - max(memory_mb[:4]) < 5 * LOCAL_BYTES >> 20, memory_mb
    assert "ERROR" not in broker.log_text().upper()


async def test_a_store_that_creates_its_bucket_at_the_first_write_gets_that_write(tmp_path: Path) -> None:
    with seaweed_server(tmp_path) as port:
        async with running_node(tmp_path / "data", **s3_settings(port) | NEW_BUCKET) as node:
            await until(lambda: node.image.store.folder, 2 * PROCESS_PATIENCE_S)  # its first write takes 15 s


async def test_a_missing_bucket_is_reported_if_the_store_does_not_create_it(tmp_path: Path) -> None:
    body = "<?xml version='1.0'?><Error><Code>NoSuchBucket</Code><Message>It does not exist</Message></Error>"

    async def no_bucket(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = await reader.readuntil(b"\r\n\r\n")
        if length := re.search(rb"(?i)content-length: (\d+)", head):
            await reader.readexactly(int(length[1]))
        writer.write(
            f"HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()
        )
        writer.close()

    async with await asyncio.start_server(no_bucket, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        async with running_node(tmp_path / "data", **s3_settings(port) | NEW_BUCKET) as node:
            await until(lambda: warnings(node))
            assert "the bucket of s3://new/cluster doesn't exist" in warnings(node)
            assert not node.image.store.folder


async def test_a_refused_key_is_explained_and_never_shown(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    body = (
        f"<?xml version='1.0'?><Error><Code>InvalidAccessKeyId</Code><Message>No {ACCESS_KEY}\x1b[2J</Message>"
        f"<AWSAccessKeyId>{ACCESS_KEY}</AWSAccessKeyId><SignatureProvided>{SECRET_KEY}</SignatureProvided></Error>"
    )

    async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await reader.readuntil(b"\r\n\r\n")
        head = f"HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
        writer.write((head if request.startswith(b"HEAD") else head + body).encode())
        writer.close()

    server = await asyncio.start_server(refuse, "127.0.0.1", 0)
    async with server, running_node(tmp_path, **s3_settings(server.sockets[0].getsockname()[1])) as node:
        await until(lambda: warnings(node))
        command = [*installed_command(), "doctor", "--json", "--bootstrap", node.bootstrap_servers]
        doctor = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True)
        problem = next(each["what"] for each in json.loads(doctor.stdout) if each["verdict"] == "problem")
        configs = [node.settings.text(f"remote.storage.{each}.key") for each in ("access", "secret")]
    for text in (problem, warnings(node), caplog.text):
        assert "403 Forbidden: InvalidAccessKeyId: No (hidden)" in text
    for text in (problem, warnings(node), caplog.text, str(configs)):
        assert not any(each in text for each in (ACCESS_KEY, SECRET_KEY, "\x1b[2J"))


async def test_parts_are_equal_as_r2_needs_and_throttled_ones_are_sent_again(tmp_path: Path) -> None:
    sizes: dict[int, int] = {}
    throttles = ["503 Slow Down", "429 Too Many Requests"]

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = (await reader.readuntil(b"\r\n\r\n")).decode().lower()
        size = int(found[1]) if (found := re.search(r"content-length: (\d+)", request)) else 0
        await reader.readexactly(size)
        status, body = "200 OK", "<Result><UploadId>1</UploadId><ETag>e</ETag></Result>"
        if (part := re.search(r"partnumber=(\d+)", request)) and throttles:
            status = throttles.pop()
        elif part:
            sizes[int(part[1])] = size
        head = f"HTTP/1.1 {status}\r\nETag: e\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
        writer.write((head + body).encode())
        writer.close()

    async def blocks() -> AsyncIterator[bytes]:
        for _ in range(6):
            yield bytes(3 << 20)

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        given = s3_settings(server.sockets[0].getsockname()[1])
        bucket = open_bucket(given["remote.storage.url"], settings(tmp_path, **given))
        await bucket.put_parts("key", blocks())
        await bucket.close()
    assert sizes == {1: 5 << 20, 2: 5 << 20, 3: 5 << 20, 4: 3 << 20}


@pytest.mark.parametrize("end", [asyncio.CancelledError, StoreError], ids=["cancelled", "timed out"])
async def test_an_interrupted_upload_leaves_its_source_and_stores_nothing(tmp_path, monkeypatch, end):
    bucket = open_bucket((tmp_path / "store").as_uri(), settings(tmp_path))
    is_reading = asyncio.Event()

    async def slow_disk():
        yield b"a part"
        is_reading.set()
        await asyncio.Event().wait()

    if end is StoreError:
        monkeypatch.setattr(buckets, "_time_for", lambda size_bytes: 0.2)
    parts = slow_disk()
    upload = asyncio.create_task(bucket.put_parts("key", parts))
    if end is asyncio.CancelledError:
        await is_reading.wait()
        upload.cancel()

    with pytest.raises(end):
        await upload
    assert not parts.ag_running

    with pytest.raises(ObjectMissing):
        await bucket.size_of("key")
    await bucket.close()


async def test_a_store_that_never_answers_holds_up_no_start_and_no_stop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kept = []
    async with await asyncio.start_server(lambda _, writer: kept.append(writer), "127.0.0.1", 0) as server:
        async with running_node(tmp_path, **s3_settings(server.sockets[0].getsockname()[1])) as node:
            await until(lambda: kept)
            monkeypatch.setattr(buckets, "TIMEOUT_S", 0.05)
            with pytest.raises(StoreError, match="doesn't answer in time"):
                await node.object_store.bucket.get("anything")
        assert not node.is_stuck
        for writer in kept:
            writer.close()


@pytest.mark.parametrize(
    "url", ["s3://id:hunter2@bucket", "az://a/b?sig=hunter2", "bucket", "file://here", "s3://a/../b"]
)
def test_a_bad_url_is_refused_without_showing_a_key(url: str, tmp_path: Path) -> None:
    with pytest.raises(SettingError, match="must be s3://") as refusal:
        settings(tmp_path, remote_storage_url=url)
    assert "hunter2" not in str(refusal.value)


@pytest.mark.parametrize(
    ("name", "text"),
    [
        *(("endpoint", f"http://{each}") for each in ("127.0.0.1:99999", "127.0.0.256", "[::1", "[:::]", "ü", "a:b")),
        ("access_key", "two\nlines"),
        ("region", "ü"),
        ("url", "s3://ü"),
    ],
)
def test_what_obstore_would_panic_at_is_refused(name: str, text: str, tmp_path: Path) -> None:
    with pytest.raises(SettingError, match="must be"):
        settings(tmp_path, **{f"remote_storage_{name}": text})


async def test_a_store_in_the_data_folder_is_refused(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(tmp_path / "data")
    with pytest.raises(SettingError, match="must be outside the data folder"):
        async with running_node(tmp_path / "data", remote_storage_url=f"file://{tmp_path}/link/cache"):
            pass


async def test_errors_name_their_cause(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def not_found(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
        writer.close()

    async def error_of(given: dict[str, str]) -> str:
        bucket = open_bucket(given["remote.storage.url"], settings(tmp_path, **given))
        with pytest.raises(StoreError) as raised:
            await bucket.put("key", b"")
        await bucket.close()
        return str(raised.value)

    monkeypatch.setitem(store_options.RETRIES, "max_retries", 0)
    assert (await error_of(s3_settings(free_port()))).endswith("Connection refused")
    assert f"{__file__} can't be used" in await error_of({"remote.storage.url": f"file://{__file__}"})
    async with await asyncio.start_server(not_found, "127.0.0.1", 0) as server:
        given = s3_settings(server.sockets[0].getsockname()[1])
        assert "check the bucket and endpoint" in await error_of(given)
        monkeypatch.setenv("AWS_ACCESS_KEY_ID", given["remote.storage.access.key"])
        monkeypatch.setenv("AWS_SESSION_TOKEN", "made-up\n")
        assert "AWS_SESSION_TOKEN has a line ending" in await error_of(given)


def test_the_process_ends_cleanly_while_a_thread_of_obstore_is_still_in_python(tmp_path: Path) -> None:
    program = f"""
import asyncio, sys, time
from walrusmq.broker.object_store.bucket import open_bucket
from walrusmq.broker.settings import Settings
class Loop(asyncio.SelectorEventLoop):
    def call_soon_threadsafe(self, *arguments, **named):
        handle = super().call_soon_threadsafe(*arguments, **named)
        until_s = time.monotonic() + (0.3 if sys._getframe().f_back is None else 0)
        while time.monotonic() < until_s:
            time.sleep(0.001)
        return handle
Loop().run_until_complete(open_bucket("file://{tmp_path}", Settings.load({{}})).folders())
"""
    assert subprocess.run([sys.executable, "-c", program]).returncode == 0


def test_topics_are_stored_by_default_only_if_there_is_a_store(tmp_path: Path) -> None:
    for given, expected in (({}, "false"), ({"remote_storage_url": "file:///anywhere"}, "true")):
        rows = describe({}, settings(tmp_path, **given))
        assert [row.value for row in rows if row.name == "remote.storage.enable"] == [expected]


def test_without_the_setting_nothing_is_imported_and_without_the_extra_it_is_named(tmp_path: Path) -> None:
    program = f"""
import asyncio, sys
from walrusmq.broker.node import Node
from walrusmq.broker.settings import Settings
given = {{"data.dir": {str(tmp_path)!r}, **dict.fromkeys(["listen", "internal.listen", "http.listen"], "127.0.0.1:0")}}
async def run():
    async with Node(Settings.load(given)):
        print([name for name in sys.modules if "obstore" in name or "object_store" in name])
asyncio.run(run())
sys.modules["obstore"] = None
Node(Settings.load({{**given, "remote.storage.url": "file://{tmp_path}/bucket"}}))
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert done.stdout == "[]\n"
    assert 'the extra "store": pip install "obstore' in done.stderr
