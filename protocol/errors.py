"""The exceptions that stand for Kafka's error codes, and those of the codecs.

The code that finds an error raises the exception for its error code. One central place turns it into a response.
"""

from typing import ClassVar

from walrusmq._pickling import PicklableError
from walrusmq.protocol.error_codes import ErrorCode as ErrorCode


class MalformedMessage(ValueError):
    """The bytes aren't the expected message. Kafka closes the connection then."""


class TooManyElements(MalformedMessage):
    """A message has more elements and tagged fields than the reader allows."""


class LongMessage(Exception):
    """A message has too many elements to encode without pausing. The caller should encode it in steps."""


class UnencodableMessage(ValueError):
    """A message holds something that its version can't express. The caller made the mistake, not the peer."""


class UnsupportedField(UnencodableMessage):
    """A field is set, but this version doesn't have it, and it can't be dropped silently."""


class ValueOutOfRange(UnencodableMessage):
    """A value doesn't fit its field: too large, too long, null or of another type."""


class KafkaError(PicklableError):
    """An error that is sent to the client as a code, with the message if the response has a field for it."""

    code: ClassVar[ErrorCode] = ErrorCode.UNKNOWN_SERVER_ERROR


class OffsetOutOfRange(KafkaError):
    """The offset lies outside what the partition holds."""

    code = ErrorCode.OFFSET_OUT_OF_RANGE


class CorruptMessage(KafkaError):
    """A batch fails its CRC, or its lengths don't fit."""

    code = ErrorCode.CORRUPT_MESSAGE


class UnknownTopicOrPartition(KafkaError):
    """The topic or partition doesn't exist on this node."""

    code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


class LeaderNotAvailable(KafkaError):
    """The partition has no leader now; the client should ask again."""

    code = ErrorCode.LEADER_NOT_AVAILABLE


class NotLeaderOrFollower(KafkaError):
    """This node doesn't lead the partition, and nothing was written; the client should refresh its metadata."""

    code = ErrorCode.NOT_LEADER_OR_FOLLOWER


class RequestTimedOut(KafkaError):
    """The request timed out. The outcome is unknown."""

    code = ErrorCode.REQUEST_TIMED_OUT


class BrokerNotAvailable(KafkaError):
    """The requested node isn't part of the cluster."""

    code = ErrorCode.BROKER_NOT_AVAILABLE


class ReplicaNotAvailable(KafkaError):
    """The replica that the request names isn't there."""

    code = ErrorCode.REPLICA_NOT_AVAILABLE


class MessageTooLarge(KafkaError):
    """A batch is larger than ``max.message.bytes``."""

    code = ErrorCode.MESSAGE_TOO_LARGE


class CoordinatorLoadInProgress(KafkaError):
    """The coordinator is still loading its state."""

    code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS


class CoordinatorNotAvailable(KafkaError):
    """The key has no coordinator at the moment."""

    code = ErrorCode.COORDINATOR_NOT_AVAILABLE


class NotCoordinator(KafkaError):
    """This node isn't the coordinator for the key."""

    code = ErrorCode.NOT_COORDINATOR


class InvalidTopic(KafkaError):
    """The topic's name is invalid, or clients may not use the topic like this."""

    code = ErrorCode.INVALID_TOPIC_EXCEPTION


class RecordListTooLarge(KafkaError):
    """A batch is larger than a segment may be."""

    code = ErrorCode.RECORD_LIST_TOO_LARGE


class NotEnoughReplicas(KafkaError):
    """Fewer replicas than ``min.insync.replicas``; nothing was written."""

    code = ErrorCode.NOT_ENOUGH_REPLICAS


class NotEnoughReplicasAfterAppend(KafkaError):
    """Appended, but not known to be on enough replicas."""

    code = ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND


class InvalidRequiredAcks(KafkaError):
    """``acks`` isn't -1, 0 or 1."""

    code = ErrorCode.INVALID_REQUIRED_ACKS


class InvalidTimestamp(KafkaError):
    """A record's timestamp is too far from the broker's clock."""

    code = ErrorCode.INVALID_TIMESTAMP


