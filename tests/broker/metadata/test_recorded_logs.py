"""A command means for ever what it meant when it was written.

Each file in ``tests/data/metadata_logs`` has encoded commands, and what each one did. Never change these files: give
the command a new version and a new feature level, and add a file with a log that uses it.
"""

import json
import struct
from dataclasses import asdict
from pathlib import Path
from typing import Any

import pytest

from walrusmq.broker.metadata.command_encoding import COMMAND_TYPES
from walrusmq.broker.metadata.features import Feature
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.protocol.errors import KafkaError

LOGS = sorted((Path(__file__).parents[2] / "data/metadata_logs").glob("*.jsonl"))


def as_recorded(fields: list[tuple[str, Any]]) -> dict[str, Any]:
    """The recordings call a sealed segment's holders its members. They have no caches, and tails have no times."""
    facts = {"members" if name == "holders" else name: value for name, value in fields if not name.startswith("_")}
    if "tails" in facts:
        facts["tails"] = [tail[: tail._fields.index("written_ms")] for tail in facts["tails"]]
    return facts


def facts_of(image: ClusterImage) -> dict[str, Any]:
    """What clients and files depend on, as JSON."""
    facts: dict[str, Any] = {
        "feature_level": image.feature_level,
        "next_producer_id": image.next_producer_id,
        "nodes": [[node.id, node.incarnation, node.is_live] for node in image.nodes.values()],
        "removed_nodes": sorted(image.removed_nodes),
        "node_configs": image.node_configs,
    }
    if image.supports(Feature.REPLICATION):
        facts |= {
            f"node {node.id}": {"run_id": node.run_id.hex(), "losses": node.losses, "is_leaving": node.is_leaving}
            for node in image.nodes.values()
        }
    if image.feature_level >= 4:
        facts |= {"acls": list(image.acls.rules), "decoy_key": image.users.decoy_key, "store": image.store[:3]}
        facts |= {f"quotas {json.dumps(entity)}": limits for entity, limits in image.quotas.items()}
        facts |= {f"group {name}": configs for name, configs in image.group_configs.items()}
        for name, credentials in image.users.by_name.items():
            facts[f"user {name}"] = sorted(
                [each.mechanism, each.iterations, each.salt, each.stored_key, each.server_key]
                for each in credentials.values()
            )
    if image.supports(Feature.STORE_TURNS):
        facts["store_line"] = image.store_lineage
    if image.supports(Feature.SIZED_BALANCING):
        facts["pending_balance"] = image.pending_balance
    facts |= {f"value of {name}": value.text for name, value in image.cluster_values.items()}
    facts |= {f"node {node.id} awaits": node.awaited for node in image.nodes.values() if node.awaited}
    facts |= {f"node {node.id} is stopping": True for node in image.nodes.values() if node.is_stopping}
    facts |= {f"node {node.id} has uploaded": True for node in image.nodes.values() if node.has_uploaded}
    if image.store.snapshot_index:
        facts["store_snapshot_index"] = image.store.snapshot_index
    for topic in image.topics.values():
        facts[topic.name] = [topic.id.hex(), topic.configs]
        if topic.deleted_ms or topic.restored_ms:
            facts[f"{topic.name} is undoable"] = [topic.deleted_ms, topic.restored_ms, topic.former_configs]
        facts |= {
            f"{topic.name}/{index}": asdict(partition, dict_factory=as_recorded)
            for index, partition in enumerate(topic.partitions)
        }
    return json.loads(json.dumps(facts, default=bytes.hex))


def recorded_part(found: Any, recorded: Any) -> Any:
    """Leave out the fields that were added to the image since."""
    if isinstance(found, dict) and isinstance(recorded, dict) and {"open", "leader"} & recorded.keys():
        return {key: recorded_part(found[key], value) for key, value in recorded.items()}
    if isinstance(found, list) and isinstance(recorded, list) and len(found) == len(recorded):
        return list(map(recorded_part, found, recorded, strict=False))
    return found


def entries_of(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_text().splitlines()]


@pytest.mark.parametrize("path", LOGS, ids=lambda path: path.stem)
def test_a_recorded_log_gives_the_recorded_image(path: Path) -> None:
    image, expected = ClusterImage(), {}
    image.has_zero_epochs = path.stem == "first_release"
    for index, entry in enumerate(entries_of(path), 1):
        try:
            image.apply_entry(index, 1, bytes.fromhex(entry["command"]))
            error = 0
        except KafkaError as refusal:
            error = refusal.code
        expected = {key: value for key, value in (expected | entry["changes"]).items() if value is not None}
        for each in (image, ClusterImage.restore(image.snapshot())):
            found = {key: recorded_part(value, expected.get(key)) for key, value in facts_of(each).items()}
            assert (error, found) == (entry["error"], expected), f"entry {index}: {entry['name']}"


def test_every_version_of_every_command_is_recorded() -> None:
    entries = [entry for path in LOGS for entry in entries_of(path) if not entry["error"]]
    recorded = {struct.unpack_from(">hh", bytes.fromhex(entry["command"])) for entry in entries}
    assert recorded == {(kind.number, version) for kind in COMMAND_TYPES for version in range(len(kind.levels))}
