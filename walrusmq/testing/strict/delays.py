"""The names of a strict broker's delays, which of them a broker has, and what code should do about each."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import NamedTuple

ANY_LIBRARY = ""
TOPIC_EXAMPLES = {
    "confluent-kafka": "docs/guides/green-tests.md#wait-for-topics-with-confluent-kafka",
    "kafka-python": "docs/guides/green-tests.md#wait-for-topics-with-kafka-python",
    "aiokafka": "docs/guides/green-tests.md#wait-for-topics-with-aiokafka",
    "walrusmq": "docs/guides/green-tests.md#wait-for-topics-with-walrusmq",
    "apache-kafka-java": "docs/guides/green-tests.md#wait-for-topics-in-java",
    "kgo": "docs/guides/green-tests.md#wait-for-topics-in-go",
    "kafkajs": "docs/guides/green-tests.md#wait-for-topics-in-javascript",
    ANY_LIBRARY: "docs/guides/green-tests.md#wait-for-topics",
}
RECORD_EXAMPLES = {
    "confluent-kafka": "docs/guides/green-tests.md#wait-for-records-with-confluent-kafka",
    "kafka-python": "docs/guides/green-tests.md#wait-for-records-with-kafka-python",
    "aiokafka": "docs/guides/green-tests.md#wait-for-records-with-aiokafka",
    "walrusmq": "docs/guides/green-tests.md#wait-for-records-with-walrusmq",
    ANY_LIBRARY: "docs/guides/green-tests.md#wait-for-records",
}
ACKS_EXAMPLES = {
    "confluent-kafka": "docs/guides/green-tests.md#wait-for-all-replicas-with-confluent-kafka",
    "kafka-python": "docs/guides/green-tests.md#wait-for-all-replicas-with-kafka-python",
    "aiokafka": "docs/guides/green-tests.md#wait-for-all-replicas-with-aiokafka",
    "walrusmq": "docs/guides/green-tests.md#wait-for-all-replicas-with-walrusmq",
    ANY_LIBRARY: "docs/guides/green-tests.md#wait-for-all-replicas",
}
RARE_ON_ONE_NODE = "Late listings are rare on one Kafka node: expect them on a Kafka of several nodes."


class Delay(StrEnum):
    """A difference between a strict broker and any other, which can be turned off by its name."""

    NEW_TOPICS = "new-topics"
    DELETED_TOPICS = "deleted-topics"
    FIRST_REBALANCE = "first-rebalance"
    HEARTBEATS = "heartbeats"
    TRANSACTIONS = "transactions"
    REPLICATION = "replication"
    SEGMENTS = "segments"
    EXPIRY = "expiry"
    SHARE_GROUPS = "share-groups"
    LIMITS = "limits"


class Remedy(NamedTuple):
    """What code should do about a delay."""

    advice: str
    examples: Mapping[str, str]
    """Links into the manual, by how a library's name begins. The last is for `ANY_LIBRARY`."""

    def link(self, library: str) -> str:
        """Where the example for a client's library is."""
        return next(link for known, link in self.examples.items() if library.startswith(known))


