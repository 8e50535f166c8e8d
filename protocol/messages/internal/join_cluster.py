"""JoinCluster: a node asks any member to admit it, initially as a learner."""

from __future__ import annotations

from walrusmq.protocol.primitives import Array, Bool, ErrorText, Int16, Int32, Int64, String, Uint16, Uuid
from walrusmq.protocol.schema import field, message, struct


@message(api_key=10006, kind="request", versions="0", flexible="0+")
class JoinClusterRequest:
    """``node_id`` is -1 to request a new id. ``cluster_id`` is null if the data folder is new.

    ``host`` and ``port`` are the node's ``internal.listen`` as others reach it, ``version`` is WalrusMQ's,
    ``format_version`` that of its data folder, ``feature_level`` the highest that it knows. ``start_id`` distinguishes
    a repeated request from another node's.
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
    """That of its ``advertised.listener``, if it has one."""
    advertised_port: int = field(Uint16, "0+", tag=1)


@struct
class Member:
    """A node of the cluster and where its ``internal.listen`` is."""

    node_id: int = field(Int32, "0+")
    host: str = field(String, "0+")
    port: int = field(Uint16, "0+")
    name: str = field(String, "0+", tag=0)
    """The name by which the answering node dials it, if there is one."""


@message(api_key=10006, kind="response", versions="0", flexible="0+")
class JoinClusterResponse:
    """The node's id, and the cluster's members.

    NOT_CONTROLLER: ask ``controller_id`` (-1: unknown, try later), which is among the members.
    DUPLICATE_BROKER_REGISTRATION: the id is another node's. INCONSISTENT_CLUSTER_ID: the data folder is another
    cluster's. UNSUPPORTED_VERSION: the cluster needs a newer version of WalrusMQ.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    cluster_id: str | None = field(String, "0+", nullable="0+", default=None)
    node_id: int = field(Int32, "0+", default=-1)
    controller_id: int = field(Int32, "0+", default=-1)
    members: list[Member] = field(Array(Member), "0+")
    has_zero_epochs: bool = field(Bool, "0+", tag=0)
    """How the cluster reads the commands of feature level 1."""
    replaced_node_id: int = field(Int32, "0+", tag=1, default=-1)
    """The node that was in this one's place before, and has lost its data folder."""
    replaced_incarnation: int = field(Int64, "0+", tag=2)
