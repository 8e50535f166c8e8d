"""The gateway's port: a listener like the node's own, whose handlers forward what other nodes have to answer."""

import copy
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from typing import Any

from walrusmq.broker.gateway import by_name, by_partition, share_fetch, transactions
from walrusmq.broker.gateway.context import GatewayContext, RelayedSessions
from walrusmq.broker.gateway.fetch import encode_in_slices, fetch
from walrusmq.broker.gateway.link_pool import LinkPool, collect
from walrusmq.broker.gateway.newest_connections import NewestConnections
from walrusmq.broker.handlers import HANDLER_MODULES, SLOW_IMPORTS
from walrusmq.broker.handlers.cluster_view.view_state import ViewState
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.handlers.guards.routes import checked_route
from walrusmq.broker.handlers.records.fetches import Fetches
from walrusmq.broker.server.connection import Connection
from walrusmq.broker.server.dispatcher import Dispatcher
from walrusmq.broker.server.encryption import Encryption
from walrusmq.broker.server.handling import FETCH_KEY, SHARE_FETCH_KEY, Outcome, Route
from walrusmq.broker.server.listener import Listener
from walrusmq.broker.server.ports import Port
from walrusmq.broker.server.request_memory import ConnectionLimits
from walrusmq.broker.shares.sessions import Sessions
from walrusmq.metrics import catalogue
from walrusmq.metrics.counters import Metrics, Reading
from walrusmq.protocol.codec import codec
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.runtime.work.tasks import SharedWork

type Forward = Callable[[Any, Any], Awaitable[Outcome]]
"""Answers a request by asking other nodes, in place of the request's usual handler.

It gets a `GatewayContext`, or only a `ForwardingContext` if a former leader or coordinator calls it.
"""

#: The APIs that only certain nodes can answer. The usual handlers serve all other APIs. That includes Produce, whose
#: handler forwards batches itself.
FORWARDED: dict[str, Forward] = {
    "Fetch": fetch,
    "ShareFetch": share_fetch.forward,
    "ShareAcknowledge": share_fetch.forward,
    "ListOffsets": by_partition.forward_list_offsets,
    "DeleteRecords": by_partition.forward_delete_records,
    "DescribeProducers": by_partition.forward_describe_producers,
    "OffsetForLeaderEpoch": by_partition.forward_offset_for_leader_epoch,
    "JoinGroup": by_name.forward_to_coordinator,
    "SyncGroup": by_name.forward_to_coordinator,
    "Heartbeat": by_name.forward_to_coordinator,
    "LeaveGroup": by_name.forward_to_coordinator,
    "ConsumerGroupHeartbeat": by_name.forward_to_coordinator,
    "ConsumerGroupDescribe": by_name.DESCRIBE_CONSUMER_GROUPS.forward,
    "ShareGroupHeartbeat": by_name.forward_to_coordinator,
    "ShareGroupDescribe": by_name.DESCRIBE_CONSUMER_GROUPS.forward,
    "DescribeShareGroupOffsets": by_name.DESCRIBE_SHARE_GROUP_OFFSETS.forward,
    "AlterShareGroupOffsets": by_name.forward_to_coordinator,
    "DeleteShareGroupOffsets": by_name.forward_to_coordinator,
    "OffsetDelete": by_name.forward_to_coordinator,
    "OffsetCommit": by_name.forward_offset_commit,
    "OffsetFetch": by_name.forward_offset_fetch,
    "DescribeGroups": by_name.DESCRIBE_GROUPS.forward,
    "DeleteGroups": by_name.DELETE_GROUPS.forward,
    "ListGroups": by_name.LIST_GROUPS.forward,
    "InitProducerId": transactions.forward_init_producer_id,
    "AddPartitionsToTxn": transactions.forward_add_partitions,
    "AddOffsetsToTxn": transactions.forward_add_offsets,
    "TxnOffsetCommit": transactions.forward_txn_offset_commit,
    "EndTxn": transactions.forward_end_txn,
    "WriteTxnMarkers": transactions.forward_write_txn_markers,
    "DescribeTransactions": transactions.DESCRIBE_TRANSACTIONS.forward,
    "ListTransactions": transactions.LIST_TRANSACTIONS.forward,
    "DescribeConfigs": by_name.DESCRIBE_CONFIGS.forward,
    "AlterConfigs": by_name.ALTER_CONFIGS.forward,
    "IncrementalAlterConfigs": by_name.ALTER_CONFIGS.forward,
    "AlterReplicaLogDirs": by_name.forward_alter_replica_log_dirs,
    "DescribeLogDirs": by_name.forward_describe_log_dirs,
}


async def _collect(forward: Forward, request: Any, context: GatewayContext) -> Outcome:
    outcome: Outcome = await collect(partial(forward, request), context)
    return outcome


