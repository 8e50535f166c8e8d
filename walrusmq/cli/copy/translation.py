"""Finds the target's offset for a group's offset on the source, also after a topic has changed its direction."""

from typing import NamedTuple

from walrusmq.cli.copy.chains import SOURCE, TARGET, Chain
from walrusmq.cli.copy.topic_copy import TopicCopy
from walrusmq.client.metadata import TopicPartition


class Translated(NamedTuple):
    """The offset, unless none is safe, and what is wrong with it."""

    offset: int | None
    problem: str = ""


class Translation:
    """An offset is looked up in the copy that was the last to begin before it, whichever its direction."""

    def __init__(self, topic: TopicCopy) -> None:
        self._topic = topic
        self._copies = {copy.where: copy for copy in topic.copies}
        self._earlier = topic.earlier

    def of(self, where: TopicPartition, offset: int) -> Translated:
        """Translate an offset of the source."""
        topic, earlier = self._topic, self._earlier
        if topic.ours and topic.state.divergence:
            return Translated(None, f"{topic.name} has diverged, so its offsets may stand for other records")

        unmatched = Translated(None, f"the target has no record that matches its offset in {where}")
        copy = self._copies.get(where)
        if earlier and where.partition in earlier.chains:
            other = earlier.chains[where.partition].before(offset, TARGET)
            if _is_later(other, topic.chain(where.partition), offset):
                is_copied = other.last.room > 0 or offset <= other.last.target_offset
                return Translated(other.back(offset)) if is_copied else unmatched
            if copy is None:
                return unmatched

        if copy is None:
            return Translated(None, f"{where} isn't copied yet")
        if earlier and earlier.may_skip_late_records(where.partition, offset):
            return Translated(None, f"it would skip the late records of {where}. Let it read them on the source first")

        is_ahead = topic.usable(where, offset) > copy.position
        problem = f"it is past the copied records of {where}, so it may read some again" if is_ahead else ""
        return Translated(min(copy.chain.before(offset, SOURCE).forth(offset), copy.target_end), problem)


def _is_later(other: Chain, own: Chain | None, offset: int) -> bool:
    """Whether the chain of the other direction is the one that begins last before an offset of the source."""
    if own is None:
        return True

    first = own.before(offset, SOURCE).first
    if (first.source_offset < offset) != (other.first.target_offset < offset):
        return other.first.target_offset < offset
    return (other.first.turn > first.turn) == (first.source_offset < offset)
