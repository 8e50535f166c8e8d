"""What the journal of ``walrusmq copy`` knows about a whole topic of the target. No I/O."""

import json
from dataclasses import asdict, dataclass, field

from walrusmq.cli.copy.waypoints import TopicKey

FORMAT = 2
_HEAD = b'{"format":%d,' % FORMAT


@dataclass(slots=True, frozen=True)
class TopicState:
    """Each record replaces the topic's previous one."""

    key: TopicKey
    number: int = 0
    """The records are numbered from 1. Of two with the same number, the first one counts."""
    run: str = ""
    holder: str = ""
    """The run that is promoting the topic, or appending its late records. Other runs' waypoints don't count."""
    is_mirror: bool = False
    """Whether the target has refused other producers since the topic's records were last checked."""
    is_promoted: bool = False
    """Whether the topic's last waypoints are final."""
    settings: dict[str, str] | None = None
    """The source's settings when they were last carried over."""
    late_producers: list[int] = field(default_factory=list)
    """The producer ids under which late records were appended."""
    late_ends: dict[str, list[int]] = field(default_factory=dict)
    """By partition: the source's offset after the late records that are known to be appended, and the target's."""

    def encode(self) -> bytes:
        """The value of its record in the journal."""
        return json.dumps({"format": FORMAT, **asdict(self)}, separators=(",", ":")).encode()

    @staticmethod
    def is_in(value: bytes | None) -> bool:
        """Whether a journal record claims to be a state."""
        return value is not None and value.startswith(_HEAD)

    @classmethod
    def decode(cls, value: bytes | None) -> TopicState:
        """Parse the value of a journal record. Raises ValueError."""
        try:
            fields = json.loads(value or b"")
            del fields["format"]
            name, topic_id = fields.pop("key")
            state = cls(key=(name, topic_id), **fields)

            texts = [name, topic_id, *(state.settings or {}).values()]
            ends = [
                offset for source_end, target_end in state.late_ends.values() for offset in (source_end, target_end)
            ]
            numbers = [state.number, *state.late_producers, *ends]
        except (TypeError, KeyError, AttributeError, RecursionError) as error:
            raise ValueError("not a topic's state") from error

        if any(type(text) is not str for text in texts) or any(type(number) is not int for number in numbers):
            raise ValueError("not a topic's state")
        return state
