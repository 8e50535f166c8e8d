"""DescribeCluster: the nodes of the cluster, for admin clients (KIP-700).

Extra information goes in our own tagged fields, from tag 10000 on. They are sent only on request, and other clients
skip them.
"""

from enum import IntEnum

from walrusmq.protocol.messages.clients import ClientQuery, ClientReport, GroupOutlook
from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int8, Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message, struct

FIRST_OWN_TAG = 10_000
"""Lower tags belong to Kafka."""
UNKNOWN = -1


class FaultyPart(IntEnum):
    """What has failed in a node that steps aside. Nodes up to 0.7.0 send none."""

    NONE = 0
    DISK = 1
    NETWORK = 2


@message(api_key=60, kind="request", versions="0-2", flexible="0+")
class DescribeClusterRequest(Request["DescribeClusterResponse"]):
    """Ask for brokers (endpoint type 1) or controllers (2, KIP-919). Version 2 can list fenced brokers (KIP-1073)."""

    include_cluster_authorized_operations: bool = field(Bool, "0+")
    endpoint_type: int = field(Int8, "1+", default=1)
    include_fenced_brokers: bool = field(Bool, "2+")
    include_details: bool = field(Bool, "0+", tag=FIRST_OWN_TAG)
    include_copies: bool = field(Bool, "0+", tag=FIRST_OWN_TAG + 1)
    """Also count the missing replicas. This is optional because it scans all segments."""
    examines_node: bool = field(Bool, "0+", tag=FIRST_OWN_TAG + 2)
    """Have the answering node probe its disk, and add its ``node_problems`` and ``set_aside_count`` to the details."""
    clients: ClientQuery = field(ClientQuery, "0+", tag=FIRST_OWN_TAG + 30)
    """If it names a node, the response has that node's ``clients``."""
    diagnoses: bool = field(Bool, "0+", tag=FIRST_OWN_TAG + 40)
    """Have the answering node ask all nodes, and respond with the ``warnings`` that a client can't find itself."""
    examined_nodes: list[int] = field(Array(Int32), "0+", tag=FIRST_OWN_TAG + 41)
    """The nodes whose details the client has checked itself, so that the ``warnings`` needn't repeat them."""
    outlook_of: str = field(String, "0+", tag=FIRST_OWN_TAG + 42)
    """If it names a group, the response has that group's ``outlook``."""
    explains_settings: bool = field(Bool, "0+", tag=FIRST_OWN_TAG + 43)
    """Fill in the response's ``unstated_values`` and ``run_time_values``."""
    removed_nodes: list[int] = field(Array(Int32), "0+", tag=FIRST_OWN_TAG + 44)
    """Fill in the ``removal_effects`` that removing these nodes would have."""


@struct
class DescribeClusterBroker:
    """A node and where this client reaches it."""

    broker_id: int = field(Int32, "0+")
    host: str = field(String, "0+")
    port: int = field(Int32, "0+")
    rack: str | None = field(String, "0+", nullable="0+", default=None)
    is_fenced: bool = field(Bool, "2+")


