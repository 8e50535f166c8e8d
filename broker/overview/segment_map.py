"""The segments of all partitions in the form that the page draws: plain lists and dicts, ready for JSON."""

import json
from heapq import nlargest
from typing import TYPE_CHECKING, Any

from walrusmq.broker.handlers.cluster_view.replica_counts import ConfigOf, Replicas, Sums, holders_of, sum_by_holders
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.broker.metadata.offset_gaps import gaps_of

if TYPE_CHECKING:
    from walrusmq.broker.activity.cluster_activity import ClusterActivity
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.metadata.image_parts import TopicImage
    from walrusmq.runtime.timing.time_slicer import Steps
    from walrusmq.segments.segment import SealedSegment

MAX_SEALED_SHOWN = 40
"""The newest sealed segments of a partition are drawn one by one. Older ones are sent as totals."""
MAX_PARTITIONS_OF_TOPIC = 1_000
MAX_GAPS = 40
"""The limit on a partition's offset gaps. Only the largest are sent, since compaction may leave many small ones."""

type Json = dict[str, Any]


class SegmentMap:
    """Describes each partition's *chain*, the list of its segments, for one update of the overview page."""

    def __init__(self, image: ClusterImage, activity: ClusterActivity, config_of: ConfigOf) -> None:
        self._image = image
        self._activity = activity
        self._config_of = config_of
        self._replicas = Replicas(image)

    def topic(self, topic: TopicImage, *, is_internal: bool) -> Steps[str]:
        """A topic with its chains, as JSON. ``full`` has the entries and bytes at which a segment is sealed."""
        config = self._config_of(topic)
        chains = []
        for index in range(min(len(topic.partitions), MAX_PARTITIONS_OF_TOPIC)):
            chains.append(compact_json(self.chain(topic, index)))
            yield
        facts = {
            "id": topic.id.hex(),
            "internal": is_internal,
            "partitions": len(topic.partitions),
            "full": [config.max_segment_entries, config.segment_bytes],
        }
        return f'{compact_json(facts)[:-1]},"chains":[{",".join(chains)}]}}'

    def chain(self, topic: TopicImage, index: int) -> Json:
        """The segments of a partition, oldest first.

        - ``sealed`` has a row for each recent sealed segment: its id, the node whose colour it is drawn in, its first
          offset, end offset, bytes, and the nodes that hold it. Node -2 is the object store.
        - ``older`` sums up the earlier segments. Each row has a set of nodes, and the count and bytes of their
          segments.
        - ``open`` has the open segment's id, leader, first offset, high watermark, bytes and replicas.
        - ``copies`` is the number of replicas that there should be.
        - ``gaps`` are the offset ranges that lie in no segment.
        - ``hidden`` are the offset ranges of transaction markers and aborted records near the end.
        """
        partition = topic.partitions[index]
        end = self._activity.end_of(topic, index)
        opened = partition.open
        health = self._replicas.of_open(partition, self._config_of(topic))
        shown = partition.sealed[-MAX_SEALED_SHOWN:]

        chain = {
            "start": partition.log_start_offset,
            "sealed": [
                [
                    segment.id,
                    _main_holder(segment),
                    segment.first_offset,
                    segment.end_offset,
                    segment.size_bytes,
                    holders_of(segment),
                ]
                for segment in shown
            ],
            "open": [opened.id, opened.leader, opened.first_offset, end.high_watermark, end.size_bytes, opened.members],
            "copies": possible_replicas(self._image, partition.copies),
            "inSync": health.in_sync,
            "hasLeader": health.has_leader,
            "gaps": nlargest(MAX_GAPS, gaps_of(partition), key=lambda gap: gap[1] - gap[0]),
            "hidden": self._activity.get_hidden_offsets(topic, index),
        }

        older: Sums = {}
        sum_by_holders(partition, older)
        for segment in shown:
            if segment.size_bytes:
                older[holders_of(segment)][0] -= 1
                older[holders_of(segment)][1] -= segment.size_bytes

        return chain | {"older": [[holders, *sums] for holders, sums in older.items() if sums[0]]}


def _main_holder(segment: SealedSegment) -> int:
    """A discarded segment has no holder."""
    return segment.leader if segment.leader in segment.holders else next(iter(holders_of(segment)), segment.leader)


def compact_json(value: object) -> str:
    """JSON without spaces or line breaks."""
    return json.dumps(value, separators=(",", ":"))
