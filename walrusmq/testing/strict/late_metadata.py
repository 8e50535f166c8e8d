"""Shows new topics, new partitions and deletions a moment after the answer to their request.

Kafka's controller answers first. Each broker learns of the change afterwards, and then opens the new partitions. So
requests for the controller, such as CreateTopics, see a change at once. Any other request that could see it

- is answered as before the change: see `earlier_topics`,
- or is refused, if it needs a partition that isn't known or open yet,
- or else waits until the delay is over, as it would on a slow broker. A deleted topic's records can't be served.
"""

import asyncio
import math
from collections.abc import Container, Iterable
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING, Any

from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.server.handling import Unanswered, when_ready
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.runtime.timing import clocks
from walrusmq.testing.faults.aims import api_name, api_of, partitions_of, topic_name, topics_in
from walrusmq.testing.faults.refusals import changeable, refuse_part
from walrusmq.testing.polling import POLL_S
from walrusmq.testing.state.contents import OWN_CLIENT_ID
from walrusmq.testing.strict.delays import Delay
from walrusmq.testing.strict.earlier_topics import (
    UNKNOWN,
    Topic,
    undo_in_configs,
    undo_in_description,
    undo_in_metadata,
)
from walrusmq.testing.strict.notes import note_effect, quoted

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context
    from walrusmq.testing.faults.injection import Handler

LATE_S = 0.25
"""How long a change doesn't show."""
OPENING_S = 0.25
"""How long after that a new partition's leader refuses requests."""
BURST_S = 0.02
"""A partition doesn't open this soon after a refused batch, or the next of its burst might overtake it."""
FIRST_FETCH_WITH_IDS = 13

UNDOES = {
    "Metadata": undo_in_metadata,
    "DescribeTopicPartitions": undo_in_description,
    "DescribeConfigs": undo_in_configs,
}
NEED_LEADER = frozenset(
    {"Produce", "Fetch", "ListOffsets", "DeleteRecords", "OffsetForLeaderEpoch", "DescribeProducers"}
)
NEED_PARTITION = NEED_LEADER | {"OffsetCommit", "TxnOffsetCommit", "AddPartitionsToTxn", "OffsetDelete"}
SEE_DELETIONS = NEED_PARTITION | {
    "OffsetFetch",
    "ShareFetch",
    "ShareAcknowledge",
    "DescribeTopicPartitions",
    "DescribeConfigs",
}
HEARTBEATS = frozenset({"ConsumerGroupHeartbeat", "ShareGroupHeartbeat"})
SEE_ALL_CHANGES = HEARTBEATS | {
    "ConsumerGroupDescribe",
    "ShareGroupDescribe",
    "DescribeShareGroupOffsets",
    "AlterShareGroupOffsets",
    "DeleteShareGroupOffsets",
    "DescribeLogDirs",
    "ListConfigResources",
}


class Kind(Enum):
    """What a request does to a topic."""

    CREATION = auto()
    """Of a topic, or of more partitions."""
    ON_DEMAND = auto()
    """Its partitions open when it shows. Kafka opens them while the client pauses after its first error."""
    DELETION = auto()

    @property
    def delay(self) -> Delay:
        return Delay.DELETED_TOPICS if self is Kind.DELETION else Delay.NEW_TOPICS


@dataclass(slots=True, eq=False)
class Change:
    """One topic's latest change."""

    kind: Kind
    before: Topic | None
    """None for a new topic."""
    shown_s: float = math.inf
    opened_s: float = math.inf

    @property
    def is_hidden(self) -> bool:
        return clocks.steady_s() < self.shown_s

    @property
    def is_over(self) -> bool:
        return clocks.steady_s() >= self.opened_s

    def begin(self) -> None:
        """Count the delay from now."""
        self.shown_s = clocks.steady_s() + LATE_S
        self.opened_s = self.shown_s + (OPENING_S if self.kind is Kind.CREATION else 0)

    def has_added(self, index: int | None) -> bool:
        """Whether a partition is one of the new ones."""
        count_before = 0 if self.before is None else len(self.before.open_segments)
        return self.kind is not Kind.DELETION and (index or 0) >= count_before


