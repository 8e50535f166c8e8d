"""Errors from joining or leaving a cluster."""

from walrusmq._pickling import PicklableError
from walrusmq.consensus.errors import Outvoted as Outvoted
from walrusmq.protocol.errors import ErrorCode, KafkaError

NEEDS_MAJORITY = (
    "A majority of the voters must be up: start them. If their disks are lost for good, stop a node that has kept its "
    "disk, and run `walrusmq node recover` on its folder"
)


class JoinRefused(Exception):
    """The cluster has permanently refused this node. The message says why, and what to do."""


class NoClusterYet(Exception):
    """All nodes in ``join`` are waiting for a cluster too."""


class RemovedFromCluster(PicklableError):
    """This node was removed, and can't start or keep running."""

    def __init__(self, node_id: int) -> None:
        super().__init__(
            f"node {node_id} was removed from the cluster, and its id can't be reused: to add this machine again, "
            "start it with an empty data.dir, with join, and without node.id or with one that was never used"
        )


class OutdatedMetadata(PicklableError):
    """The node's metadata is a copy from a time when it was the only voter. It would lead a second cluster."""

    def __init__(self, folder: str, controller: int) -> None:
        super().__init__(
            f"the metadata in {folder} is from before node {controller} became a voter, and can't catch up with its "
            "cluster: put the latest metadata folder back, or start this node with an empty data.dir and with join"
        )


class FeatureLevelTooLow(PicklableError):
    """The setting ``feature.level.max`` is below the cluster's level."""

    def __init__(self, highest: int | None, level: int) -> None:
        super().__init__(
            f"feature.level.max is {highest}, but the cluster is already at feature level {level}, and a level never "
            f"falls: set it to {level} or more, or leave it out"
        )


class DuplicateBrokerRegistration(KafkaError):
    """Another process is live under the node's id."""

    code = ErrorCode.DUPLICATE_BROKER_REGISTRATION


class LastVoter(KafkaError):
    """The node is the only voter."""

    code = ErrorCode.POLICY_VIOLATION


class DecommissionInProgress(KafkaError):
    """The node is moving its data away. Once that is done, the next removal request succeeds."""

    code = ErrorCode.REASSIGNMENT_IN_PROGRESS


class NoMajorityLeft(KafkaError):
    """Removing the node would leave the cluster without a majority."""

    code = ErrorCode.POLICY_VIOLATION