class UnsupportedVersion(KafkaError):
    """This node doesn't know the API or its version."""

    code = ErrorCode.UNSUPPORTED_VERSION


class TopicAlreadyExists(KafkaError):
    """A topic with this name already exists."""

    code = ErrorCode.TOPIC_ALREADY_EXISTS


class InvalidPartitions(KafkaError):
    """The number of partitions is invalid."""

    code = ErrorCode.INVALID_PARTITIONS


class InvalidReplicationFactor(KafkaError):
    """The replication factor is below 1 or above the number of nodes."""

    code = ErrorCode.INVALID_REPLICATION_FACTOR


class InvalidReplicaAssignment(KafkaError):
    """The replica assignment is invalid."""

    code = ErrorCode.INVALID_REPLICA_ASSIGNMENT


class InvalidConfig(KafkaError):
    """A config's name or value isn't allowed."""

    code = ErrorCode.INVALID_CONFIG


class NotController(KafkaError):
    """This node isn't the controller."""

    code = ErrorCode.NOT_CONTROLLER


class InvalidRequest(KafkaError):
    """The request contradicts itself or the protocol."""

    code = ErrorCode.INVALID_REQUEST


class UnsupportedForMessageFormat(KafkaError):
    """The format of the batch (magic 0 or 1) isn't served any more (KIP-724)."""

    code = ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT


class PolicyViolation(KafkaError):
    """The request breaks a policy of this cluster."""

    code = ErrorCode.POLICY_VIOLATION


class TopicDeletionDisabled(KafkaError):
    """A setting forbids deleting the topic."""

    code = ErrorCode.TOPIC_DELETION_DISABLED


class OutOfOrderSequenceNumber(KafkaError):
    """A producer's sequence leaves a gap (KIP-98)."""

    code = ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


class DuplicateSequenceNumber(KafkaError):
    """A producer's batch is older than those remembered (KIP-98)."""

    code = ErrorCode.DUPLICATE_SEQUENCE_NUMBER


class InvalidProducerEpoch(KafkaError):
    """The producer's epoch is older than the one known (KIP-98)."""

    code = ErrorCode.INVALID_PRODUCER_EPOCH


class InvalidTxnState(KafkaError):
    """The transaction isn't in a state that allows this."""

    code = ErrorCode.INVALID_TXN_STATE


class InvalidProducerIdMapping(KafkaError):
    """The producer id doesn't belong to the transactional id."""

    code = ErrorCode.INVALID_PRODUCER_ID_MAPPING


class InvalidTransactionTimeout(KafkaError):
    """The transaction timeout is above the cluster's maximum."""

    code = ErrorCode.INVALID_TRANSACTION_TIMEOUT


class ConcurrentTransactions(KafkaError):
    """The transaction before this one isn't finished yet."""

    code = ErrorCode.CONCURRENT_TRANSACTIONS


class KafkaStorageError(KafkaError):
    """The disk returned an error, and nothing was written."""

    code = ErrorCode.KAFKA_STORAGE_ERROR


class UnknownProducerId(KafkaError):
    """The partition doesn't know the producer."""

    code = ErrorCode.UNKNOWN_PRODUCER_ID


class FetchSessionIdNotFound(KafkaError):
    """The fetch session isn't known; the client should start a new one (KIP-227)."""

    code = ErrorCode.FETCH_SESSION_ID_NOT_FOUND


class InvalidFetchSessionEpoch(KafkaError):
    """The fetch session's epoch isn't the next one (KIP-227)."""

    code = ErrorCode.INVALID_FETCH_SESSION_EPOCH


class FencedLeaderEpoch(KafkaError):
    """The client's leader epoch is older than the partition's (KIP-320)."""

    code = ErrorCode.FENCED_LEADER_EPOCH


class UnknownLeaderEpoch(KafkaError):
    """The client's leader epoch is newer than this node knows (KIP-320)."""

    code = ErrorCode.UNKNOWN_LEADER_EPOCH