class LateMetadata:
    """A `Watcher` for all nodes of a cluster. Each calls it from its own thread."""

    def __init__(self, delays: Container[Delay]) -> None:
        self._delays = delays
        self._requested: dict[str, Change] = {}
        """What the requests in progress may change. Other clients could see that before the response."""
        self._changes: dict[str, Change] = {}

    def show(self, *names: str) -> None:
        """End the delays of these topics, or without a name of all topics."""
        for name in names or [*self._requested.copy(), *self._changes.copy()]:
            self._requested.pop(name, None)
            if (change := self._changes.pop(name, None)) is not None:
                change.shown_s = change.opened_s = -math.inf

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        api = api_name(request)
        if context.client_id == OWN_CLIENT_ID:
            return self._serve_kit(serve, request, context)

        match api:
            case "CreateTopics" | "CreatePartitions":
                return self._change(Kind.CREATION, _names_in(request, context), serve, request, context)
            case "DeleteTopics":
                return self._change(Kind.DELETION, _names_in(request, context), serve, request, context)
            case "Metadata" if request.allow_auto_topic_creation:
                missing = _names_in(request, context) - context.node.image.topics_by_name.keys()
                serve = partial(self._change, Kind.ON_DEMAND, missing, serve)
            case _ if api in NEED_PARTITION:
                serve = self._refusing(serve, request, context)

        if api in UNDOES or api in SEE_DELETIONS or api in SEE_ALL_CHANGES:
            return when_ready(serve(request, context), partial(self._answer, request, context))
        return serve(request, context)

    def _serve_kit(self, serve: Handler, request: Any, context: Context) -> Any:
        """What the kit has done shows at once. A topic that has taken its record is known and open."""
        if api_name(request) not in ("Produce", "CreateTopics", "DeleteTopics"):
            return serve(request, context)

        names = _names_in(request, context)

        def show(response: Any) -> Any:
            for name in names:
                self.show(name)
            return response

        show(None)
        return when_ready(serve(request, context), show)

    def _change(self, kind: Kind, names: Iterable[str], serve: Handler, request: Any, context: Context) -> Any:
        """Serve a request, and remember how it has changed these topics."""
        if kind.delay not in self._delays:
            return serve(request, context)

        self._notice(context)
        known = context.node.image.topics_by_name
        changes = {name: Change(kind, Topic.of(known.get(name))) for name in names if name and not is_internal(name)}
        self._requested.update(changes)

        def conclude(response: Any) -> Any:
            self._notice(context)
            for name, change in changes.items():
                if self._requested.get(name) is change:
                    self._requested.pop(name, None)
                elif self._changes.get(name) is change and change.is_hidden:
                    change.begin()
            return response

        return when_ready(serve(request, context), conclude)

    def _notice(self, context: Context) -> None:
        """Begin the delay of each requested change that has happened, and forget those that are over."""
        for name, change in self._changes.copy().items():
            if change.is_over and self._changes.get(name) is change:
                self._changes.pop(name, None)

        for name, change in self._requested.copy().items():
            if _shape(Topic.of(context.node.image.topics_by_name.get(name))) == _shape(change.before):
                continue

            earlier = self._changes.get(name)
            if earlier is not None and earlier.is_hidden and earlier.kind is not Kind.DELETION:
                change.before = earlier.before
            change.begin()
            self._changes[name] = change
            self._requested.pop(name, None)

    def _current(self, context: Context) -> dict[str, Change]:
        """The recent changes that this client may know of."""
        self._notice(context)
        known = context.node.image.topics_by_name
        return {
            name: change
            for name, change in self._changes.copy().items()
            if (name in known) != (change.kind is Kind.DELETION)  # unless a change without a delay has followed
            and change.kind.delay in self._delays
            and context.access.sees(name)
        }

    def _refusing(self, serve: Handler, request: Any, context: Context) -> Handler:
        """A handler that refuses the request's partitions which aren't known or open yet."""
        changes = self._current(context)
        refused: dict[ErrorCode, set[tuple[str, int | None]]] = {}
        for name, index in partitions_of(request, context) if changes else ():
            change = changes.get(name)
            if change is None or not change.has_added(index) or not (code := _refuse(change, request, context)):
                continue

            refused.setdefault(code, set()).add((name, index))
            text = f"refused {api_name(request)} for a new partition of {quoted(name)}: {code.name}"
            note_effect(Delay.NEW_TOPICS, text, context)

        for code, parts in refused.items():
            serve = partial(_refuse_parts, code, parts, serve)
        return serve

    def _answer(self, request: Any, context: Context, response: Any) -> Any:
        changes = self._current(context)
        if not changes or isinstance(response, Unanswered):
            return response

        if undo := UNDOES.get(api_name(request)):
            earlier = {name: change.before for name, change in changes.items() if change.is_hidden}
            response = changeable(response, context) if earlier else response
            for name in undo(earlier, request, context, response):
                change = changes.pop(name, None)
                if change is not None:  # a request may name a topic twice
                    note_effect(change.kind.delay, _describe(name, change), context)

        awaited = [change for name, change in changes.items() if _gives_away(name, change, request, context, response)]
        return _when_over(awaited, response) if awaited else response


