"""Embedded nodes with an object store, and the topic ``t`` of ``support.nodes.sealed_replicas``."""

from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from support.external.buckets import MemoryBucket
from support.nodes.embedded import Wire, fetch
from support.nodes.sealed_replicas import SETTINGS, holders, logs_of, sealed
from support.waiting import until
from support.wire.reading import only_partition

from walrusmq.broker.metadata.commands import NamedValue, ResourceType, SetConfigs
from walrusmq.broker.node import Node
from walrusmq.broker.object_store.uploads import Uploads

QUICK: dict[str, Any] = {**SETTINGS, "log_retention_check_interval_ms": 50, "log_cleaner_backoff_ms": 20}


def in_folder(folder: Path, **more: Any) -> dict[str, Any]:
    """For `running_node`."""
    return {**QUICK, "remote_storage_url": f"file://{folder}", **more}


def in_memory(bucket: MemoryBucket, **more: Any) -> dict[str, Any]:
    """For `running_node`."""
    return {**QUICK, "remote_storage_url": "file:///in-memory", "bucket": bucket, **more}


async def configure(node: Node, **configs: str) -> None:
    changes = [NamedValue(name=name.replace("_", "."), value=value) for name, value in configs.items()]
    await node.proposer.propose(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=changes))


async def stored(nodes: Sequence[Node]) -> None:
    """Wait until all nodes know that every sealed segment is stored."""
    await until(lambda: all(each.stored_key for node in nodes for each in sealed(node)))


async def only_stored(nodes: Sequence[Node]) -> None:
    """Wait until no node has a sealed segment. The open one must be empty."""
    await until(lambda: all(not any(holders(node)) and not logs_of(node) for node in nodes))


async def fetch_error(node: Node, offset: int = 0) -> int:
    async with await Wire.to(node) as wire:
        return only_partition(await wire.ask(fetch("t", offset, max_wait_ms=200), 12)).error_code


def warnings(node: Node) -> str:
    return "\n".join(node.monitoring.readiness.warnings())


def hold_uploads(monkeypatch: Any, is_held: Callable[[Any], object]) -> None:
    """Make the upload of a sealed segment wait while ``is_held`` says so."""
    upload = Uploads._upload

    async def held(self, current):
        await until(lambda: not is_held(current))
        return await upload(self, current)

    monkeypatch.setattr(Uploads, "_upload", held)