class UnsupportedCompressionType(KafkaError):
    """The request's version doesn't support the batch's compression."""

    code = ErrorCode.UNSUPPORTED_COMPRESSION_TYPE


class OffsetNotAvailable(KafkaError):
    """The high watermark isn't certain yet."""

    code = ErrorCode.OFFSET_NOT_AVAILABLE


class InvalidRecord(KafkaError):
    """A record breaks the rules of its topic or format."""

    code = ErrorCode.INVALID_RECORD


class ThrottlingQuotaExceeded(KafkaError):
    """A quota is used up (KIP-599)."""

    code = ErrorCode.THROTTLING_QUOTA_EXCEEDED


class ProducerFenced(KafkaError):
    """A newer producer with the same transactional id exists."""

    code = ErrorCode.PRODUCER_FENCED


class UnsupportedSaslMechanism(KafkaError):
    """The mechanism isn't enabled, or doesn't exist."""

    code = ErrorCode.UNSUPPORTED_SASL_MECHANISM


class IllegalSaslState(KafkaError):
    """A SASL request arrived in the wrong state of the authentication."""

    code = ErrorCode.ILLEGAL_SASL_STATE


class SaslAuthenticationFailed(KafkaError):
    """The password or the token is wrong."""

    code = ErrorCode.SASL_AUTHENTICATION_FAILED


class UnacceptableCredential(KafkaError):
    """A user's name or hashed password breaks a rule."""

    code = ErrorCode.UNACCEPTABLE_CREDENTIAL


class DuplicateResource(KafkaError):
    """The same resource is named twice."""

    code = ErrorCode.DUPLICATE_RESOURCE


class ResourceNotFound(KafkaError):
    """The named resource doesn't exist."""

    code = ErrorCode.RESOURCE_NOT_FOUND


class UnknownTopicId(KafkaError):
    """This node hosts no topic with that id (KIP-516)."""

    code = ErrorCode.UNKNOWN_TOPIC_ID


class InconsistentTopicId(KafkaError):
    """The topic id doesn't match the partition's (KIP-516)."""

    code = ErrorCode.INCONSISTENT_TOPIC_ID


class InconsistentClusterId(KafkaError):
    """The request is meant for another cluster."""

    code = ErrorCode.INCONSISTENT_CLUSTER_ID


class FetchSessionTopicIdError(KafkaError):
    """A fetch session mixes topic names and topic ids (KIP-516)."""

    code = ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR


class MismatchedEndpointType(KafkaError):
    """The request is for controllers but reached a broker, or the other way round (KIP-919)."""

    code = ErrorCode.MISMATCHED_ENDPOINT_TYPE


class UnsupportedEndpointType(KafkaError):
    """The endpoint type isn't known (KIP-919)."""

    code = ErrorCode.UNSUPPORTED_ENDPOINT_TYPE


class TransactionalIdNotFound(KafkaError):
    """The coordinator doesn't know the transactional id."""

    code = ErrorCode.TRANSACTIONAL_ID_NOT_FOUND


class TransactionAbortable(KafkaError):
    """The transaction must be aborted, and can then be tried again (KIP-890)."""

    code = ErrorCode.TRANSACTION_ABORTABLE


class RebootstrapRequired(KafkaError):
    """The client expects another cluster or node here; it should bootstrap again (KIP-1102, KIP-1242)."""

    code = ErrorCode.REBOOTSTRAP_REQUIRED


class InvalidCommitOffsetSize(KafkaError):
    """The offsets of one commit don't fit into a batch."""

    code = ErrorCode.INVALID_COMMIT_OFFSET_SIZE


class InvalidGroupId(KafkaError):
    """The group's id is empty."""

    code = ErrorCode.INVALID_GROUP_ID


class IllegalGeneration(KafkaError):
    """The generation isn't the group's current one."""

    code = ErrorCode.ILLEGAL_GENERATION


class InconsistentGroupProtocol(KafkaError):
    """The member's protocols don't match the group's protocols."""

    code = ErrorCode.INCONSISTENT_GROUP_PROTOCOL


