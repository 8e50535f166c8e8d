"""Puts the replica counts into a description of the cluster, for DescribeCluster and for the page's findings."""

from collections.abc import Collection, Iterable

from walrusmq.broker.handlers.cluster_view.replica_counts import ConfigOf, ReplicaCounts, count_replicas
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.placement.layout import layout_of
from walrusmq.broker.placement.survey import Survey
from walrusmq.broker.placement.survey import survey as survey_placement
from walrusmq.broker.placement.voters import racks_to_grow
from walrusmq.broker.security.authorizer import Access
from walrusmq.protocol.messages.describe_cluster import (
    DescribeClusterResponse,
    PlacementDetails,
    ReplicaDetails,
    SomeTopics,
    UnevenShare,
)
from walrusmq.runtime.timing.time_slicer import Steps

MAX_NAMED_TOPICS = 5
"""The limit on topics in each list of `ReplicaDetails`."""


def count_and_survey(image: ClusterImage, config_of: ConfigOf) -> Steps[tuple[ReplicaCounts, Survey]]:
    """Count the replicas, and judge where they are."""
    counts = yield from count_replicas(image, config_of)
    survey = yield from survey_placement(image, config_of)
    return counts, survey


async def add_replicas(
    response: DescribeClusterResponse, counts: ReplicaCounts, survey: Survey, node: Services, access: Access
) -> None:
    """Add the counts to a response that has its ``details``. It names only topics that the user may describe."""

    async def some_of(topics: Iterable[str]) -> list[str]:
        names = [name async for name in node.slicer.each(topics) if access.sees(name)]
        return names[:MAX_NAMED_TOPICS]

    async def counted(topics: Collection[str]) -> SomeTopics:
        return SomeTopics(names=await some_of(topics), total=len(topics))

    async def asking_for_more_than(node_count: int) -> SomeTopics:
        topics = node.slicer.each(counts.asked_replicas.items())
        return await counted([name async for name, asked in topics if asked > node_count])

    for details in response.details:
        details.copies = counts.held_segments[details.node_id]
        details.segments_written = survey.written[details.node_id]

    response.copies = ReplicaDetails(
        feature_level=node.image.feature_level,
        partitions_without_leader=counts.partitions_without_leader,
        partitions_under_min_insync=counts.partitions_under_min_insync,
        unwritable_partitions=counts.unwritable_partitions,
        under_replicated_partitions=counts.under_replicated_partitions,
        unreadable_segments=counts.unreadable_segments,
        under_replicated_segments=counts.under_replicated_segments,
        repair_bytes=counts.repair_bytes,
        segments_in_one_rack=survey.only_in_rack.total(),
        awaited_nodes=sorted(counts.awaited_nodes),
        lacking_topics=await some_of(counts.lacking_topics),
        lacking_topic_count=len(counts.lacking_topics),
        unavailable_topics=await some_of(counts.unavailable_topics),
        unavailable_topic_count=len(counts.unavailable_topics),
        single_copy_topics=await some_of(counts.single_copy_topics),
        single_copy_topic_count=len(counts.single_copy_topics),
        capped_topics=await asking_for_more_than(len(node.image.nodes)),
        topics_needing_all=await asking_for_more_than(len(node.image.nodes) - 1),
    )

    response.copies.placement = PlacementDetails(
        is_balancing_on=node.settings.auto_leader_rebalance_enable,
        moving_bytes=survey.moving_bytes,
        returning_partitions=survey.returning_partitions,
        most_min_insync=survey.most_min_insync,
        racks_with_all_copies=sorted(map(str, survey.only_in_rack)),
        racks_to_grow=racks_to_grow(layout_of(node.image)),
        crowded_pinned=await counted(survey.crowded_pinned),
        crowded_rotating=await counted(survey.crowded_rotating),
        misplaced_by_hand=await counted(survey.misplaced_by_hand),
        uneven=[
            UnevenShare(pool=pool, counts_leaders=counts_leaders, node_ids=list(counts), counts=list(counts.values()))
            for pool, counts_leaders, counts in survey.uneven
        ],
    )
