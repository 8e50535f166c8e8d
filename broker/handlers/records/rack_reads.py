"""Decides which node serves a consumer that names its rack (KIP-392).

That is a member of the open segment in the consumer's rack, or else the leader. Any other node names it as the
*preferred replica*, which is a *referral*. Clients follow a referral at once, but pause after an error.

A member also serves the sealed segments. It reads those that it lacks from the nearest holder, as a leader does.
A referral to that holder wouldn't work: Java ignores one to a node that Metadata doesn't list for the partition.
"""

from walrusmq.broker.forwarding.stale_clients import epoch_to_check
from walrusmq.broker.handlers.cluster_view.addresses import address_of
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.records.referral_backoff import Referrals
from walrusmq.broker.handlers.records.subscription import WantedPartition
from walrusmq.broker.metadata.image import PartitionImage, TopicImage
from walrusmq.broker.partitions.led_partitions import NO_EPOCH
from walrusmq.segments.follower.consumer_reads import FollowedPartition

LEADER_SELECTOR = "LeaderSelector"
"""The last part of the name of Kafka's class that keeps all consumers at the leader."""
NO_REPLICA = -1


def reads_by_rack(context: Context) -> bool:
    """Whether this node takes a consumer's rack into account."""
    settings = context.node.settings
    selector = (settings.replica_selector_class or "").rpartition(".")[2]
    return settings.broker_rack is not None and selector != LEADER_SELECTOR


def classify_rack(rack: str, context: Context) -> str:
    """Where a consumer is, compared with this node, as the label of a metric."""
    own_rack = context.node.settings.broker_rack
    if not rack or own_rack is None:
        return "unknown"
    return "same" if rack == own_rack else "other"


def find_followed(wanted: WantedPartition, rack: str, context: Context) -> FollowedPartition | None:
    """The partition, if this node follows it and may serve it to a consumer in that rack."""
    node = context.node
    if rack != node.settings.broker_rack or node.led.moves.is_redirecting:
        return None

    topic = _find_topic(wanted, context)
    if topic is None or not topic.partitions[wanted.index].open.is_replicated:
        return None
    return node.followed().get(topic, wanted.index)


def refer(wanted: WantedPartition, rack: str, context: Context) -> int:
    """The node that the consumer should read from, or `NO_REPLICA` if this node must answer as for any consumer."""
    node = context.node
    topic = _find_topic(wanted, context)
    if topic is None or not node.store.resources.lease.is_valid:
        return NO_REPLICA

    led = node.led.get(topic.id, wanted.index)
    if led is not None and not led.log_start_offset <= wanted.fetch_offset <= led.log_end_offset:
        return NO_REPLICA  # only the leader says that an offset is out of range
    if led is not None and not _has_usable_epoch(wanted, led.leader_epoch, context):
        return NO_REPLICA

    preferred = _choose_replica(topic.partitions[wanted.index], wanted.index, rack, context)
    if preferred in (NO_REPLICA, node.me.node_id):
        return NO_REPLICA

    node.led.moves.note_rack_reader()
    if context.referrals is None:
        context.referrals = Referrals()
    is_due = context.referrals.admit((topic.id, wanted.index), wanted.fetch_offset, preferred, node.clock.monotonic())
    return preferred if is_due else NO_REPLICA


def _has_usable_epoch(wanted: WantedPartition, leader_epoch: int, context: Context) -> bool:
    """As in Kafka, a consumer with a wrong epoch gets that error in place of a referral."""
    epoch = wanted.current_leader_epoch
    return epoch < 0 or epoch_to_check(context, wanted.topic, wanted.index, epoch) in (NO_EPOCH, leader_epoch)


def _choose_replica(partition: PartitionImage, index: int, rack: str, context: Context) -> int:
    """A follower in the consumer's rack only refers a consumer that it can't serve, so it names the leader."""
    image = context.node.image
    if not image.has_leader(partition):
        return NO_REPLICA

    leader = partition.open.leader
    members = [node_id for node_id in image.current_members(partition) if address_of(node_id, context) is not None]
    nearby = [node_id for node_id in members if image.nodes[node_id].rack == rack]
    if nearby and leader not in nearby and context.node.me.node_id not in nearby:
        return nearby[index % len(nearby)]
    return leader if leader in members else NO_REPLICA


def _find_topic(wanted: WantedPartition, context: Context) -> TopicImage | None:
    topic = context.node.image.topic(wanted.topic)
    return topic if topic is not None and 0 <= wanted.index < len(topic.partitions) else None
