"""Tracks which dead letters ``walrusmq redrive`` has settled. ``protocol/dead_letters.py`` has the stored form."""

from dataclasses import replace
from typing import NamedTuple

from walrusmq.cli.parsing.commands import Failed
from walrusmq.cli.redrive.dead_letters import failed_group
from walrusmq.client import Admin, Record, TopicPartition
from walrusmq.client.admin import offset_queries
from walrusmq.protocol.cursors import REDRIVE_CURSOR
from walrusmq.protocol.dead_letters import MAX_CURSOR_CHARACTERS, RedriveCursor

LARGEST_OFFSET = 2**63 - 1


class Choice(NamedTuple):
    """Which of the waiting dead letters a run takes."""

    group: str | None = None
    offsets: frozenset[int] = frozenset()

    def has(self, dead_letter: Record) -> bool:
        """Whether it takes this one."""
        if self.offsets and dead_letter.offset not in self.offsets:
            return False
        return self.group is None or failed_group(dead_letter) == self.group


class Progress:
    """One run's way through one partition. Give each record to `advance`, `leave` or `settle`, in order."""

    def __init__(self, where: TopicPartition, cursor: RedriveCursor, end: int, choice: Choice) -> None:
        self.where = where
        self.cursor = cursor
        self.start = cursor.offset
        self.end = min(end, max(max(choice.offsets) + 1, cursor.reach)) if choice.offsets else end
        self.has_changed = False
        """Whether the cursor has changed since the last commit."""
        self._choice = choice
        self._has_left_any = False

    def is_settled(self, dead_letter: Record) -> bool:
        """Whether a dead letter has been sent back, or passed over."""
        return self.cursor.is_settled(dead_letter.offset, failed_group(dead_letter) if self.cursor.groups else None)

    def is_due(self, dead_letter: Record) -> bool:
        """Whether a dead letter waits, and this run takes it."""
        return not self.is_settled(dead_letter) and self._choice.has(dead_letter)

    def advance(self, dead_letter: Record) -> None:
        """Go past a dead letter that an earlier run has settled."""
        if not self._has_left_any:
            self.cursor.offset = dead_letter.offset + 1
            self.cursor.settled_ahead = max(0, self.cursor.settled_ahead - 1)
            self.has_changed = True

    def leave(self) -> None:
        """Go past a dead letter that keeps waiting."""
        self._has_left_any = True

    def settle(self, dead_letter: Record, *, has_returned: bool) -> None:
        """Note that a chosen dead letter no longer waits. ``has_returned`` says that its own topic has it again."""
        cursor = self.cursor
        after = dead_letter.offset + 1
        self.has_changed = True
        if not has_returned:
            cursor.returned_from = max(cursor.returned_from, after)

        if not self._has_left_any:
            cursor.offset = after
            return

        cursor.settled_ahead += 1
        if self._choice.offsets:
            cursor.chosen.add(dead_letter.offset)
        else:
            assert self._choice.group is not None, "otherwise no dead letter is left"
            cursor.groups[self._choice.group] = after

    def check_room(self) -> None:
        """Raise Failed if the cursor might have no room for this run. So nothing is sent that it would forget."""
        groups = {} if self._choice.group is None else {self._choice.group: LARGEST_OFFSET}
        fullest = replace(
            self.cursor,
            groups=self.cursor.groups | groups,
            chosen=self.cursor.chosen | self._choice.offsets,
            settled_ahead=LARGEST_OFFSET,
            returned_from=LARGEST_OFFSET,
        )
        if self._choice != Choice() and len(fullest.metadata()) + len(str(LARGEST_OFFSET)) > MAX_CURSOR_CHARACTERS:
            raise Failed(
                f"too many letters of {self.where} would be out of turn. "
                f"First send or --discard those from offset {self.start} on, without --group and --offset"
            )

    async def commit(self, admin: Admin) -> None:
        """Store the cursor. Raises a ClientError."""
        await offset_queries.commit(admin, REDRIVE_CURSOR, self.where, self.cursor.offset, self.cursor.metadata())
        self.has_changed = False


async def fetch_cursors(admin: Admin) -> dict[TopicPartition, RedriveCursor]:
    """The stored cursors of all topics. Raises a ClientError."""
    commits = await offset_queries.fetch_commits(admin, REDRIVE_CURSOR)
    return {where: RedriveCursor.of(*commit) for where, commit in commits.items()}


def within(cursor: RedriveCursor | None, first: int, last: int) -> RedriveCursor:
    """The cursor for a partition that now has the offsets from ``first`` to ``last``."""
    if cursor is None or cursor.reach > last:
        return RedriveCursor(first, returned_from=first)
    return replace(cursor, offset=max(cursor.offset, first), returned_from=max(cursor.returned_from, first))
