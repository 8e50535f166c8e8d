"""JoinCluster: a node asks any member to admit it, initially as a learner (a member without a vote)."""

from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int16, Int32, Int64, String, Uint16, Uuid
from walrusmq.protocol.schema import Request, field, message, struct


@message(api_key=10006, kind="request", versions="0", flexible="0+")
class JoinClusterRequest(Request["JoinClusterResponse"]):
    """``node_id`` is -1 to request a new id. ``cluster_id`` is null if the data folder is new.

    ``host`` and ``port`` are the address at which other nodes reach its ``internal.listen``. ``version`` is its
    WalrusMQ version, ``format_version`` is its data folder's format, and ``feature_level`` is the highest level that it
    supports. ``start_id`` distinguishes a retry from another node's request.
    """

    node_id: int = field(Int32, "0+", default=-1)
    cluster_id: str | None = field(String, "0+", nullable="0+", default=None)
    start_id: bytes = field(Uuid, "0+")
    host: str = field(String, "0+")
    port: int = field(Uint16, "0+")
    version: str = field(String, "0+")
    format_version: int = field(Int32, "0+")
    feature_level: int = field(Int32, "0+")
    advertised_host: str = field(String, "0+", tag=0)
    """The host of the node's ``advertised.listener``, if that is set."""
    advertised_port: int = field(Uint16, "0+", tag=1)
    absent_protections: list[str] = field(Array(String), "0+", tag=10)
    """As in the profile that a new node would register. Checking them now leaves no trace of a refused node."""


@struct
class Member:
    """A node of the cluster and where its ``internal.listen`` is."""

    node_id: int = field(Int32, "0+")
    host: str = field(String, "0+")
    port: int = field(Uint16, "0+")
    name: str = field(String, "0+", tag=0)
    """The host name that the answering node uses to connect to this member, if any."""


@message(api_key=10006, kind="response", versions="0", flexible="0+")
class JoinClusterResponse:
    """The node's id, and the cluster's members.

    NOT_CONTROLLER: ask ``controller_id`` (-1: unknown, try later), which is among the members.
    DUPLICATE_BROKER_REGISTRATION: the id is another node's. INCONSISTENT_CLUSTER_ID: the data folder is another
    cluster's. UNSUPPORTED_VERSION: the cluster needs a newer version of WalrusMQ. INVALID_CONFIG: the node lacks a
    protection that all members have.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    cluster_id: str | None = field(String, "0+", nullable="0+", default=None)
    node_id: int = field(Int32, "0+", default=-1)
    controller_id: int = field(Int32, "0+", default=-1)
    members: list[Member] = field(Array(Member), "0+")
    has_zero_epochs: bool = field(Bool, "0+", tag=0)
    """Whether the cluster was upgraded from the first release. See `ClusterImage.has_zero_epochs`."""
    replaced_node_id: int = field(Int32, "0+", tag=1, default=-1)
    """The id of the node that the joining node replaces, because that node lost its data folder."""
    replaced_incarnation: int = field(Int64, "0+", tag=2)
