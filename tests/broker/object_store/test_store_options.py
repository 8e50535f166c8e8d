"""Which of the settings and the clouds' variables decide a request. Each store is a server on loopback."""

import asyncio
import contextlib
import json
import logging
import os
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.external.buckets import ACCESS_KEY, s3_settings
from support.nodes.embedded import settings

from walrusmq.broker.object_store.bucket import open_bucket
from walrusmq.broker.object_store.store_options import s3_defaults

TOKEN = "made-up-token"


@pytest.fixture(autouse=True)
def without_cloud_variables(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith(("AWS_", "AZURE_", "GOOGLE_"))]:
        monkeypatch.delenv(name)


@contextlib.asynccontextmanager
async def noting_store() -> AsyncIterator[tuple[int, list[str]]]:
    """A port that accepts every request, and the heads of those requests."""
    heads = []

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        heads.append((await reader.readuntil(b"\r\n\r\n")).decode())
        writer.write(b'HTTP/1.0 200 OK\r\nETag: "1"\r\nContent-Length: 0\r\n\r\n')
        writer.close()

    async with await asyncio.start_server(answer, "127.0.0.1", 0) as server:
        yield server.sockets[0].getsockname()[1], heads


async def put_object(folder: Path, given: dict[str, str], variables: dict[str, str]) -> None:
    with pytest.MonkeyPatch.context() as patch:
        for name, text in variables.items():
            patch.setenv(name, text)

        bucket = open_bucket(given["remote.storage.url"], settings(folder, **given))
        try:
            await bucket.put("one", b"")
        finally:
            await bucket.close()


async def test_the_settings_for_s3_win_and_the_log_names_the_variables(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "walrusmq.store")
    async with noting_store() as (port, heads), noting_store() as (other_port, other_heads):
        variables = {
            "AWS_ACCESS_KEY_ID": "OTHERKEY",
            "AWS_ENDPOINT_URL_S3": f"http://127.0.0.1:{other_port}",
            "AWS_REGION": "elsewhere\n",
            "AWS_SESSION_TOKEN": TOKEN,
            "AWS_SKIP_SIGNATURE": "true",
        }
        await put_object(tmp_path, s3_settings(port), variables)

    assert (len(heads), other_heads) == (1, [])
    assert f"Credential={ACCESS_KEY}/" in heads[0]
    assert TOKEN not in heads[0] + caplog.text
    assert ", ".join(variables) in caplog.text


@pytest.mark.parametrize(
    ("key", "variables", "is_sent"),
    [(ACCESS_KEY, {"AWS_ACCESS_KEY_ID": ACCESS_KEY}, True), ("ASIAMADEUP", {}, True), (ACCESS_KEY, {}, False)],
)
async def test_a_session_token_goes_only_with_its_own_key(
    tmp_path: Path, key: str, variables: dict[str, str], is_sent: bool
) -> None:
    async with noting_store() as (port, heads):
        given = s3_settings(port) | {"remote.storage.access.key": key}
        await put_object(tmp_path, given, {"AWS_SESSION_TOKEN": TOKEN, **variables})
    assert (TOKEN in heads[0]) == is_sent


async def test_the_settings_for_azure_win(tmp_path: Path) -> None:
    async with noting_store() as (port, heads), noting_store() as (other_port, other_heads):
        given = s3_settings(port, "az://records/cluster") | {"remote.storage.secret.key": "bWFkZS11cA=="}
        variables = {
            "AZURE_STORAGE_USE_EMULATOR": "true",
            "AZURITE_BLOB_STORAGE_URL": f"http://127.0.0.1:{other_port}",
            "AZURE_STORAGE_TOKEN": TOKEN,
        }
        await put_object(tmp_path, given, variables)

    assert other_heads == []
    assert f"SharedKey {ACCESS_KEY}:" in heads[0]


async def test_the_settings_for_google_win(tmp_path: Path) -> None:
    account = {"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": True}
    async with noting_store() as (port, heads):
        given = s3_settings(port, "gs://records/cluster") | {"remote.storage.secret.key": json.dumps(account)}
        await put_object(tmp_path, given, {"SERVICE_ACCOUNT": "default", "GOOGLE_BEARER_TOKEN": TOKEN})
    assert TOKEN not in heads[0]


async def test_without_a_setting_the_variables_apply_unless_they_are_empty(tmp_path: Path) -> None:
    async with noting_store() as (port, heads):
        given = s3_settings(port)
        endpoint = given.pop("remote.storage.endpoint")
        variables = {"AWS_ENDPOINT_URL": endpoint, "AWS_ENDPOINT_URL_S3": "", "AWS_ALLOW_HTTP": "true"}
        await put_object(tmp_path, given, variables)
    assert heads[0].startswith("PUT /records/cluster/one ")


async def test_an_overruled_variable_is_still_there_for_other_programs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AWS_REGION", "elsewhere")
    async with noting_store() as (port, _):
        await put_object(tmp_path, s3_settings(port), {})

    program = "import os; print(os.environ['AWS_REGION'])"
    output = await asyncio.to_thread(subprocess.check_output, [sys.executable, "-S", "-c", program], text=True)
    assert output.strip() == "elsewhere"


def test_only_aws_itself_gets_checksums_by_default() -> None:
    assert s3_defaults(None, {})["checksum_algorithm"] == "sha256"
    assert s3_defaults(None, {"AWS_ENDPOINT_URL_DYNAMODB": "http://127.0.0.1:8000"})["checksum_algorithm"] == "sha256"
    assert "checksum_algorithm" not in s3_defaults("http://127.0.0.1:8333", {})
    assert s3_defaults(None, {"AWS_ENDPOINT_URL": "http://127.0.0.1:8333", "AWS_DISABLE_BULK_DELETE": "0"}) == {}
