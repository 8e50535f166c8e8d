"""What the metadata knows of the object store: where the cluster writes, and how the keys of segments are made."""

from __future__ import annotations

from typing import NamedTuple

from walrusmq.protocol.primitives import Int32, Int64, String
from walrusmq.protocol.schema import field, message

SEGMENTS = "segments"
KEY_PARTS = 4
"""How many parts a segment's key has, between slashes."""
MAX_INDEX_DIGITS = 18


class StoreClaim(NamedTuple):
    """The cluster's place in the object store. Empty texts are yet to be chosen."""

    owner: str = ""
    """The cluster may use a URL whose object ``owner`` has this text."""
    folder: str = ""
    """The only folder below the URL in which it writes and deletes."""
    floor: int = 0
    """No new key is accepted whose upload began before this index of the metadata log. It may have been swept."""


@message(api_key=None, kind="data", versions="0", flexible="0+")
class ClaimStore:
    """Choose the owner if there is none, replace the folder if it is ``replaced_folder``, and raise the floor."""

    owner: str = field(String, "0+")
    folder: str = field(String, "0+")
    replaced_folder: str = field(String, "0+")
    floor: int = field(Int64, "0+")


def claimed(claim: StoreClaim, command: ClaimStore) -> StoreClaim:
    """The claim after the command."""
    folder = command.folder if command.folder and command.replaced_folder == claim.folder else claim.folder
    return StoreClaim(claim.owner or command.owner, folder, max(claim.floor, command.floor))


class StoreLineage(NamedTuple):
    """What tells this cluster apart from its copies, and where it comes from. It counts from `TURNS_LEVEL` on."""

    turn: int = 0
    """The number of the last turn that was begun in the folder: see ``object_store.turns``."""
    writer: str = ""
    """The random name under which that turn was begun."""
    missed_by: tuple[int, ...] = ()
    """The nodes that have found nothing of the folder in the store, since that turn."""
    former_folder: str = ""
    """The folder that the cluster has left, because it is a copy or has one."""
    origins: str = ""
    """The restores that have led to this cluster, as ``object_store.lineage`` writes them."""

    def after_leaving(self, folder: str) -> StoreLineage:
        return StoreLineage(former_folder=folder or self.former_folder, origins=self.origins)


@message(api_key=None, kind="data", versions="0", flexible="0+")
class BeginTurn:
    """The cluster is about to store this turn. It has no effect unless the turn is the next one in its folder."""

    folder: str = field(String, "0+")
    turn: int = field(Int64, "0+")
    writer: str = field(String, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class MissFolder:
    """A node finds nothing of the cluster's folder in the store."""

    node_id: int = field(Int32, "0+")


def segment_key(
    folder: str, topic_id: bytes, partition: int, segment_id: int, generation: int, index: int, chance: str
) -> str:
    """The key for an upload that begins at this index of the metadata log."""
    return f"{folder}/{SEGMENTS}/{topic_id.hex()}-{partition}/{segment_id:010}-{generation}-{index}-{chance}"


def begun_at(key: str) -> int:
    """The index in a segment's key; -1 for any other key."""
    parts = key.rpartition("/")[2].split("-")
    is_valid = len(parts) == 4 and parts[2].isascii() and parts[2].isdigit() and len(parts[2]) <= MAX_INDEX_DIGITS
    return int(parts[2]) if is_valid else -1


def segment_in(key: str) -> tuple[bytes, int, int]:
    """The topic id, the partition and the segment id in a segment's key. Raises ValueError for any other key."""
    *_, partition, name = key.split("/")
    topic_id, index = partition.split("-")
    return bytes.fromhex(topic_id), int(index), int(name.partition("-")[0])


def is_in_folder(key: str, folder: str) -> bool:
    return bool(folder) and key.startswith(f"{folder}/")
