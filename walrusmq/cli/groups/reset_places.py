"""Where a reset can move a group, for ``groups reset`` and ``kafka-consumer-groups``. Each has its own words."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from walrusmq.client.metadata import TopicPartition

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.admin.offset_queries import Moment

type Offsets = dict[TopicPartition, int]
type Before = Mapping[TopicPartition, int | None]
"""A group's offsets. A share group may not know one yet."""
type Chosen = Mapping[str, Sequence[int] | None]
"""Partitions by topic. None stands for all of them."""


@dataclass(slots=True)
class Places:
    """Where the chosen partitions begin and end."""

    admin: Admin
    chosen: Chosen
    firsts: Offsets
    ends: Offsets

    @classmethod
    async def find(cls, admin: Admin, chosen: Chosen) -> Places:
        """Raises a ClientError."""
        return cls(admin, chosen, await _find(admin, chosen, "earliest"), await _find(admin, chosen, "latest"))

    async def at(self, moment: Moment) -> Offsets:
        """The offsets at the start, the end or a time. The end stands in for a time after all records."""
        if isinstance(moment, str):
            return self.firsts if moment == "earliest" else self.ends
        return await _find(self.admin, self.chosen, moment)

    def nearest(self, wanted: Offsets) -> Offsets:
        """Move each offset that lies outside its partition to the nearest end."""
        return {where: min(max(offset, self.first(where)), self.ends[where]) for where, offset in wanted.items()}

    def first(self, where: TopicPartition) -> int:
        """A partition that was added between the two questions begins at 0."""
        return self.firsts.get(where, 0)

    def skipped(self, before: Before, after: Offsets) -> Offsets:
        """By how many offsets a move passes over stored records, in each partition where it does."""
        olds = {where: max(before.get(where) or 0, self.first(where)) for where in after}
        return {where: new - olds[where] for where, new in after.items() if new > olds[where]}


async def _find(admin: Admin, chosen: Chosen, moment: Moment) -> Offsets:
    found: Offsets = {}
    for topic, numbers in chosen.items():
        found |= await admin.find_offsets(topic, moment, partitions=numbers)
    return found
