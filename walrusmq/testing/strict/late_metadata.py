"""Shows new topics, new partitions and deletions a moment after the answer to their request.

Kafka's controller answers first. Each broker learns of the change afterwards, and then opens the new partitions.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.server.handling import when_ready
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.metadata import MetadataResponse, MetadataResponsePartition, MetadataResponseTopic
from walrusmq.runtime.timing.clock import perf_counter
from walrusmq.testing.faults.aims import partitions_of
from walrusmq.testing.faults.refusals import changeable, changed, refuse_part
from walrusmq.testing.state.contents import OWN_CLIENT_ID
from walrusmq.testing.strict.notes import NOTES, Note, quoted

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context
    from walrusmq.broker.metadata.image import TopicImage
    from walrusmq.testing.faults.injection import Handler

LATE_S = 0.25
"""How long Metadata responses lack a change."""
OPENING_S = 0.25
"""How long after that a new partition's leader refuses to look up its offsets."""
LIST_OFFSETS = 2
ZERO_UUID = bytes(16)


class Change(NamedTuple):
    """One topic's latest change."""

    before: MetadataResponseTopic | None
    """None for a new topic."""
    topic_id: bytes
    """The id after the change, or zeros for a deleted topic."""
    shown_s: float

    @property
    def partitions_before(self) -> int:
        return 0 if self.before is None else len(self.before.partitions)


class LateMetadata:
    """A `Watcher` for all nodes of a cluster. Each calls it from its own thread."""

    def __init__(self) -> None:
        self._changes: dict[str, Change] = {}

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        if context.client_id == OWN_CLIENT_ID:
            return serve(request, context)

        match type(request).__name__:
            case "CreateTopicsRequest" | "CreatePartitionsRequest":
                return self._change(serve, request, context, [topic.name for topic in request.topics])
            case "DeleteTopicsRequest":
                named = [*request.topic_names, *(topic.name or topic.topic_id for topic in request.topics)]
                topics = filter(None, map(context.node.image.topic, named))
                return self._change(serve, request, context, [topic.name for topic in topics])
            case "MetadataRequest":
                return self._metadata(serve, request, context)
            case "ListOffsetsRequest":
                return self._list_offsets(serve, request, context)
        return serve(request, context)

    def _change(self, serve: Handler, request: Any, context: Context, names: Iterable[str]) -> Any:
        """Serve a request, and remember how it has changed these topics."""
        known = context.node.image.topics_by_name
        before = {name: _entry(known[name]) if name in known else None for name in names if not is_internal(name)}

        def remember(response: Any) -> Any:
            self._forget_shown()
            for name, entry in before.items():
                topic = context.node.image.topics_by_name.get(name)
                if _shape(entry) != (None if topic is None else (topic.id, len(topic.partitions))):
                    self._changes[name] = Change(entry, topic.id if topic else ZERO_UUID, perf_counter() + LATE_S)
            return response

        return when_ready(serve(request, context), remember)

    def _metadata(self, serve: Handler, request: Any, context: Context) -> Any:
        known = context.node.image.topics_by_name
        missing = [topic.name for topic in request.topics or () if topic.name and topic.name not in known]
        return when_ready(self._change(serve, request, context, missing), partial(self._as_before, request, context))

    def _as_before(self, request: Any, context: Context, response: Any) -> Any:
        now_s = perf_counter()
        late = {name: change for name, change in self._current(context).items() if now_s < change.shown_s}
        if not late or not isinstance(response := changeable(response, context), MetadataResponse):
            return response

        is_listing = request.topics is None or (context.api_version == 0 and not request.topics)
        entries = {entry.name: entry for entry in response.topics}
        for name, change in late.items():
            entry = entries.get(name)
            is_denied = entry is not None and entry.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
            may_be_added = is_listing and change.before is not None and context.access.sees(name)
            if is_denied or (entry is None and not may_be_added):
                continue

            NOTES.add(Note("late metadata", _describe(name, change)))
            topics = [other for other in response.topics if other.name != name]
            if change.before is not None:
                topics.append(_cut_to(entry, change))
            elif not is_listing:
                topics.append(MetadataResponseTopic(error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, name=name))
            response.topics = topics
        return response

    def _list_offsets(self, serve: Handler, request: Any, context: Context) -> Any:
        changes = self._current(context)

        def is_opening(name: str, index: int | None) -> bool:
            change = changes.get(name)
            return change is not None and change.topic_id != ZERO_UUID and (index or 0) >= change.partitions_before

        opening = {name for name, index in partitions_of(request, context) if is_opening(name, index)}
        if not opening:
            return serve(request, context)

        code = ErrorCode.NOT_LEADER_OR_FOLLOWER
        for name in opening:
            NOTES.add(Note("late leaders", f"refused to look up offsets in the new topic {quoted(name)}: {code.name}"))
        return refuse_part(serve, request, context, API_BY_KEY[LIST_OFFSETS], code, is_opening)

    def _current(self, context: Context) -> dict[str, Change]:
        """The recent changes, unless the kit has deleted or created their topics since."""
        self._forget_shown()
        known = context.node.image.topics_by_name
        return {
            name: change
            for name, change in self._changes.copy().items()
            if change.topic_id == (known[name].id if name in known else ZERO_UUID)
        }

    def _forget_shown(self) -> None:
        for name, change in self._changes.copy().items():
            if perf_counter() > change.shown_s + OPENING_S:
                self._changes.pop(name, None)


def _entry(topic: TopicImage) -> MetadataResponseTopic:
    partitions = [
        MetadataResponsePartition(
            partition_index=index,
            leader_id=partition.open.leader,
            leader_epoch=partition.open.leader_epoch,
            replica_nodes=list(partition.open.members),
            isr_nodes=list(partition.open.members),
        )
        for index, partition in enumerate(topic.partitions)
    ]
    return MetadataResponseTopic(name=topic.name, topic_id=topic.id, partitions=partitions)


def _shape(entry: MetadataResponseTopic | None) -> tuple[bytes, int] | None:
    return None if entry is None else (entry.topic_id, len(entry.partitions))


def _cut_to(entry: MetadataResponseTopic | None, change: Change) -> MetadataResponseTopic:
    """A topic that still exists keeps its present leaders."""
    assert change.before is not None
    if entry is None or entry.error_code:
        return change.before
    return changed(entry, partitions=list(entry.partitions)[: change.partitions_before])


def _describe(name: str, change: Change) -> str:
    if change.before is None:
        return f"didn't show the new topic {quoted(name)} for {LATE_S:g} s: UNKNOWN_TOPIC_OR_PARTITION"
    if change.topic_id == ZERO_UUID:
        return f"still showed the deleted topic {quoted(name)} for {LATE_S:g} s"
    return f"didn't show the new partitions of {quoted(name)} for {LATE_S:g} s"