@struct
class NodeDetails:
    """A node as the cluster knows it, live or not. Unknown values are -1 or empty.

    ``session_age_ms`` is the time since the controller last heard from the node. ``segments_led`` counts the open
    segments that it leads. ``copies``, ``entries`` and ``size_bytes`` cover all segment replicas that it holds.
    """

    node_id: int = field(Int32, "0+")
    host: str = field(String, "0+")
    port: int = field(Int32, "0+")
    internal_host: str = field(String, "0+")
    internal_port: int = field(Int32, "0+")
    state: str = field(String, "0+")
    is_voter: bool = field(Bool, "0+")
    session_age_ms: int = field(Int64, "0+", default=UNKNOWN)
    version: str = field(String, "0+")
    segments_led: int = field(Int32, "0+", default=UNKNOWN)
    entries: int = field(Int64, "0+", default=UNKNOWN)
    size_bytes: int = field(Int64, "0+", default=UNKNOWN)
    copies: int = field(Int64, "0+", tag=0, default=UNKNOWN)
    rack: str = field(String, "0+", tag=1)
    highest_feature_level: int = field(Int32, "0+", tag=2, default=UNKNOWN)
    disk_problem: str = field(ErrorText, "0+", tag=3)
    """Why the node steps aside, or empty. Despite the released name, that may be its network: see ``faulty_part``.

    A disk's problem must begin with "the disk", because ``doctor`` up to 0.7.0 knows no other sign.
    """
    faulty_part: int = field(Int8, "0+", tag=6)
    """A `FaultyPart`."""
    slow_sync_ms: int = field(Int32, "0+", tag=4)
    """How long a sync usually takes, if the disk is slow. Otherwise 0."""
    is_abstaining: bool = field(Bool, "0+", tag=5)
    """Whether the node runs, but doesn't vote, because its metadata is a copy and hasn't caught up."""
    unreachable_nodes: list[int] = field(Array(Int32), "0+", tag=20)
    """The nodes to which it lacks a connection."""
    segments_written: int = field(Int32, "0+", tag=40, default=UNKNOWN)
    """The open segments that it leads or follows."""
    partitions_to_move: int = field(Int32, "0+", tag=41)
    bytes_to_move: int = field(Int64, "0+", tag=42)
    """The moves that this node has planned as the controller."""
    calm_checks: int = field(Int32, "0+", tag=43)
    """For how many checks in a row it has found the same nodes, and has moved nothing."""
    idle_checks: int = field(Int32, "0+", tag=44)
    """For how many of those no rotation has changed what the nodes lead either."""


@struct
class SomeTopics:
    """The first few of ``total`` topics."""

    names: list[str] = field(Array(String), "0+")
    total: int = field(Int32, "0+")


@struct
class UnevenShare:
    """Partitions of one kind, of which some node has far more or far fewer than its share."""

    pool: str = field(String, "0+")
    """One of "ordinary", "compacted" and "internal"."""
    counts_leaders: bool = field(Bool, "0+")
    """Whether the counts are of leaders. Otherwise they are of replicas."""
    node_ids: list[int] = field(Array(Int32), "0+")
    counts: list[int] = field(Array(Int32), "0+")


@struct
class PlacementDetails:
    """How well replicas are spread over nodes and racks."""

    is_balancing_on: bool = field(Bool, "0+")
    moving_bytes: int = field(Int64, "0+")
    """What has yet to be copied to follow a partition, or to reach a missing rack."""
    returning_partitions: int = field(Int32, "0+")
    """How many partitions are about to replace a stand-in with an assigned node that is live again."""
    most_min_insync: int = field(Int32, "0+")
    racks_with_all_copies: list[str] = field(Array(String), "0+")
    """The racks that have all replicas of some segment."""
    racks_to_grow: list[str] = field(Array(String), "0+")
    """The rack of each node that must be added before the voters can survive the loss of any rack."""
    crowded_pinned: SomeTopics = field(SomeTopics, "0+")
    crowded_rotating: SomeTopics = field(SomeTopics, "0+")
    """The topics that are assigned to fewer racks than they could be."""
    misplaced_by_hand: SomeTopics = field(SomeTopics, "0+")
    """The topics that would move if they didn't count as assigned by hand."""
    uneven: list[UnevenShare] = field(Array(UnevenShare), "0+", tag=0)


@struct
class ReplicaDetails:
    """Counts of the cluster's under-replicated and unavailable data. The lists of topics are truncated.

    ``feature_level`` is -1 if the broker doesn't report these details.
    """

    feature_level: int = field(Int32, "0+", default=UNKNOWN)
    partitions_without_leader: int = field(Int32, "0+")
    partitions_under_min_insync: int = field(Int32, "0+")
    unwritable_partitions: int = field(Int32, "0+")
    under_replicated_partitions: int = field(Int32, "0+")
    unreadable_segments: int = field(Int64, "0+")
    under_replicated_segments: int = field(Int64, "0+")
    repair_bytes: int = field(Int64, "0+")
    segments_in_one_rack: int = field(Int64, "0+")
    awaited_nodes: list[int] = field(Array(Int32), "0+")
    """The dead nodes that must return before all data can be written and read again."""
    lacking_topics: list[str] = field(Array(String), "0+")
    lacking_topic_count: int = field(Int32, "0+")
    unavailable_topics: list[str] = field(Array(String), "0+")
    unavailable_topic_count: int = field(Int32, "0+")
    single_copy_topics: list[str] = field(Array(String), "0+")
    single_copy_topic_count: int = field(Int32, "0+")
    placement: PlacementDetails = field(PlacementDetails, "0+", tag=20)
    capped_topics: SomeTopics = field(SomeTopics, "0+", tag=30)
    """The topics that ask for more replicas than the cluster has nodes."""
    topics_needing_all: SomeTopics = field(SomeTopics, "0+", tag=31)
    """The topics that would be capped with one node fewer."""


