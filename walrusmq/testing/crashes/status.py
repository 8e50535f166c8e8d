"""The values that a crash test exchanges with the brokers' process."""

from dataclasses import dataclass, field
from enum import Enum
from signal import Signals
from typing import NamedTuple


class Moment(Enum):
    """When a service is killed, in the words of a failure."""

    BEFORE_COMMIT = "before its first commit"
    AT_COMMIT = "at a commit"
    AT_PRODUCE = "at a Produce request"
    STALLED = "while its output was stalled"
    RANDOM = "at a random moment"


SIGNAL_NAMES = {Signals.SIGTERM: "SIGTERM", Signals.SIGINT: "Ctrl-C"}
"""The signals that ask a service to stop, in the words of a message."""


class Command(NamedTuple):
    """How to start the service."""

    words: list[str]
    cwd: str
    environment: dict[str, str]


class Position(NamedTuple):
    """Where an input is in its topic."""

    partition: int
    offset: int


@dataclass(slots=True)
class Behaviour:
    """What the brokers have seen of the service, in all its runs."""

    library: str = ""
    groups: set[str] = field(default_factory=set)
    """The groups whose offsets in the input topic were fetched or committed."""
    output_topics: set[str] = field(default_factory=set)
    transactional_ids: set[str] = field(default_factory=set)
    commit_offsets: dict[int, int] = field(default_factory=dict)
    """The highest commit in each partition. One that a kill has dropped doesn't count."""
    is_share_group: bool = False
    has_survived: bool = False
    """Whether it has gone on after its kill."""


class Status(NamedTuple):
    """The state of the service's latest run."""

    is_killed: bool
    exit_status: int | None
    has_ended: bool
    """Whether the command's child processes have gone too, as far as that can be seen."""
    is_output_held: bool
    """Whether a stall has caught some of its output."""
    start_offsets: dict[int, int]
    """The partitions that it reads, and where it began. A share group's member doesn't say, and has 0."""
    behaviour: Behaviour
