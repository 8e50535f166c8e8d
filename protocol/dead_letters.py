"""WalrusMQ only: what the broker, the clients and ``walrusmq redrive`` store about dead letters."""

import json
from dataclasses import dataclass, field
from typing import Self

from walrusmq.protocol.cursors import CURSOR_METADATA

HOLDS_DEAD_LETTERS = "walrus.dead.letters"
"""The topic config which says that the topic's records wait for ``walrusmq redrive``."""

QUEUE_PREFIX = "__dlq.errors."
"""The headers that a queue adds to a dead letter begin with this (KIP-1191). The next four are our own."""
TOPIC_ID = f"{QUEUE_PREFIX}topic.id"
TIMESTAMP = f"{QUEUE_PREFIX}timestamp"
"""With `TOPIC_ID`, it tells the job from a later record at its offset. It is missing if the job couldn't be read."""
IS_WHOLE = f"{QUEUE_PREFIX}whole"
"""``true`` if the dead letter has its job's key, value and headers, and ``false`` if it has none of them."""
ERROR = f"{QUEUE_PREFIX}error"
"""The worker's last error, if it has sent one. It may quote the job, so only a whole dead letter has it."""

MAX_CURSOR_CHARACTERS = 4000
"""An offset's metadata may have 4,096 by default."""


@dataclass(slots=True)
class RedriveCursor:
    """Which dead letters of a partition are *settled*: sent back, or passed over. The others wait.

    ``offset`` is a committed offset, and the rest is its metadata. So a reset of the offset resets all.
    """

    offset: int = 0
    """All dead letters before it are settled."""
    groups: dict[str, int] = field(default_factory=dict)
    """The same for single groups' dead letters, where those are further."""
    chosen: set[int] = field(default_factory=set)
    """The offsets of single settled ones beyond that."""
    settled_ahead: int = 0
    """How many from ``offset`` on are settled."""
    returned_from: int = 0
    """The settled dead letters from this offset on have all gone back to their own topics."""

    @classmethod
    def of(cls, offset: int, metadata: str) -> Self:
        """Read a commit. Metadata that somebody else has written says nothing."""
        plain = cls(offset, returned_from=offset)
        if len(metadata) > MAX_CURSOR_CHARACTERS or not metadata.startswith(CURSOR_METADATA):
            return plain

        try:
            stored = json.loads(metadata.removeprefix(CURSOR_METADATA))
            groups, chosen = dict(stored["groups"]), set(stored["chosen"])
            at, ahead, returned_from = stored["offset"], stored["ahead"], stored["returned_from"]
        except ValueError, TypeError, KeyError, RecursionError:
            return plain

        numbers = (*groups.values(), *chosen, ahead, returned_from)
        if at != offset or not all(type(number) is int and 0 <= number < 2**63 for number in numbers):
            return plain  # some tools keep the metadata when they move an offset
        return cls(offset, groups, chosen, ahead, returned_from)

    def metadata(self) -> str:
        """The text to commit with ``offset``."""
        stored = {
            "offset": self.offset,
            "groups": {group: end for group, end in self.groups.items() if end > self.offset},
            "chosen": sorted(offset for offset in self.chosen if offset >= self.offset),
            "ahead": self.settled_ahead,
            "returned_from": self.returned_from,
        }
        return CURSOR_METADATA + json.dumps(stored, separators=(",", ":"))

    @property
    def reach(self) -> int:
        """No dead letter from this offset on is settled."""
        return max([self.offset, *self.groups.values(), *(offset + 1 for offset in self.chosen)])

    def is_settled(self, offset: int, group: str | None) -> bool:
        """Whether the dead letter at an offset is settled. ``group`` is the group that it names."""
        return (
            offset < self.offset or offset in self.chosen or (group is not None and offset < self.groups.get(group, 0))
        )
