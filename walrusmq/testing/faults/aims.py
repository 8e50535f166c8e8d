"""Aims a fault at some requests of its type: those of one topic, partition, group or client."""

from collections.abc import Callable, Iterator
from copy import copy
from typing import Any, NamedTuple

from walrusmq.broker.handlers.context import Context
from walrusmq.protocol.messages import API_BY_KEY, Api
from walrusmq.protocol.schema import schema_of

__tracebackhide__ = True

GROUP_KEY_TYPE = 0
#: The request types that each argument can aim at. All requests have a client id.
WITH_PARTITIONS = (
    "Produce",
    "Fetch",
    "ListOffsets",
    "OffsetCommit",
    "OffsetFetch",
    "AddPartitionsToTxn",
    "TxnOffsetCommit",
    "ShareFetch",
    "ShareAcknowledge",
)
WITH_TOPICS = (*WITH_PARTITIONS, "Metadata", "CreateTopics", "DeleteTopics")
WITH_GROUPS = (
    "OffsetCommit",
    "OffsetFetch",
    "FindCoordinator",
    "JoinGroup",
    "Heartbeat",
    "LeaveGroup",
    "SyncGroup",
    "AddOffsetsToTxn",
    "TxnOffsetCommit",
    "ConsumerGroupHeartbeat",
    "ShareGroupHeartbeat",
    "ShareFetch",
    "ShareAcknowledge",
)
#: The names that requests have for their list of topics, a topic's list of partitions, and a partition's index.
TOPIC_LISTS = ("topic_data", "topics", "topic_names", "v3_and_below_topics")
PARTITION_LISTS = ("partition_data", "partitions", "partition_indexes")
INDEXES = ("index", "partition", "partition_index")

type Chooses = Callable[[str, int | None], bool]
"""Chooses parts of a request, by topic and partition. The partition is None if the request names whole topics."""


class RequestFilter(NamedTuple):
    """What a request must be about. None matches anything."""

    topic: str | None = None
    partition: int | None = None
    group: str | None = None
    client_id: str | None = None

    def __str__(self) -> str:
        return "".join(f", {name}={value!r}" for name, value in self._asdict().items() if value is not None)

    @property
    def is_for_parts(self) -> bool:
        """Whether it may match only some topics or partitions of a request."""
        return self.topic is not None or self.partition is not None

    def check(self, request: str) -> None:
        """Raise TypeError or ValueError if no request of this type could ever match."""
        given = {name: value for name, value in self._asdict().items() if value is not None}
        for name, value in given.items():
            if name == "partition" and type(value) is not int:
                raise TypeError(f"partition must be a number, not {value!r}")
            if name != "partition" and type(value) is not str:
                raise TypeError(f"{name} must be text, not {value!r}")

        if self.partition is not None and self.partition < 0:
            raise ValueError(f"partitions are numbered from 0, so there is no partition {self.partition}")

        possible = {"topic": WITH_TOPICS, "partition": WITH_PARTITIONS, "group": WITH_GROUPS}
        usable = [name for name, requests in possible.items() if request in requests] + ["client_id"]
        for name in given:
            if name not in usable:
                raise ValueError(f"a {request} request names no {name}: aim at it with {'= or '.join(usable)}=")

    def chooses(self, topic: str, partition: int | None) -> bool:
        """Whether it is aimed at this part of a request."""
        return self.topic in (None, topic) and self.partition in (None, partition)

    def hits(self, request: Any, context: Context) -> bool:
        """Whether it is aimed at any part of this request."""
        if self.client_id not in (None, context.client_id):
            return False
        if self.group is not None and self.group not in groups_of(request):
            return False
        if not self.is_for_parts:
            return True
        return any(self.chooses(topic, partition) for topic, partition in partitions_of(request, context))


def api_of(request: Any) -> Api:
    """A request's type."""
    return API_BY_KEY[schema_of(type(request)).api_key or 0]


def api_name(request: Any) -> str:
    """Kafka's name for a request's type."""
    return api_of(request).name


def topic_name(topic: Any, context: Context) -> str:
    """The name of a topic that is given by its name, its id, or a struct with one of them. Empty for an unknown id."""
    if not isinstance(topic, str | bytes):
        topic = getattr(topic, "name", "") or getattr(topic, "topic", "") or getattr(topic, "topic_id", "")
    if isinstance(topic, str):
        return topic
    known = context.node.image.topic(topic)
    return "" if known is None else known.name


def partitions_of(request: Any, context: Context) -> Iterator[tuple[str, int | None]]:
    """The topics and partitions that a request is about, including those that only its session lists."""
    match api_name(request):
        case "Fetch":
            yield from fetch_offsets(request, context)
            return
        case "ShareFetch":
            if session := context.node.shares().sessions.find(request.group_id, request.member_id):
                for topic_id, index in session.partitions:
                    yield topic_name(topic_id, context), index

    for topic in topics_in(request):
        name = topic_name(topic, context)
        field = _field_among(topic, PARTITION_LISTS)
        if field is None:
            yield name, None
        else:
            for partition in getattr(topic, field):
                yield name, _index(partition)


def topics_in(request: Any) -> Iterator[Any]:
    """The topics that a request lists. OffsetFetch may have a list for each group."""
    for struct in (request, *getattr(request, "groups", ())):
        for field in TOPIC_LISTS:
            yield from getattr(struct, field, None) or ()


def fetch_offsets(request: Any, context: Context) -> dict[tuple[str, int], int]:
    """Where a Fetch request reads each of its partitions. In a session, it names only those that have changed."""
    offsets = {}
    if request.session_epoch > 0 and (session := context.node.fetches.sessions.find(request.session_id)):
        for cached in session.subscription.partitions.values():
            offsets[topic_name(cached.topic, context), cached.index] = cached.fetch_offset

    for topic in request.topics:
        for partition in topic.partitions:
            offsets[topic_name(topic, context), partition.partition] = partition.fetch_offset

    for topic in request.forgotten_topics_data:
        for index in topic.partitions:
            offsets.pop((topic_name(topic, context), index), None)
    return offsets


def part_of(request: Any, context: Context, chooses: Chooses) -> Any | None:
    """A copy of a request with only the chosen topics and partitions. None if it has none of them."""
    part = copy(request)
    fields = [field for field in TOPIC_LISTS if getattr(request, field, None)]
    for field in fields:
        topics = [_part_of_topic(topic, topic_name(topic, context), chooses) for topic in getattr(request, field)]
        setattr(part, field, [topic for topic in topics if topic is not None])

    has_topics = any(getattr(part, field) for field in fields)
    return part if has_topics else None


def _part_of_topic(topic: Any, name: str, chooses: Chooses) -> Any | None:
    if (field := _field_among(topic, PARTITION_LISTS)) is None:
        return topic if chooses(name, None) else None
    part = copy(topic)
    setattr(part, field, [partition for partition in getattr(topic, field) if chooses(name, _index(partition))])
    return part if getattr(part, field) else None


def _field_among(struct: object, names: tuple[str, ...]) -> str | None:
    return next((name for name in names if hasattr(struct, name)), None)


def _index(partition: Any) -> int:
    index: int = partition if isinstance(partition, int) else getattr(partition, _field_among(partition, INDEXES) or "")
    return index


def groups_of(request: Any) -> list[str]:
    """The groups that a request names. Its type must be in `WITH_GROUPS`."""
    if api_name(request) == "FindCoordinator":
        return (request.coordinator_keys or [request.key]) if request.key_type == GROUP_KEY_TYPE else []
    return [group.group_id for group in getattr(request, "groups", None) or [request]]
