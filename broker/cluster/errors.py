"""Why a node doesn't become part of a cluster, or doesn't leave it."""

from __future__ import annotations

from walrusmq.protocol.errors import ErrorCode, KafkaError


class JoinRefused(Exception):
    """The cluster doesn't take this node in, and won't later: the message says why, and what to do."""


class RemovedFromCluster(Exception):
    """This node was removed, and can't start or go on."""

    def __init__(self, node_id: int) -> None:
        super().__init__(
            f"node {node_id} was removed from the cluster, and its id can't be reused: to add this machine again, "
            "start it with an empty data.dir, with join, and without node.id or with one that was never used"
        )


class LastVoter(KafkaError):
    """The node is the only one that votes."""

    code = ErrorCode.POLICY_VIOLATION


class HandingOn(KafkaError):
    """The node is handing on what it leads and holds, and leaves once nothing is left and somebody asks again."""

    code = ErrorCode.REASSIGNMENT_IN_PROGRESS


class NoMajorityLeft(KafkaError):
    """Without the node the others couldn't decide anything."""

    code = ErrorCode.POLICY_VIOLATION
