"""Object stores for tests: one in memory that can fail, and S3 and Azure servers on loopback with made-up keys."""

import asyncio
import hmac
import json
import os
import shutil
import socket
import subprocess
import urllib.request
from base64 import b64encode
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import contextmanager
from email.utils import formatdate
from pathlib import Path
from random import Random
from typing import Any

import pytest
from support.processes.broker_process import free_port
from support.waiting import PROCESS_PATIENCE_S, eventually

from walrusmq.broker.bucket_interface import ListedObject
from walrusmq.broker.object_store.bucket import ObjectMissing, StoreError

ACCESS_KEY, SECRET_KEY = "MADEUPACCESSKEY", "made-up-secret-key"


class MemoryBucket:
    """A `Bucket` that several nodes can share. It only uses the loop's clock, so the simulator can run it."""

    def __init__(self, chance: Random | None = None) -> None:
        self.objects: dict[str, bytes] = {}
        self.chance = chance or Random(0)
        self.delay_s = 0.0
        """The longest wait before a call takes effect, and again before its answer."""
        self.lost_share = 0.0
        """The share of calls that take effect, and fail all the same."""
        self.is_gone = self.is_full = self.garbles = False
        self.gate = asyncio.Event()
        self.gate.set()
        """Reads of segments wait until this event is set."""
        self.waiting: list[str] = []

    def segments(self) -> list[str]:
        return sorted(key for key in self.objects if "/segments/" in key)

    async def _travel(self) -> None:
        await asyncio.sleep(self.chance.random() * self.delay_s if self.delay_s else 0)
        if self.is_gone:
            raise StoreError("the store is gone")

    async def _answer(self, answer: Any = None) -> Any:
        await self._travel()
        if self.lost_share and self.chance.random() < self.lost_share:
            raise StoreError("the answer was lost")
        return answer

    async def _object(self, key: str) -> bytes:
        await self._travel()
        if key not in self.objects:
            raise ObjectMissing(f"{key} doesn't exist")
        return self.objects[key]

    async def get(self, key: str, start: int = 0, end: int | None = None) -> bytes:
        if "/segments/" in key and not self.gate.is_set():
            self.waiting.append(key)
            await self.gate.wait()
        return await self._answer((await self._object(key))[start:end])

    async def size_of(self, key: str) -> int:
        return await self._answer(len(await self._object(key)))

    async def put(self, key: str, data: Any) -> None:
        await self._travel()
        if self.is_full:
            raise StoreError("the store is full")
        self.objects[key] = b"?" + bytes(data[1:]) if self.garbles and "/segments/" in key else bytes(data)
        await self._answer()

    async def put_parts(self, key: str, parts: AsyncIterator[Any]) -> None:
        await self.put(key, b"".join([part async for part in parts]))

    async def create(self, key: str, data: bytes) -> bool:
        await self._travel()
        is_new = key not in self.objects
        self.objects.setdefault(key, data)
        return await self._answer(is_new)

    async def delete(self, keys: Sequence[str]) -> None:
        await self._travel()
        for key in keys:
            self.objects.pop(key, None)
        await self._answer()

    async def list(self, prefix: str) -> AsyncIterator[Sequence[ListedObject]]:
        await self._travel()
        yield await self._answer(
            [ListedObject(key, len(data), 0) for key, data in self.objects.items() if key.startswith(f"{prefix}/")]
        )

    async def folders(self) -> Sequence[str]:
        await self._travel()
        return await self._answer(sorted({key.partition("/")[0] for key in self.objects if "/" in key}))

    async def close(self) -> None:
        pass


def s3_settings(port: int, url: str = "s3://records/cluster") -> dict[str, str]:
    """With these, obstore looks for no credentials, and for no other server."""
    return {
        "remote.storage.url": url,
        "remote.storage.endpoint": f"http://127.0.0.1:{port}",
        "remote.storage.region": "us-east-1",
        "remote.storage.access.key": ACCESS_KEY,
        "remote.storage.secret.key": SECRET_KEY,
    }


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextmanager
def seaweed_server(folder: Path) -> Iterator[int]:
    """A real S3 server with the bucket ``records``. Gives its port. Skips the test without SeaweedFS."""
    if shutil.which("weed") is None:
        pytest.skip("needs SeaweedFS")

    ports = {
        f"{part}.port{kind}": free_port() for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")
    }
    keys = {"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}
    identity = {"name": "test", "credentials": [keys], "actions": ["Admin", "Read", "Write", "List"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    command = ["weed", "server", f"-dir={folder}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"]
    command += ["-s3", "-s3.ip.bind=127.0.0.1", "-s3.port.iceberg=0", f"-s3.config={folder / 's3.json'}"]
    command += ["-master.volumeSizeLimitMB=200", "-volume.max=20", *(f"-{name}={at}" for name, at in ports.items())]
    with (
        (folder / "weed.log").open("w") as log,
        subprocess.Popen(command, stdout=log, stderr=log, cwd=folder) as server,
    ):
        try:
            eventually(lambda: is_listening(ports["s3.port"]), 90)
            request = urllib.request.Request(f"http://127.0.0.1:{ports['filer.port']}/buckets/records/", method="POST")
            urllib.request.urlopen(request, timeout=PROCESS_PATIENCE_S).close()
            yield ports["s3.port"]
        finally:
            server.kill()


@contextmanager
def azurite_store(folder: Path) -> Iterator[dict[str, str]]:
    """Run Microsoft's emulator of Azure Blob Storage, and give the settings for it. It needs ``azurite-blob``."""
    port, account, key = free_port(), "madeup", b64encode(SECRET_KEY.encode()).decode()
    endpoint = f"http://127.0.0.1:{port}/{account}"
    command = ["azurite-blob", "--blobHost", "127.0.0.1", "--blobPort", str(port), "--disableTelemetry"]
    environ = os.environ | {"AZURITE_ACCOUNTS": f"{account}:{key}"}
    with (
        (folder / "azurite.log").open("w") as log,
        subprocess.Popen(command, stdout=log, stderr=log, cwd=folder, env=environ) as server,
    ):
        try:
            eventually(lambda: is_listening(port), 90)
            _create_container(endpoint, account, "records")
            yield {
                "remote.storage.url": "az://records/cluster",
                "remote.storage.endpoint": endpoint,
                "remote.storage.access.key": account,
                "remote.storage.secret.key": key,
            }
        finally:
            server.kill()


def _create_container(endpoint: str, account: str, container: str) -> None:
    """obstore can't create a container. The Shared Key signature covers eleven standard headers, all empty here."""
    headers = {"x-ms-date": formatdate(usegmt=True), "x-ms-version": "2023-11-03"}
    signed = ["PUT", *[""] * 11, *map(":".join, headers.items())]
    signed += [f"/{account}/{account}/{container}", "restype:container"]
    signature = b64encode(hmac.digest(SECRET_KEY.encode(), "\n".join(signed).encode(), "sha256")).decode()
    headers["Authorization"] = f"SharedKey {account}:{signature}"
    request = urllib.request.Request(f"{endpoint}/{container}?restype=container", headers=headers, method="PUT")
    urllib.request.urlopen(request, timeout=PROCESS_PATIENCE_S).close()
