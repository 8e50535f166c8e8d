"""Finds the target's offset for a group's offset on the source, also after a topic has changed its direction."""

from collections.abc import Collection
from typing import NamedTuple

from walrusmq.cli.copy.chains import SOURCE, TARGET
from walrusmq.cli.copy.topic_copy import TopicCopy
from walrusmq.client.metadata import TopicPartition

type Place = tuple[int, int]
"""A partition's number, and an offset."""


class Translated(NamedTuple):
    """The offset, unless none is safe, and what is wrong with it."""

    offset: int | None
    problem: str = ""


async def translate(topic: TopicCopy, places: Collection[Place]) -> dict[Place, Translated]:
    """An offset is looked up in the copy that was the last to begin before it, whichever its direction."""
    copies = {copy.where.partition: copy for copy in topic.copies}
    earlier = topic.earlier
    earlier_chains = earlier.chains if earlier else {}

    def is_earlier(number: int, offset: int) -> bool:
        if number not in earlier_chains or (chain := topic.chain(number)) is None:
            return number in earlier_chains

        own = chain.before(offset, SOURCE).first
        other = earlier_chains[number].before(offset, TARGET).first
        if (own.source_offset < offset) != (other.target_offset < offset):
            return other.target_offset < offset
        return (other.turn > own.turn) == (own.source_offset < offset)

    old = [place for place in places if is_earlier(*place)]
    back = await earlier.translate(old) if earlier else {}

    def translate_one(number: int, offset: int) -> Translated:
        where = TopicPartition(topic.name, number)
        if topic.ours and topic.state.divergence:
            return Translated(None, f"{topic.name} has diverged, so its offsets may stand for other records")
        if (number, offset) in back:
            return Translated(back[number, offset])
        if number not in copies and number not in earlier_chains:
            return Translated(None, f"{where} isn't copied yet")
        if number not in copies or is_earlier(number, offset):
            return Translated(None, f"the target has no record that matches its offset in {where}")
        if earlier and earlier.may_skip_late_records(number, offset):
            return Translated(None, f"it would skip the late records of {where}. Let it read them on the source first")

        copy = copies[number]
        is_ahead = topic.usable(where, offset) > copy.position
        problem = f"it is past the copied records of {where}, so it may read some again" if is_ahead else ""
        return Translated(min(copy.chain.before(offset, SOURCE).forth(offset), copy.target_end), problem)

    return {place: translate_one(*place) for place in places}
