"""Declares what a former leader or coordinator does with each API. ``admin_forwarder`` carries that out.

An API that isn't in `AFTER_MOVE` can't be served.
"""

from collections.abc import Callable, Iterable
from enum import Enum
from operator import attrgetter
from typing import Any, NamedTuple

from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC


class AsIs(Enum):
    """Why the handler's own answer stands."""

    UNAFFECTED = "any node answers, or the request is about the node itself"
    IN_HANDLER = "the handler forwards it: see stale_clients.py"
    REFUSED = "clients look for the right node, and retry"
    LISTING = "each node lists its own shards: see coordination/listing.py"


class ToLeaders(NamedTuple):
    """An admin request that is forwarded to the leaders of its ``partitions``, given by topic name and index."""

    partitions: Callable[[Any], Iterable[tuple[str, int]]]


class ToCoordinators(NamedTuple):
    """An admin request or a leave that is forwarded to the coordinators of its ``keys``."""

    keys: Callable[[Any], Iterable[str]]
    topic: str = OFFSETS_TOPIC


class OfMember(Enum):
    """A request of a group's member. The member must learn of its new coordinator, so few of these are forwarded."""

    REFUSED = "it is never forwarded"
    MAY_LEAVE = "a heartbeat that is forwarded only if the member leaves with it"
    COMMIT = "a member's commits are forwarded until its connection has got NOT_COORDINATOR"


def _to_trim(request: Any) -> Iterable[tuple[str, int]]:
    return ((topic.name, part.partition_index) for topic in request.topics for part in topic.partitions)


def _by_index(request: Any) -> Iterable[tuple[str, int]]:
    return ((topic.name, index) for topic in request.topics for index in topic.partition_indexes)


def _to_mark(request: Any) -> Iterable[tuple[str, int]]:
    return (place for marker in request.markers for place in _by_index(marker))


def _group_ids(request: Any) -> Iterable[str]:
    return (group.group_id for group in request.groups)


ONE_GROUP = ToCoordinators(lambda request: [request.group_id])

AFTER_MOVE: dict[str, AsIs | ToLeaders | ToCoordinators | OfMember] = {
    "DeleteRecords": ToLeaders(_to_trim),
    "DescribeProducers": ToLeaders(_by_index),
    "WriteTxnMarkers": ToLeaders(_to_mark),
    "AlterShareGroupOffsets": ONE_GROUP,
    "DeleteShareGroupOffsets": ONE_GROUP,
    "LeaveGroup": ONE_GROUP,
    "OffsetDelete": ONE_GROUP,
    "ConsumerGroupDescribe": ToCoordinators(attrgetter("group_ids")),
    "DeleteGroups": ToCoordinators(attrgetter("groups_names")),
    "DescribeGroups": ToCoordinators(attrgetter("groups")),
    "DescribeShareGroupOffsets": ToCoordinators(_group_ids),
    "DescribeTransactions": ToCoordinators(attrgetter("transactional_ids"), TRANSACTIONS_TOPIC),
    "OffsetFetch": ToCoordinators(lambda request: _group_ids(request) if request.groups else [request.group_id]),
    "ShareGroupDescribe": ToCoordinators(attrgetter("group_ids")),
    "OffsetCommit": OfMember.COMMIT,
    **dict.fromkeys(["ConsumerGroupHeartbeat", "ShareGroupHeartbeat"], OfMember.MAY_LEAVE),
    **dict.fromkeys(["Heartbeat", "JoinGroup", "SyncGroup"], OfMember.REFUSED),
    **dict.fromkeys(["Fetch", "ListOffsets", "OffsetForLeaderEpoch", "Produce"], AsIs.IN_HANDLER),
    **dict.fromkeys(["ListGroups", "ListTransactions"], AsIs.LISTING),
    **dict.fromkeys(["ShareAcknowledge", "ShareFetch"], AsIs.REFUSED),
    **dict.fromkeys(
        ["AddOffsetsToTxn", "AddPartitionsToTxn", "EndTxn", "InitProducerId", "TxnOffsetCommit"], AsIs.REFUSED
    ),
    **dict.fromkeys(
        [
            "AlterClientQuotas",
            "AlterConfigs",
            "AlterPartitionReassignments",
            "AlterReplicaLogDirs",
            "AlterUserScramCredentials",
            "ApiVersions",
            "CreateAcls",
            "CreateDelegationToken",
            "CreatePartitions",
            "CreateTopics",
            "DeleteAcls",
            "DeleteTopics",
            "DescribeAcls",
            "DescribeClientQuotas",
            "DescribeCluster",
            "DescribeConfigs",
            "DescribeDelegationToken",
            "DescribeLogDirs",
            "DescribeQuorum",
            "DescribeTopicPartitions",
            "DescribeUserScramCredentials",
            "ElectLeaders",
            "ExpireDelegationToken",
            "FindCoordinator",
            "IncrementalAlterConfigs",
            "ListConfigResources",
            "ListPartitionReassignments",
            "Metadata",
            "RemoveRaftVoter",
            "RenewDelegationToken",
            "SaslAuthenticate",
            "SaslHandshake",
            "UnregisterBroker",
        ],
        AsIs.UNAFFECTED,
    ),
}
