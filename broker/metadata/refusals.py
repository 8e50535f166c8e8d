"""The errors that the cluster image raises to refuse a command, besides Kafka's own."""

from walrusmq.protocol.errors import ErrorCode, KafkaError


class StaleRollover(KafkaError):
    """The segment isn't the open one any more, or not this leader's: somebody else has sealed it."""

    code = ErrorCode.INVALID_UPDATE_VERSION


class StaleCompaction(KafkaError):
    """The segment isn't in the chain any more, or has been compacted in the meantime."""

    code = ErrorCode.INVALID_UPDATE_VERSION


class StaleMove(KafkaError):
    """The segment isn't there any more, has been compacted in the meantime, or other nodes hold it by now."""

    code = ErrorCode.INVALID_UPDATE_VERSION


class StaleIncarnation(KafkaError):
    """The node has registered again in the meantime, or was never registered."""

    code = ErrorCode.STALE_BROKER_EPOCH


class NodeNotRegistered(KafkaError):
    """The cluster has no such node."""

    code = ErrorCode.BROKER_ID_NOT_REGISTERED


class NodeRemoved(KafkaError):
    """The node was removed from the cluster; its id isn't reused."""

    code = ErrorCode.BROKER_ID_NOT_REGISTERED


class NodeInUse(KafkaError):
    """Partitions live on the node: they must be moved away first."""

    code = ErrorCode.POLICY_VIOLATION


class FeatureLevelRefused(KafkaError):
    """The feature level would decrease, or is higher than some node supports."""

    code = ErrorCode.FEATURE_UPDATE_FAILED


class ProtectionMissing(KafkaError):
    """A new node would let in clients that all members keep out."""

    code = ErrorCode.INVALID_CONFIG