def _refuse(change: Change, request: Any, context: Context) -> ErrorCode:
    """The error for a request that needs one of the change's new partitions, or NONE."""
    api = api_name(request)
    if change.is_hidden and change.before is None:
        return ErrorCode.UNKNOWN_TOPIC_ID if _has_ids(request, context) else UNKNOWN
    if change.is_hidden and api not in NEED_LEADER:
        return UNKNOWN
    if api not in NEED_LEADER:
        return ErrorCode.NONE

    # A client has heard of an added partition from some broker. This one then admits that it knows it too.
    now_s = clocks.steady_s()
    change.shown_s = min(change.shown_s, now_s)
    if api == "Produce":
        change.opened_s = max(change.opened_s, min(now_s + BURST_S, change.shown_s + 2 * OPENING_S))
    return ErrorCode.NOT_LEADER_OR_FOLLOWER


def _refuse_parts(
    code: ErrorCode, parts: Container[tuple[str, int | None]], serve: Handler, request: Any, context: Context
) -> Any:
    return refuse_part(serve, request, context, api_of(request), code, lambda *part: part in parts)


def _has_ids(request: Any, context: Context) -> bool:
    if api_name(request) == "Fetch":  # in a session, it may name no topic
        return context.api_version >= FIRST_FETCH_WITH_IDS
    return any(getattr(topic, "topic_id", ZERO_UUID) != ZERO_UUID for topic in topics_in(request))


def _gives_away(name: str, change: Change, request: Any, context: Context, response: Any) -> bool:
    """Whether a response may show a change, or its partitions, too early."""
    api = api_name(request)
    if api in SEE_ALL_CHANGES:
        return api not in HEARTBEATS or response.assignment is not None
    if api not in SEE_DELETIONS or change.kind is not Kind.DELETION or change.before is None:
        return False

    if api == "DescribeConfigs":
        return any(resource.resource_name == name for resource in request.resources)
    if api in ("Fetch", "ShareFetch"):  # one that has waited for records gets the deletion's error
        return any(topic_name(topic, context) in (name, "") for topic in response.responses)

    names = _names_in(request, context)  # a deleted topic's id has no name any more
    return not names or not names.isdisjoint((name, ""))


async def _when_over(changes: list[Change], response: Any) -> Any:
    while not all(change.is_over for change in changes):  # noqa: ASYNC110 (another node's thread may end the delay)
        await asyncio.sleep(POLL_S)
    return response


def _names_in(request: Any, context: Context) -> set[str]:
    return {topic_name(topic, context) for topic in topics_in(request)}


def _shape(topic: Topic | None) -> tuple[bytes, int] | None:
    return None if topic is None else (topic.id, len(topic.open_segments))


def _describe(name: str, change: Change) -> str:
    if change.before is None:
        return f"didn't show the new topic {quoted(name)} for {LATE_S:g} s: UNKNOWN_TOPIC_OR_PARTITION"
    if change.kind is Kind.DELETION:
        return f"still showed the deleted topic {quoted(name)} for {LATE_S:g} s"
    return f"didn't show the new partitions of {quoted(name)} for {LATE_S:g} s"
