"""Finds the offsets of a partition that lie in no segment. They have no records, so lag and backlog exclude them."""

from __future__ import annotations

from bisect import bisect_right
from operator import attrgetter
from typing import TYPE_CHECKING

from walrusmq.client.gaps import Gaps, gaps_around

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image_parts import PartitionImage


def gaps_of(partition: PartitionImage, offset: int = 0) -> Gaps:
    """The gaps of a partition. They are only valid at or after ``offset``."""
    sealed = partition.sealed[bisect_right(partition.sealed, offset, key=attrgetter("end_offset")) :]
    return gaps_around(map(attrgetter("first_offset", "end_offset"), sealed), partition.open.first_offset)
