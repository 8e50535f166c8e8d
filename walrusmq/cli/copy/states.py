"""The states of topics and groups that ``walrusmq copy`` stores in its journal, and all their transitions. No I/O.

A topic:  COPIED <-> MIRROR -> IN_USE or DIVERGED -> PROMOTED. Each step may be left out, and `begun` starts a new turn.
A group:  COPIED <-> MOVED <-> CONTESTED, by which side has committed since the copy last looked.
"""

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from enum import StrEnum
from typing import NamedTuple

from walrusmq.cli.copy.waypoints import TopicKey
from walrusmq.client.raw_batches import Commit

OLD_TOPIC_FORMAT = 2
TOPIC_FORMAT = 3
GROUP_FORMAT = 4
MARK = "walrusmq copy"
"""A copied offset without a text of its own gets this one."""


class Stage(StrEnum):
    """How far a topic has got. The values are stored, and shown by --check."""

    NEW = "not copied"
    """It has no waypoints yet. This isn't stored."""
    REFLECTED = "from the target"
    """The source's journal says that it came from the target, and it has no records of its own yet. Nor is this."""
    COPIED = "copied"
    MIRROR = "mirror"
    """The target has refused other producers since the topic's records were last checked."""
    IN_USE = "in use"
    """Other producers have written to it on the target, although it wasn't promoted."""
    DIVERGED = "diverged"
    """A side has lost or replaced records that were copied."""
    PROMOTED = "promoted"
    """Its last waypoints are final."""

    @property
    def is_fed(self) -> bool:
        """Whether the source's new records are copied."""
        return self in (Stage.COPIED, Stage.MIRROR)


@dataclass(slots=True, frozen=True)
class TopicState:
    """Each record replaces the topic's previous one. A transition that doesn't apply leaves the state as it is."""

    key: TopicKey
    number: int = 0
    """The records are numbered from 1. Of two with the same number, the first one counts."""
    run: str = ""
    holder: str = ""
    """The run that is promoting the topic, or appending its late records. Other runs' waypoints don't count."""
    stage: Stage = Stage.COPIED
    foreign: str = ""
    """Where the records of other producers begin, in words."""
    divergence: str = ""
    """Which copied records differ, in words. No transition clears it."""
    settings: dict[str, str] | None = None
    """The source's settings when they were last carried over."""
    late_producers: list[int] = field(default_factory=list)
    """The producer ids under which late records were appended."""
    late_ends: dict[str, list[int]] = field(default_factory=dict)
    """By partition: the source's offset after the late records that are known to be appended, and the target's."""

    def first_missing(self, partition: int, position: int) -> int:
        """The source's offset of the first record that is neither copied, up to ``position``, nor appended."""
        return self.late_ends.get(str(partition), [position])[0]

    def begun(self) -> TopicState:
        """The topic comes to the target again, after it has gone the other way."""
        is_over = self.stage in (Stage.IN_USE, Stage.PROMOTED)
        return replace(self, stage=Stage.COPIED, foreign="", late_ends={}) if is_over else self

    def closed(self) -> TopicState:
        """The target refuses other producers, and has none of their records."""
        return replace(self, stage=Stage.MIRROR) if self.stage.is_fed else self

    def found_open(self) -> TopicState:
        """Somebody has ended the mirror by hand."""
        return replace(self, stage=Stage.COPIED) if self.stage.is_fed else self

    def used(self, foreign: str) -> TopicState:
        """The target has records of other producers."""
        return replace(self, stage=Stage.IN_USE, foreign=foreign) if self.stage.is_fed else self

    def diverged(self, divergence: str) -> TopicState:
        """Copied records differ. A promoted topic stays promoted."""
        stage = self.stage if self.stage is Stage.PROMOTED else Stage.DIVERGED
        return replace(self, stage=stage, divergence=self.divergence or divergence)

    def promoted(self) -> TopicState:
        """The user has ended the copy."""
        return replace(self, stage=Stage.PROMOTED)

    def encode(self) -> bytes:
        """The value of its record in the journal."""
        return json.dumps({"format": TOPIC_FORMAT, **asdict(self)}, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, value: bytes) -> TopicState:
        """Parse the value of a journal record. Raises ValueError."""
        try:
            fields = json.loads(value)
            if fields.pop("format") == OLD_TOPIC_FORMAT:
                is_mirror, is_promoted = fields.pop("is_mirror"), fields.pop("is_promoted")
                fields["stage"] = Stage.PROMOTED if is_promoted else Stage.MIRROR if is_mirror else Stage.COPIED

            name, topic_id = fields.pop("key")
            state = cls(key=(name, topic_id), stage=Stage(fields.pop("stage")), **fields)
            texts = [name, topic_id, state.foreign, state.divergence, *(state.settings or {}).values()]
            _check_types(texts, [state.number, *state.late_producers], state.late_ends)
        except (TypeError, KeyError, AttributeError, RecursionError) as error:
            raise ValueError("not a topic's state") from error
        return state


