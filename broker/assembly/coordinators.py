"""Starts a node's coordinators. Each is imported on first use, which keeps the start of a new node short."""

from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import CreateTopic
from walrusmq.broker.metadata.image import ImageReplaced
from walrusmq.broker.metadata.producer_ids import ProducerIds, allocate_ids
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.on_demand import OnDemand
from walrusmq.broker.shares.default_topics import DefaultTopics
from walrusmq.protocol.errors import CoordinatorNotAvailable

if TYPE_CHECKING:
    from collections.abc import Mapping
    from contextlib import AsyncExitStack

    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.cluster.peer_handlers import PeerHandler
    from walrusmq.broker.groups.coordinator import GroupCoordinator
    from walrusmq.broker.groups.share_store import ShareStore
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partitions.led_partitions import LedPartitions
    from walrusmq.broker.security.authorizer import Authorizer
    from walrusmq.broker.shares.deliveries import Deliveries
    from walrusmq.broker.transactions.coordinator import TransactionCoordinator
    from walrusmq.broker.transactions.traffic import TransactionPeers
    from walrusmq.runtime.timing.waits import Deadlines


class Coordinators:
    """Starts each coordinator when it is first needed, and registers its shutdown on the node's exit stack."""

    def __init__(
        self,
        parts: NodeParts,
        led: LedPartitions,
        cluster: Cluster,
        deadlines: Deadlines,
        authorizer: Authorizer | None,
        opened: AsyncExitStack,
    ) -> None:
        self._parts = parts
        self._led = led
        self._cluster = cluster
        self._deadlines = deadlines
        self._authorizer = authorizer
        self._opened = opened

        self.producer_ids = ProducerIds(partial(allocate_ids, parts.me, parts.proposer))
        self.groups = OnDemand(self._start_groups)
        self.transactions = OnDemand(self._start_transactions)
        self.transaction_peers = OnDemand(self._start_transaction_peers)
        """The link between partition leaders and transaction coordinators.

        It carries commit and abort markers, and tickets: a coordinator's permission to append a transaction's batches.
        """
        self.share_store = OnDemand(self._start_share_store)
        """The link through which partition leaders store the state of share groups at the groups' coordinators."""
        self.deliveries = OnDemand(self._start_deliveries)
        """Delivers records to the members of share groups."""

        cluster.register_handlers(self._peer_handlers)

    def start(self) -> None:
        """Start the coordinators that have state to load or transactions to finish. The partitions must be open."""
        if OFFSETS_TOPIC in self._parts.image.topics_by_name:
            self.groups()
        self._resume_transactions()
        self._parts.image.subscribe(self._follow)

        default_topics = DefaultTopics(self._parts)
        default_topics.start()
        self._opened.push_async_callback(default_topics.stop)

        # Open transactions must be resolved even if a restore has lost the coordinator's topic.
        if any(partition.log.transactions.open for partition in self._led):
            self.transaction_peers()

    def _follow(self, change: MetadataChange) -> None:
        if isinstance(change.command, CreateTopic | ImageReplaced):
            self._resume_transactions()

    def _resume_transactions(self) -> None:
        """Start the transaction coordinator if its topic exists.

        Transactions must time out even if no client contacts this node.
        """
        if not self._parts.lifecycle.is_shutting_down and TRANSACTIONS_TOPIC in self._parts.image.topics_by_name:
            self.transactions()

    def _start_groups(self) -> GroupCoordinator:
        from walrusmq.broker.groups.coordinator import GroupCoordinator

        groups = GroupCoordinator(
            parts=self._parts,
            led=self._led,
            deadlines=self._deadlines,
            tell_leaders=lambda group_id, states: self.share_store().tell_leaders(group_id, states),
            may_see=lambda viewer, topic: self._authorizer is None or self._authorizer.access(*viewer).sees(topic),
        )
        groups.start()
        self._opened.push_async_callback(groups.stop)
        return groups

    def _start_transactions(self) -> TransactionCoordinator:
        from walrusmq.broker.transactions.coordinator import TransactionCoordinator

        transactions = TransactionCoordinator(
            parts=self._parts,
            led=self._led,
            deadlines=self._deadlines,
            send_marker=self.transaction_peers().markers.send,
            new_producer_id=self.producer_ids.next,
        )
        transactions.start()
        self._opened.push_async_callback(transactions.stop)
        return transactions

    def _start_transaction_peers(self) -> TransactionPeers:
        from walrusmq.broker.transactions.traffic import TransactionPeers

        peers = TransactionPeers(
            parts=self._parts,
            led=self._led,
            cluster=self._cluster,
            coordinator=self.transactions,
            append_to_offsets=lambda partition, marker, done: self.groups().append_marker(partition, marker, done),
        )
        self._opened.push_async_callback(peers.stop)
        return peers

    def _start_share_store(self) -> ShareStore:
        from walrusmq.broker.groups.share_store import ShareStore

        share_store = ShareStore(
            parts=self._parts,
            led=self._led,
            cluster=self._cluster,
            coordinator=self.groups,
            queues=lambda: self.deliveries.started,
        )
        self._opened.push_async_callback(share_store.stop)
        return share_store

    def _start_deliveries(self) -> Deliveries:
        from walrusmq.broker.shares.deliveries import Deliveries

        deliveries = Deliveries(self._parts, self._led, self.share_store())
        self._opened.push_async_callback(deliveries.stop)
        return deliveries

    def _serving_store(self) -> ShareStore:
        if not self._parts.lifecycle.is_serving:
            raise CoordinatorNotAvailable("the node is starting or stopping")
        return self.share_store()

    def _peer_handlers(self) -> Mapping[type, PeerHandler]:
        """The handlers for other nodes' requests about transactions and share groups."""
        from walrusmq.broker.transactions.traffic import peer_handlers
        from walrusmq.protocol.messages.internal.change_share_states import ChangeShareStatesRequest
        from walrusmq.protocol.messages.internal.describe_ends import DescribeEndsRequest
        from walrusmq.protocol.messages.internal.void_share_states import VoidShareStatesRequest

        return {
            **peer_handlers(self._parts.lifecycle, self.transaction_peers),
            ChangeShareStatesRequest: lambda request, _: self._serving_store().change(request),
            VoidShareStatesRequest: lambda request, _: self._serving_store().void(request),
            DescribeEndsRequest: lambda request, _: self._serving_store().describe_ends(request),
        }