class Exposure(IntEnum):
    """Who can use a port without having credentials. A higher value means less protection."""

    NONE = 0
    TRAFFIC = 1
    """Whoever can read or change the traffic on the network."""
    MACHINE = 2
    NETWORK = 3


@struct
class PortSecurity:
    """A node's port and its protection. ``name`` is its listener or setting. ``advice`` is a warning, or empty."""

    name: str = field(String, "0+")
    address: str = field(String, "0+")
    who: str = field(String, "0+")
    exposure: int = field(Int8, "0+")
    advice: str = field(String, "0+")


@struct
class ReportedWarning:
    """A finding that a node has made."""

    what: str = field(ErrorText, "0+")
    advice: str = field(ErrorText, "0+")


@message(api_key=60, kind="response", versions="0-2", flexible="0+")
class DescribeClusterResponse:
    """The nodes, the controller and the cluster's id."""

    throttle_time_ms: int = field(Int32, "0+")
    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    endpoint_type: int = field(Int8, "1+", default=1)
    cluster_id: str = field(String, "0+")
    controller_id: int = field(Int32, "0+", default=-1)
    brokers: list[DescribeClusterBroker] = field(Array(DescribeClusterBroker), "0+")
    cluster_authorized_operations: int = field(Int32, "0+", default=-0x8000_0000)
    details: list[NodeDetails] = field(Array(NodeDetails), "0+", tag=FIRST_OWN_TAG)
    problems: list[str] = field(Array(String), "0+", tag=FIRST_OWN_TAG + 1)
    clock_ms: int = field(Int64, "0+", tag=FIRST_OWN_TAG + 2, default=UNKNOWN)
    """The time of the node that answers, in ms since 1970."""
    copies: ReplicaDetails = field(ReplicaDetails, "0+", tag=FIRST_OWN_TAG + 3)
    store_problems: list[str] = field(Array(String), "0+", tag=FIRST_OWN_TAG + 4)
    """The answering node's problems with the object store."""
    node_problems: list[str] = field(Array(ErrorText), "0+", tag=FIRST_OWN_TAG + 5)
    """The reasons why the answering node refuses some or all writes."""
    unstored_age_ms: int = field(Int64, "0+", tag=FIRST_OWN_TAG + 9, default=UNKNOWN)
    """The age of the oldest record that hasn't been uploaded to the object store, as far as this node knows."""
    port_security: list[PortSecurity] = field(Array(PortSecurity), "0+", tag=FIRST_OWN_TAG + 10)
    """The ports of the node that answers."""
    set_aside_count: int = field(Int32, "0+", tag=FIRST_OWN_TAG + 11)
    """How many files and folders the answering node has set aside, because they are corrupt or unknown."""
    clients: ClientReport = field(ClientReport, "0+", tag=FIRST_OWN_TAG + 30)
    is_diagnosed: bool = field(Bool, "0+", tag=FIRST_OWN_TAG + 40)
    """Whether the node has looked for ``warnings``."""
    warnings: list[ReportedWarning] = field(Array(ReportedWarning), "0+", tag=FIRST_OWN_TAG + 41)
    outlook: GroupOutlook = field(GroupOutlook, "0+", tag=FIRST_OWN_TAG + 42)
    unstated_values: list[ReportedWarning] = field(Array(ReportedWarning), "0+", tag=FIRST_OWN_TAG + 43)
    run_time_values: list[ReportedWarning] = field(Array(ReportedWarning), "0+", tag=FIRST_OWN_TAG + 44)
    """These two name the values in effect that are neither the default nor stated by a live node."""
    removal_effects: list[ReportedWarning] = field(Array(ReportedWarning), "0+", tag=FIRST_OWN_TAG + 45)
    """What a removal would do to the cluster's settings."""
