"""The description in each metadata snapshot in the object store: its cluster's history and topic defaults. No I/O.

A restore uses it to find which of several clusters in a store is the latest.
"""

import json
from collections.abc import Mapping, Sequence
from typing import NamedTuple

MAX_ORIGINS = 20
"""How many restores a cluster remembers."""


class Origin(NamedTuple):
    """One restore in a cluster's history."""

    command_url: str
    """The value of ``--restore``."""
    other_url: str
    """The URL of the old cluster's store. Empty if the new cluster uses the same URL."""
    snapshot: str
    """The key of the snapshot that was restored."""
    passed: str
    """The key of the newest snapshot that ``--restore`` matched. If it was corrupted, ``snapshot`` is an older key."""
    is_whole: bool
    """Whether the restore found all segments."""
    last_upload: int
    """The old cluster's log index at its last upload, as seen by the restore."""

    @property
    def folder(self) -> str:
        return self.snapshot.partition("/")[0]


class StalePartition(NamedTuple):
    """A partition that is older than the snapshot that has it."""

    topic: str
    partition: int
    as_of_ms: int
    """It has what a snapshot of this time promises."""
    first_offset: int
    end_offset: int
    """The offsets that the snapshot should have too."""

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


class Description(NamedTuple):
    """The line at the start of a snapshot. Snapshots of earlier releases lack it."""

    writer: str
    """The content of the cluster's latest turn (see ``turns``)."""
    parent: str
    """The key of the previous snapshot in the same folder, if any."""
    former_folder: str
    """The folder that the cluster has abandoned, because its clone or its original may be using it."""
    origins: Sequence[Origin]
    """The restores that have led to the cluster, oldest first."""
    topic_defaults: Mapping[str, str]
    """The value of each topic config, for the topics that don't set it."""
    stale_partitions: Sequence[StalePartition] | None = None
    """Oldest first. Snapshots before 0.7.0 don't say, and have None."""
    unstored: Sequence[str] = ()
    """The partitions whose latest records a stopping node couldn't upload."""
    is_final: bool = False
    """Whether the whole cluster was stopping, and had paused. Only the `unstored` records can then be missing."""
    copied_ms: int = 0
    """The snapshot has no change from after this time. The time in its name is when it began. 0 before 0.15.0."""
    is_backup: bool = False
    """Whether this is the copy that ``walrusmq backup`` has made."""

    def encode(self) -> str:
        """Encode the description as one line of JSON."""
        return json.dumps({**self._asdict(), "origins": encode_origins(self.origins)})

    @classmethod
    def decode(cls, line: bytes) -> Description:
        """Decode a description, and ignore unknown fields. Raises ValueError, KeyError, TypeError."""
        fields = json.loads(line)
        stale = fields.get("stale_partitions")
        return cls(
            writer=fields["writer"],
            parent=fields["parent"],
            former_folder=fields["former_folder"],
            origins=decode_origins(fields["origins"]),
            topic_defaults=fields["topic_defaults"],
            stale_partitions=None if stale is None else [StalePartition(*values) for values in stale],
            unstored=tuple(fields.get("unstored", ())),
            is_final=fields.get("is_final", False),
            copied_ms=fields.get("copied_ms", 0),
            is_backup=fields.get("is_backup", False),
        )


def encode_origins(origins: Sequence[Origin]) -> str:
    return json.dumps([origin._asdict() for origin in origins[-MAX_ORIGINS:]]) if origins else ""


def decode_origins(text: str) -> list[Origin]:
    return [Origin(*(fields[name] for name in Origin._fields)) for fields in json.loads(text or "[]")]