def _route(module: str, api_key: int, version: int) -> Route:
    route = Route(module, api_key, version)
    forward = FORWARDED.get(API_BY_KEY[api_key].name)
    if forward is not None:
        route.function = route.long_function = partial(_collect, forward)
        route.new_fast_path = None
        route.decode = codec(route.request, version).decode  # decode all elements now, since each one is forwarded
    if api_key in (FETCH_KEY, SHARE_FETCH_KEY):
        route.encode_parts = partial(encode_in_slices, route.encode_parts)
    return route


def _with_own_caches(node: Services) -> Services:
    """Copy the services for the gateway, whose clients get other answers and have their own fetch sessions."""
    services = copy.copy(node)
    services.shared_work = SharedWork()
    services.fetches = Fetches(node.settings.max_incremental_fetch_session_cache_slots)
    services.view = ViewState(node.image)
    services.view.reported_guesses = node.view.reported_guesses  # the node logs each reason once
    return services


class Gateway(Listener):
    """Serves the whole cluster on one port."""

    def __init__(
        self, node: Services, node_ports: list[Port], encryption: Encryption, limits: ConnectionLimits, metrics: Metrics
    ) -> None:
        """``node_ports`` are the node's ordinary ports. ``metrics`` are separate, so that no request counts twice."""
        self._node = _with_own_caches(node)
        self._forwarder = LinkPool(node, node_ports, encryption, limits)
        self.upstreams = self._forwarder.upstreams
        self.response_memory = self._forwarder.response_memory
        self._all_limits = limits
        self._share_sessions = Sessions(lambda: node.settings.group_share_max_share_sessions, RelayedSessions)
        self._newest_connections = NewestConnections()

        new_route = partial(checked_route, node, _route)
        self.handling = Dispatcher(
            modules=HANDLER_MODULES,
            new_context=self._context,
            clock=node.clock,
            metrics=metrics,
            slicer=node.slicer,
            new_route=new_route,
            slow_imports=SLOW_IMPORTS,
        )

        max_frame_bytes = node.settings.socket_request_max_bytes
        super().__init__(
            dispatcher=self.handling,
            limits=limits,
            max_frame_bytes=max_frame_bytes,
            clock=node.clock,
            metrics=metrics,
            slicer=node.slicer,
            awake=node.awake,
            logins=node.logins,
            refused=node.refused_clients,
        )

    async def accept(self) -> None:
        """Start to accept connections, and to watch the nodes."""
        self._forwarder.start()
        await super().accept()

    async def stop(self, grace_s: float) -> None:
        """Close every connection and link, after waiting up to ``grace_s`` for answers."""
        await super().stop(grace_s)
        await self._forwarder.stop()
        await self.handling.finish(0.0)

    def change_limits(self, limits: ConnectionLimits) -> None:
        """Apply the node's limits. Clients get equal shares of the memory, and each needs extra files for its links."""
        self._all_limits = limits
        self._forwarder.change_limits(limits)
        shared = replace(
            limits,
            unanswered_bytes=min(limits.unanswered_bytes, self._forwarder.bytes_per_client()),
            connections_for_files=self._forwarder.max_clients,
        )
        super().change_limits(shared)

    def opened(self, connection: Connection) -> None:
        """Admit a new client."""
        self._forwarder.admit(connection)
        self.change_limits(self._all_limits)
        super().opened(connection)

    def closed(self, connection: Connection) -> None:
        """Handle a disconnect. The client's batches are still forwarded."""
        super().closed(connection)
        self._forwarder.forget(connection)
        self.change_limits(self._all_limits)

    def readings(self) -> dict[catalogue.Metric, Reading]:
        """The values of the gateway's metrics."""
        own = self.metrics
        nodes = self.upstreams.by_id.values()
        batches = self._node.led.batch_forwarder
        forwarded = batches.requests.copy()
        failures = batches.failures.copy()
        forwarded.update({upstream.node_id: upstream.forwarded for upstream in nodes})
        failures.update({upstream.node_id: upstream.failures for upstream in nodes})

        return {
            catalogue.GATEWAY_CONNECTIONS: len(self.connections),
            catalogue.GATEWAY_ACCEPTED: own.connections_opened,
            catalogue.GATEWAY_BYTES: {("received",): own.bytes_received, ("sent",): own.bytes_sent},
            catalogue.GATEWAY_BUFFERED: self.memory.used_bytes + self.response_memory.release_sent(),
            catalogue.GATEWAY_FORWARDED: {(str(node_id),): count for node_id, count in forwarded.items()},
            catalogue.GATEWAY_FAILURES: {(str(node_id),): failures[node_id] for node_id in forwarded},
            catalogue.GATEWAY_RETRIES: self.upstreams.retries + batches.retries,
        }

    def _context(self, connection: Connection, api_version: int, client_id: str | None) -> GatewayContext:
        links, account = self._forwarder.clients[connection]
        return GatewayContext(
            self._node,
            connection,
            api_version,
            client_id,
            links=links,
            account=account,
            bytes_per_client=self._forwarder.bytes_per_client,
            share_sessions=self._share_sessions,
            newest_connections=self._newest_connections,
        )
