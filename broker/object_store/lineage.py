"""What a snapshot says about itself: who wrote it, what it descends from, and the defaults of its topics. No I/O."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import NamedTuple

MAX_ORIGINS = 20
"""How many restores a cluster remembers."""


class Origin(NamedTuple):
    """A restore."""

    command_url: str
    """What ``--restore`` was given."""
    other_url: str
    """The old cluster's URL, unless the new one has the same."""
    snapshot: str
    """The key of the snapshot that was restored."""
    passed: str
    """The key of the newest snapshot that was asked for. It differs from ``snapshot`` if it was damaged."""
    is_whole: bool
    """Whether nothing was missing."""
    last_upload: int
    """What `old_folders.last_upload_in` gave for the snapshot's folder."""

    @property
    def folder(self) -> str:
        return self.snapshot.partition("/")[0]


class Description(NamedTuple):
    """The line at the start of a snapshot. Snapshots of earlier releases lack it."""

    writer: str
    """The name under which its cluster had the turn."""
    parent: str
    """The key of the snapshot before it in its folder, if any."""
    former_folder: str
    """The folder that its cluster has left to a copy of itself, or to its original."""
    origins: Sequence[Origin]
    """The oldest first."""
    topic_defaults: Mapping[str, str]
    """The value of each topic config, for the topics that don't set it."""

    def encode(self) -> str:
        """One line."""
        return json.dumps({**self._asdict(), "origins": encode_origins(self.origins)})

    @classmethod
    def decode(cls, line: bytes) -> Description:
        """Fields of later versions are passed over. Raises ValueError, KeyError, TypeError."""
        fields = json.loads(line)
        return cls(*(fields[name] for name in cls._fields))._replace(origins=decode_origins(fields["origins"]))


def encode_origins(origins: Sequence[Origin]) -> str:
    return json.dumps([each._asdict() for each in origins[-MAX_ORIGINS:]]) if origins else ""


def decode_origins(text: str) -> list[Origin]:
    return [Origin(*(each[name] for name in Origin._fields)) for each in json.loads(text or "[]")]
