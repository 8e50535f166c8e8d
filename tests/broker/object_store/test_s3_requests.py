"""Which requests reach an S3 store, as seen by a server on loopback that has a private CA."""

import asyncio
import ssl
import threading
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from support.external.buckets import s3_settings
from support.nodes.embedded import settings

from walrusmq.broker.object_store import store_options
from walrusmq.broker.object_store.bucket import BucketMissing, Refused, Rejected, StoreError, open_bucket
from walrusmq.certificates import make_certificates


async def test_a_store_with_a_private_ca_gets_checksums_and_plain_deletes(tmp_path: Path, monkeypatch) -> None:
    requests = []

    class Store(BaseHTTPRequestHandler):
        def do_PUT(self) -> None:
            self.rfile.read(int(self.headers.get("content-length", 0)))
            requests.append((self.command, self.path, "x-amz-checksum-sha256" in self.headers))
            self.wfile.write(b'HTTP/1.0 200 OK\r\nETag: "1"\r\nContent-Length: 0\r\n\r\n')

        def do_DELETE(self) -> None:
            self.do_PUT()

    make_certificates(tmp_path)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
    monkeypatch.setenv("AWS_CHECKSUM_ALGORITHM", "sha256")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "node.pem", tmp_path / "node.key")
    with HTTPServer(("127.0.0.1", 0), Store) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        given = s3_settings(0) | {"remote.storage.endpoint": f"https://127.0.0.1:{server.server_port}"}
        bucket = open_bucket(given["remote.storage.url"], settings(tmp_path, **given))
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            await bucket.put("one", b"content")
            await bucket.delete(["one"])
        finally:
            server.shutdown()
            await bucket.close()
    assert requests == [("PUT", "/records/cluster/one", True), ("DELETE", "/records/cluster/one", False)]


@pytest.mark.parametrize(
    ("status", "code", "kind"),
    [("403 Forbidden", "AccessDenied", Refused), ("404 Not Found", "NoSuchBucket", BucketMissing)],
)
async def test_a_listing_fails_with_the_same_kind_of_error_as_a_read(tmp_path: Path, status, code, kind) -> None:
    class Store(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = f"<Error><Code>{code}</Code></Error>"
            self.wfile.write(f"HTTP/1.0 {status}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    with HTTPServer(("127.0.0.1", 0), Store) as server:
        given = s3_settings(server.server_port)
        bucket = open_bucket(given["remote.storage.url"], settings(tmp_path, **given))
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            for request in (partial(bucket.get, "one"), bucket.folders, lambda: anext(bucket.list("folder"))):
                with pytest.raises(kind):
                    await request()
        finally:
            server.shutdown()
            await bucket.close()


async def test_only_what_waiting_cant_mend_is_a_rejection(tmp_path: Path, monkeypatch) -> None:
    lasting = ["301/PermanentRedirect", "400/InvalidURI", "401/Unauthorized", "403/AccessDenied", "404/NoSuchBucket"]
    lasting += ["404/NoSuchKey", "405/MethodNotAllowed", "413/EntityTooLarge", "507/XMinioStorageFull"]
    passing = ["400/RequestTimeout", "408/Timeout", "409/OperationAborted", "429/TooManyRequests", "500/InternalError"]
    passing += ["502/BadGateway", "503/SlowDown", "504/GatewayTimeout", "599/Unknown"]
    passing += ["400/ExpiredToken", "400/BadDigest", "400/ThrottlingException"]

    class Store(BaseHTTPRequestHandler):
        def do_PUT(self) -> None:
            self.rfile.read(int(self.headers["content-length"]))
            *_, status, code = self.path.split("/")
            body = f"<Error><Code>{code}</Code></Error>"
            self.wfile.write(f"HTTP/1.0 {status} No\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    async def is_rejected(key: str) -> bool:
        with pytest.raises(StoreError) as raised:
            await bucket.put(key, b"content")
        return isinstance(raised.value, Rejected)

    monkeypatch.setitem(store_options.RETRIES, "max_retries", 0)
    with HTTPServer(("127.0.0.1", 0), Store) as server:
        given = s3_settings(server.server_port)
        bucket = open_bucket(given["remote.storage.url"], settings(tmp_path, **given))
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            assert [key for key in lasting + passing if await is_rejected(key)] == lasting
        finally:
            server.shutdown()

    assert not await is_rejected("the store is restarting")
    await bucket.close()


@pytest.mark.parametrize(
    ("answer", "exists"), [("412/PreconditionFailed", True), ("409/ConditionalRequestConflict", False)]
)
async def test_a_conflict_of_two_writes_doesnt_mean_that_the_object_exists(tmp_path: Path, answer, exists) -> None:
    class Store(BaseHTTPRequestHandler):
        def do_PUT(self) -> None:
            self.rfile.read(int(self.headers["content-length"]))
            status, code = answer.split("/")
            body = f"<Error><Code>{code}</Code></Error>"
            self.wfile.write(f"HTTP/1.0 {status} No\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())

    with HTTPServer(("127.0.0.1", 0), Store) as server:
        given = s3_settings(server.server_port)
        bucket = open_bucket(given["remote.storage.url"], settings(tmp_path, **given))
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            (outcome,) = await asyncio.gather(bucket.create("claim", b"mine"), return_exceptions=True)
        finally:
            server.shutdown()
            await bucket.close()

    assert (outcome is False) if exists else (type(outcome) is StoreError)


async def test_a_folder_that_cant_be_made_is_a_rejection(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    bucket = open_bucket((tmp_path / "file" / "store").as_uri(), settings(tmp_path))
    with pytest.raises(Rejected, match="can't be used"):
        await bucket.put("one", b"content")
    await bucket.close()
