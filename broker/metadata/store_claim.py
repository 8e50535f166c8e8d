"""The metadata about the object store: the folder in which the cluster writes, and the keys of its segments.

A *turn* is a numbered object in that folder, which keeps a cluster and its clone from both using the folder
(see ``object_store.turns``).
"""

from typing import NamedTuple

from walrusmq.protocol.primitives import Int32, Int64, String
from walrusmq.protocol.schema import field, message

SEGMENTS = "segments"
TAILS = "tails"
KEY_PARTS = 4
"""How many parts a segment's key has, between slashes."""
MAX_INDEX_DIGITS = 18


class StoreClaim(NamedTuple):
    """The cluster's place in the object store. An empty string means that the value isn't chosen yet."""

    owner: str = ""
    """The cluster may use a store only if the object named ``owner`` in it contains this text."""
    folder: str = ""
    """The only folder of the store in which the cluster writes and deletes."""
    cutoff_index: int = 0
    """Uploads that began before this index of the metadata log are refused: their objects may have been deleted."""
    snapshot_index: int = 0
    """A restore finds the tails that were recorded up to this index of the metadata log. See `RecordSnapshot`."""

    def admits(self, key: str) -> bool:
        """Whether the metadata may begin to refer to this object."""
        return is_in_folder(key, self.folder) and begun_at(key) >= self.cutoff_index


@message(api_key=None, kind="data", versions="0", flexible="0+")
class ClaimStore:
    """Choose the owner if there is none, replace the folder if it is ``replaced_folder``, and raise the cutoff."""

    owner: str = field(String, "0+")
    folder: str = field(String, "0+")
    replaced_folder: str = field(String, "0+")
    floor: int = field(Int64, "0+")
    """The new `StoreClaim.cutoff_index`. This stored field, like the snapshot's ``store_floor``, has an older name."""


def advance_claim(claim: StoreClaim, command: ClaimStore) -> StoreClaim:
    """The claim after the command."""
    folder = command.folder if command.folder and command.replaced_folder == claim.folder else claim.folder
    cutoff_index = max(claim.cutoff_index, command.floor)
    return claim._replace(owner=claim.owner or command.owner, folder=folder, cutoff_index=cutoff_index)


class StoreLineage(NamedTuple):
    """The cluster's origin, and the state that distinguishes it from its clones. Used with `Feature.STORE_TURNS`."""

    turn: int = 0
    """The number of the last turn that was begun in the folder: see ``object_store.turns``."""
    writer: str = ""
    """The random text that this cluster writes into that turn's object."""
    missed_by: tuple[int, ...] = ()
    """The nodes that have found the folder empty since that turn."""
    former_folder: str = ""
    """The folder that the cluster has abandoned, because its clone or its original may be using it."""
    origins: str = ""
    """The restores that have led to this cluster, as ``object_store.lineage`` writes them."""

    def after_leaving(self, folder: str) -> StoreLineage:
        return StoreLineage(former_folder=folder or self.former_folder, origins=self.origins)


@message(api_key=None, kind="data", versions="0", flexible="0+")
class BeginTurn:
    """The cluster is about to write this turn's object. Ignored unless it is the next turn in the current folder."""

    folder: str = field(String, "0+")
    turn: int = field(Int64, "0+")
    writer: str = field(String, "0+")


@message(api_key=None, kind="data", versions="0", flexible="0+")
class MissFolder:
    """A node reports that the cluster's folder in the store is empty or missing."""

    node_id: int = field(Int32, "0+")


def segment_key(
    folder: str, topic_id: bytes, partition: int, segment_id: int, generation: int, index: int, chance: str
) -> str:
    """The key for an upload that begins at this index of the metadata log."""
    return f"{folder}/{SEGMENTS}/{topic_id.hex()}-{partition}/{segment_id:010}-{generation}-{index}-{chance}"


def tail_key(
    folder: str, topic_id: bytes, partition: int, segment_id: int, position: int, index: int, chance: str
) -> str:
    """Like `segment_key`, for the tail that begins at this byte of the segment."""
    return f"{folder}/{TAILS}/{topic_id.hex()}-{partition}/{segment_id:010}-{position}-{index}-{chance}"


def begun_at(key: str) -> int:
    """The index of the metadata log at which a segment's upload began, read from its key. -1 for any other key."""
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