class GroupStage(StrEnum):
    """Whose offsets a group has on the target."""

    COPIED = "copied"
    MOVED = "moved"
    """It has committed on the target, and not on the source since. The copy leaves it alone."""
    CONTESTED = "contested"
    """It has gone on at the source after it committed on the target, where it would skip records."""


class Sighting(NamedTuple):
    """What a run sees of a group in one partition."""

    source_offset: int
    wanted: Commit
    """The source's commit, translated."""
    present: Commit | None
    """The target's commit."""
    is_level: bool = False
    """Whether that is known to skip no record, although its offset is greater."""


@dataclass(slots=True, frozen=True)
class GroupState:
    """A group in one topic. Each record replaces the previous one."""

    key: tuple[str, str, str]
    """The name and id of the target's topic, and the group's name."""
    turn: int
    """See `Waypoint.turn`."""
    stage: GroupStage = GroupStage.COPIED
    seen: dict[str, list[int]] = field(default_factory=dict)
    """By partition: its offsets on the source and on the target, when a run last looked."""

    def turned(self, key: tuple[str, str, str]) -> GroupState:
        """What this tells a copy in the other direction. The offsets that the group has left behind are stale."""
        stage = self.stage if self.stage is GroupStage.CONTESTED else GroupStage.COPIED
        return GroupState(key, self.turn + 1, stage, {number: pair[::-1] for number, pair in self.seen.items()})

    def sighted(self, sightings: Mapping[str, Sighting], *, is_marking: bool, has_members: bool) -> GroupState:
        """The state once a run has acted on these sightings. ``has_members`` is about the target.

        A group that goes on at the source is copied again if that only skips records which it has read there.
        """
        own = {
            number: (each, each.present.offset)
            for number, each in sightings.items()
            if each.present and self._is_own(number, each, each.present, is_marking)
        }
        known = {number: self.seen[number] for number in sightings if number in self.seen}
        source_went_on = any(sightings[number].source_offset != pair[0] for number, pair in known.items())
        target_went_on = any(number not in known or at != known[number][1] for number, (_, at) in own.items())
        is_unexplained = self.turn > 0 and not known  # the offsets may be those from before the group left

        if not own:
            stage = GroupStage.COPIED
        elif source_went_on or is_unexplained or (self.stage is GroupStage.CONTESTED and not target_went_on):
            is_ahead = any(at > each.wanted.offset and not each.is_level for each, at in own.values())
            stage = GroupStage.CONTESTED if is_ahead or has_members else GroupStage.COPIED
        else:
            stage = GroupStage.MOVED

        seen = {
            number: [each.source_offset, (each.wanted if is_due(each, stage) else each.present or each.wanted).offset]
            for number, each in sightings.items()
        }
        return replace(self, stage=stage, seen=seen)

    def _is_own(self, number: str, sighting: Sighting, present: Commit, is_marking: bool) -> bool:
        """Whether the group has made a commit on the target itself."""
        if present.metadata == MARK or present == sighting.wanted:
            return False
        if is_marking and sighting.wanted.metadata == MARK:
            return True
        if number in self.seen:
            return self.stage is not GroupStage.COPIED or present.offset != self.seen[number][1]
        return present.offset > sighting.wanted.offset

    def encode(self) -> bytes:
        """The value of its record in the journal."""
        return json.dumps({"format": GROUP_FORMAT, **asdict(self)}, separators=(",", ":")).encode()

    @classmethod
    def decode(cls, value: bytes) -> GroupState:
        """Parse the value of a journal record. Raises ValueError."""
        try:
            fields = json.loads(value)
            name, topic_id, group = fields["key"]
            state = cls((name, topic_id, group), fields["turn"], GroupStage(fields["stage"]), fields["seen"])
            _check_types([*state.key], [state.turn], state.seen)
        except (TypeError, KeyError, AttributeError, RecursionError) as error:
            raise ValueError("not a group's state") from error
        return state


def is_due(sighting: Sighting, stage: GroupStage) -> bool:
    """Whether the copy commits in a partition. A group with offsets of its own gets only those that it lacks."""
    return sighting.present is None or (stage is GroupStage.COPIED and sighting.present != sighting.wanted)


def _check_types(texts: list[str], numbers: list[int], pairs: Mapping[str, list[int]]) -> None:
    numbers = [*numbers, *(offset for first, second in pairs.values() for offset in (first, second))]
    if any(type(text) is not str for text in texts) or any(type(number) is not int for number in numbers):
        raise TypeError("a field has the wrong type")