class UnknownMemberId(KafkaError):
    """The group has no such member."""

    code = ErrorCode.UNKNOWN_MEMBER_ID


class InvalidSessionTimeout(KafkaError):
    """The session timeout isn't within the node's limits."""

    code = ErrorCode.INVALID_SESSION_TIMEOUT


class RebalanceInProgress(KafkaError):
    """The group is rebalancing; the member should join again."""

    code = ErrorCode.REBALANCE_IN_PROGRESS


class TopicAuthorizationFailed(KafkaError):
    """The client may not do this with the topic."""

    code = ErrorCode.TOPIC_AUTHORIZATION_FAILED


class GroupAuthorizationFailed(KafkaError):
    """The client may not do this with the group."""

    code = ErrorCode.GROUP_AUTHORIZATION_FAILED


class ClusterAuthorizationFailed(KafkaError):
    """The client may not do this with the cluster."""

    code = ErrorCode.CLUSTER_AUTHORIZATION_FAILED


class TransactionalIdAuthorizationFailed(KafkaError):
    """The client may not use this transactional id."""

    code = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED


class NonEmptyGroup(KafkaError):
    """The group has members."""

    code = ErrorCode.NON_EMPTY_GROUP


class GroupIdNotFound(KafkaError):
    """There is no such group."""

    code = ErrorCode.GROUP_ID_NOT_FOUND


class MemberIdRequired(KafkaError):
    """The member should join again with the id that it gets (KIP-394)."""

    code = ErrorCode.MEMBER_ID_REQUIRED


class GroupMaxSizeReached(KafkaError):
    """The group is full."""

    code = ErrorCode.GROUP_MAX_SIZE_REACHED


class FencedMemberEpoch(KafkaError):
    """The member's epoch is wrong. It must give up its partitions and join again (KIP-848)."""

    code = ErrorCode.FENCED_MEMBER_EPOCH


class StaleMemberEpoch(KafkaError):
    """The request has an old member epoch. It may be repeated after the next heartbeat."""

    code = ErrorCode.STALE_MEMBER_EPOCH


class UnreleasedInstanceId(KafkaError):
    """A member that hasn't left still has this ``group.instance.id``."""

    code = ErrorCode.UNRELEASED_INSTANCE_ID


class UnsupportedAssignor(KafkaError):
    """The broker has no assignor with this name."""

    code = ErrorCode.UNSUPPORTED_ASSIGNOR


class InvalidRegularExpression(KafkaError):
    """The pattern isn't in RE2's syntax."""

    code = ErrorCode.INVALID_REGULAR_EXPRESSION


class FencedInstanceId(KafkaError):
    """Another member has this ``group.instance.id`` now (KIP-345)."""

    code = ErrorCode.FENCED_INSTANCE_ID


class InvalidRecordState(KafkaError):
    """The member doesn't hold the record that it acknowledges (KIP-932)."""

    code = ErrorCode.INVALID_RECORD_STATE


class ShareSessionNotFound(KafkaError):
    """The share session isn't known; the client should open a new one."""

    code = ErrorCode.SHARE_SESSION_NOT_FOUND


class InvalidShareSessionEpoch(KafkaError):
    """The share session's epoch isn't the next one."""

    code = ErrorCode.INVALID_SHARE_SESSION_EPOCH


class FencedStateEpoch(KafkaError):
    """The share state was altered or deleted since the partition's leader read it."""

    code = ErrorCode.FENCED_STATE_EPOCH


class ShareSessionLimitReached(KafkaError):
    """The node has as many share sessions as it allows."""

    code = ErrorCode.SHARE_SESSION_LIMIT_REACHED


class LogDirNotFound(KafkaError):
    """The node has no data folder with this path."""

    code = ErrorCode.LOG_DIR_NOT_FOUND


def error_for(code: int, message: str) -> KafkaError:
    """The exception for an error code from another node. A class that only inherits its code doesn't stand for it."""
    matching = (error_class for error_class in KafkaError.__subclasses__() if vars(error_class).get("code") == code)
    known = next(matching, KafkaError)
    return known(message)