REMEDIES = {
    Delay.NEW_TOPICS: Remedy(
        "create each topic before you use it, and wait until it is listed with all its partitions. If a request then "
        f"gets NOT_LEADER_OR_FOLLOWER, also wait until a look-up of their offsets succeeds. {RARE_ON_ONE_NODE}",
        TOPIC_EXAMPLES,
    ),
    Delay.DELETED_TOPICS: Remedy(
        f"after deleting a topic, wait until it is no longer listed. {RARE_ON_ONE_NODE}", TOPIC_EXAMPLES
    ),
    Delay.FIRST_REBALANCE: Remedy(
        "poll until the expected records have come, and not until a poll is empty. Read from the earliest offset, or "
        "send only once the consumer has its positions.",
        RECORD_EXAMPLES,
    ),
    Delay.HEARTBEATS: Remedy(
        "allow 5 s for each change of the group, and 45 s to replace a member that wasn't closed.",
        {ANY_LIBRARY: "docs/guides/green-tests.md#wait-for-heartbeats"},
    ),
    Delay.TRANSACTIONS: Remedy(
        "after a commit, poll until its records or offsets show, and don't rely on the first look.", RECORD_EXAMPLES
    ),
    Delay.REPLICATION: Remedy(
        "send with acks=all, or expect records to show late and to be lost with their leader. Only a Kafka of several "
        "nodes has this delay.",
        ACKS_EXAMPLES,
    ),
    Delay.SEGMENTS: Remedy(
        "send another record after segment.ms, and don't expect compaction or retention to reach that one.",
        {ANY_LIBRARY: "docs/guides/green-tests.md#close-the-newest-segment"},
    ),
    Delay.EXPIRY: Remedy(
        "give the topic a retention.ms that covers its oldest timestamps, and commit at least once a week.",
        {ANY_LIBRARY: "docs/guides/green-tests.md#outlast-expiry"},
    ),
    Delay.SHARE_GROUPS: Remedy(
        "give the group share.auto.offset.reset=earliest, share.isolation.level=read_committed and a dead-letter "
        "topic. With Kafka's defaults, it skips waiting jobs, runs aborted ones, and drops those that keep failing.",
        {ANY_LIBRARY: "docs/guides/green-tests.md#configure-a-share-group"},
    ),
    Delay.LIMITS: Remedy(
        "ask only for what Kafka accepts, as the refusal says.",
        {ANY_LIBRARY: "docs/guides/green-tests.md#keep-to-the-limits"},
    ),
}


class Choice(NamedTuple):
    """What a broker's arguments, a test's mark or a project say about strictness. None leaves it to the next."""

    is_strict: bool | None = None
    exceptions: frozenset[Delay] | None = None

    @classmethod
    def checked(cls, strict: object, strict_except: str | Iterable[str] | None) -> Choice:
        """Raises TypeError, and ValueError for an unknown name."""
        if not isinstance(strict, bool | None):
            raise TypeError(f"strict must be True or False, not {strict!r}")
        return cls(strict, None if strict_except is None else delays_named(strict_except))


def chosen_delays(*choices: Choice) -> frozenset[Delay]:
    """The delays that a broker has. The first choice that says something wins."""
    is_strict = next((choice.is_strict for choice in choices if choice.is_strict is not None), False)
    exceptions = next((choice.exceptions for choice in choices if choice.exceptions is not None), frozenset[Delay]())
    return frozenset(Delay) - exceptions if is_strict else frozenset()


def delays_named(names: str | Iterable[str]) -> frozenset[Delay]:
    """Read names, of which one text may have several. Raises TypeError and ValueError."""
    texts = list(names) if isinstance(names, Iterable) and not isinstance(names, str) else [names]
    if not all(isinstance(text, str) for text in texts):
        raise TypeError(f'strict_except lists the names of delays, such as ["new-topics"], not {names!r}')

    words = [word for text in texts for word in text.replace(",", " ").split()]
    if unknown := [word for word in words if word not in list(Delay)]:
        raise ValueError(f"a strict broker has no delay {unknown[0]!r}; there are: {', '.join(Delay)}")
    return frozenset(map(Delay, words))


def in_order(delays: Iterable[str]) -> list[str]:
    """The names of some delays, in the order of the manual."""
    wanted = set(delays)
    return [delay.value for delay in Delay if delay in wanted]


NO_MARK = Choice()


@dataclass(slots=True)
class StrictnessSources:
    """Decides whether a broker is strict. The first that says something wins: its arguments, the mark, the project."""

    arguments: Choice
    project: Choice
    """As it was when the broker was created."""
    are_arguments_options: bool = False
    """A broker that all tests share has pytest's options as its arguments. A test's mark wins over those."""

    def delays(self, mark: Choice = NO_MARK) -> frozenset[Delay]:
        """The delays during a test with this mark."""
        if self.are_arguments_options:
            return chosen_delays(mark, self.arguments, self.project)
        return chosen_delays(self.arguments, mark, self.project)
