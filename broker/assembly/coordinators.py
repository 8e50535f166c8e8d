"""Starts a node's coordinators. Each is imported on first use, which keeps the start of a new node short."""

from __future__ import annotations

from typing import TYPE_CHECKING

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import CreateTopic
from walrusmq.broker.metadata.image import ImageReplaced
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.protocol.errors import CoordinatorNotAvailable

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from contextlib import AsyncExitStack

    from walrusmq.broker.cluster.peer_handlers import PeerHandler
    from walrusmq.broker.groups.coordinator import GroupCoordinator
    from walrusmq.broker.groups.share_store import ShareStore
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.shares.deliveries import Deliveries
    from walrusmq.broker.transactions.coordinator import TransactionCoordinator
    from walrusmq.broker.transactions.traffic import TransactionPeers


class Coordinators:
    """Starts each coordinator when it is first needed, and registers its shutdown on the node's exit stack."""

    def __init__(self, parts: NodeParts, services: Callable[[], Services], opened: AsyncExitStack) -> None:
        """``services`` is a function, because `Services` is built afterwards from the methods of this object."""
        self.started_groups: GroupCoordinator | None = None
        self.started_transactions: TransactionCoordinator | None = None
        self._transaction_peers: TransactionPeers | None = None
        self._share_store: ShareStore | None = None
        self._parts = parts
        self._opened = opened
        self._find_services = services

    @property
    def _services(self) -> Services:
        return self._find_services()

    def start(self) -> None:
        """Start the coordinators that have state to load or transactions to finish. The partitions must be open."""
        if OFFSETS_TOPIC in self._parts.image.topics_by_name:
            self.groups()
        self._start_transactions()
        self._parts.image.subscribe(self._follow)
        # Open transactions must be resolved even if a restore has lost the coordinator's topic.
        if any(partition.log.transactions.open for partition in self._services.led):
            self.transaction_peers()

    def _follow(self, change: MetadataChange) -> None:
        if isinstance(change.command, CreateTopic | ImageReplaced):
            self._start_transactions()

    def _start_transactions(self) -> None:
        """Start the transaction coordinator if its topic exists.

        Transactions must time out even if no client contacts this node.
        """
        if not self._parts.lifecycle.is_stopping and TRANSACTIONS_TOPIC in self._parts.image.topics_by_name:
            self.transactions()

    def groups(self) -> GroupCoordinator:
        """The group coordinator."""
        if self.started_groups is None:
            from walrusmq.broker.groups.coordinator import GroupCoordinator

            self.started_groups = GroupCoordinator(
                parts=self._parts,
                led=self._services.led,
                deadlines=self._services.deadlines,
                tell_leaders=lambda group_id, states: self.share_store().tell_leaders(group_id, states),
                may_see=lambda viewer, topic: self._services.access_of(*viewer).sees(topic),
            )
            self.started_groups.start()
            self._opened.push_async_callback(self.started_groups.stop)
        return self.started_groups

    def transactions(self) -> TransactionCoordinator:
        """The transaction coordinator."""
        if self.started_transactions is None:
            from walrusmq.broker.transactions.coordinator import TransactionCoordinator

            services = self._services
            self.started_transactions = TransactionCoordinator(
                parts=self._parts,
                led=services.led,
                deadlines=services.deadlines,
                send_marker=self.transaction_peers().markers.send,
                new_producer_id=services.new_producer_id,
            )
            self.started_transactions.start()
            self._opened.push_async_callback(self.started_transactions.stop)
        return self.started_transactions

    def transaction_peers(self) -> TransactionPeers:
        """The link between partition leaders and transaction coordinators.

        It carries commit and abort markers, and tickets: a coordinator's permission to append a transaction's batches.
        """
        if self._transaction_peers is None:
            from walrusmq.broker.transactions.traffic import TransactionPeers

            self._transaction_peers = TransactionPeers(
                parts=self._parts,
                led=self._services.led,
                cluster=self._services.cluster,
                coordinator=self.transactions,
                append_to_offsets=lambda partition, marker, done: self.groups().append_marker(partition, marker, done),
            )
            self._opened.push_async_callback(self._transaction_peers.stop)
        return self._transaction_peers

    def share_store(self) -> ShareStore:
        """The link through which partition leaders store the state of share groups at the groups' coordinators."""
        if self._share_store is None:
            from walrusmq.broker.groups.share_store import ShareStore

            self._share_store = ShareStore(
                parts=self._parts,
                led=self._services.led,
                cluster=self._services.cluster,
                coordinator=self.groups,
                queues=lambda: self._services.shares.started,
            )
            self._opened.push_async_callback(self._share_store.stop)
        return self._share_store

    def start_deliveries(self) -> Deliveries:
        """Start the component that delivers records to the members of share groups."""
        from walrusmq.broker.shares.deliveries import Deliveries

        deliveries = Deliveries(self._parts, self._services.led, self.share_store())
        self._opened.push_async_callback(deliveries.stop)
        return deliveries

    def _serving_store(self) -> ShareStore:
        if not self._parts.lifecycle.is_serving:
            raise CoordinatorNotAvailable("the node is starting or stopping")
        return self.share_store()

    def peer_handlers(self) -> Mapping[type, PeerHandler]:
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
