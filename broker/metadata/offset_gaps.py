"""Finds the offsets of a partition that lie in no segment. They have no records, so lag and backlog exclude them."""

from bisect import bisect_right
from operator import itemgetter
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image_parts import PartitionImage
    from walrusmq.protocol.gaps import Gaps


def gaps_of(partition: PartitionImage, offset: int = 0) -> Gaps:
    """The gaps of a partition that end after ``offset``."""
    gaps = partition.summary.gaps
    return gaps[bisect_right(gaps, offset, key=itemgetter(1)) :]
