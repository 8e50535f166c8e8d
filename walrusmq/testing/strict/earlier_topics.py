"""Turns a response about topics into the one that a broker gives which hasn't learned of their latest change."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.describe_topic_partitions import (
    DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic,
)
from walrusmq.protocol.messages.metadata import MetadataResponsePartition, MetadataResponseTopic
from walrusmq.protocol.primitives import ZERO_UUID
from walrusmq.testing.faults.refusals import changed

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context
    from walrusmq.broker.metadata.image import TopicImage
    from walrusmq.segments.segment import OpenSegment

UNKNOWN = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
ABOUT_EXISTENCE = (ErrorCode.NONE, UNKNOWN, ErrorCode.UNKNOWN_TOPIC_ID)


@dataclass(frozen=True, slots=True)
class Topic:
    """A topic as it was before a change."""

    name: str
    id: bytes
    open_segments: tuple[OpenSegment, ...]
    """One for each partition."""

    @classmethod
    def of(cls, topic: TopicImage | None) -> Topic | None:
        return None if topic is None else cls(topic.name, topic.id, tuple(each.open for each in topic.partitions))

    def as_entry(self, entry_class: Any, partition_class: Any) -> Any:
        """Its entry in a response. The structs of Metadata and DescribeTopicPartitions have these fields in common."""
        partitions = [
            partition_class(
                partition_index=index,
                leader_id=segment.leader,
                leader_epoch=segment.leader_epoch,
                replica_nodes=list(segment.members),
                isr_nodes=list(segment.members),
            )
            for index, segment in enumerate(self.open_segments)
        ]
        return entry_class(name=self.name, topic_id=self.id, partitions=partitions)


type Earlier = Mapping[str, Topic | None]
"""The topics whose change doesn't show yet. A new topic has None."""


def undo_in_metadata(earlier: Earlier, request: Any, context: Context, response: Any) -> Iterator[str]:
    """Change a Metadata response, and yield the name of each topic that it now shows differently."""
    is_listing = request.topics is None or (context.api_version == 0 and not request.topics)
    is_by_id = any(topic.topic_id != ZERO_UUID for topic in request.topics or ())

    for name, before in earlier.items():
        entry = _entry_of(response, name, before)
        if entry is None and not (is_listing and before is not None):
            continue
        if entry is not None and entry.error_code not in ABOUT_EXISTENCE:  # a test may have planned this error
            continue

        if before is not None and (entry is None or entry.error_code):
            shown = before.as_entry(MetadataResponseTopic, MetadataResponsePartition)
        elif before is not None:
            shown = _without_new_partitions(entry, before)
        elif is_by_id:
            shown = MetadataResponseTopic(error_code=ErrorCode.UNKNOWN_TOPIC_ID, name=None, topic_id=entry.topic_id)
        else:
            shown = None if is_listing else MetadataResponseTopic(error_code=UNKNOWN, name=name)

        _replace(response, entry, shown)
        yield name


def undo_in_description(earlier: Earlier, request: Any, context: Context, response: Any) -> Iterator[str]:
    """The same for DescribeTopicPartitions. It doesn't restore a deleted topic's place in a page, or its segments."""
    for name, before in earlier.items():
        entry = _entry_of(response, name, before)
        if entry is None or (entry.error_code and (request.include_segments or request.include_copies)):
            continue

        if before is not None and entry.error_code:
            shown = before.as_entry(DescribeTopicPartitionsResponseTopic, DescribeTopicPartitionsResponsePartition)
        elif before is not None:
            shown = _without_new_partitions(entry, before)
        else:
            shown = DescribeTopicPartitionsResponseTopic(error_code=UNKNOWN, name=name) if request.topics else None

        _replace(response, entry, shown)
        yield name


def undo_in_configs(earlier: Earlier, request: Any, context: Context, response: Any) -> Iterator[str]:
    """The same for DescribeConfigs. It only hides new topics."""
    for result in response.results:
        is_new = result.resource_name in earlier and earlier[result.resource_name] is None
        if is_new and result.resource_type == ResourceType.TOPIC and not result.error_code:
            result.error_code = UNKNOWN
            result.configs = []
            yield result.resource_name


def _entry_of(response: Any, name: str, before: Topic | None) -> Any:
    """The error for an unknown id has no name."""
    entries = (entry for entry in response.topics if entry.name == name or (before and entry.topic_id == before.id))
    return next(entries, None)


def _without_new_partitions(entry: Any, before: Topic) -> Any:
    """A topic that still exists keeps its present leaders."""
    count = len(before.open_segments)
    return changed(entry, partitions=[each for each in entry.partitions if each.partition_index < count])


def _replace(response: Any, old: Any, new: Any) -> None:
    entries = [*response.topics, new] if old is None else [new if each is old else each for each in response.topics]
    response.topics = [entry for entry in entries if entry is not None]
