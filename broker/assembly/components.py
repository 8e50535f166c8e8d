"""Builds the components of a node that take many arguments. Nothing here opens a file or a socket."""

import copy
import os
from typing import TYPE_CHECKING, Any

from walrusmq.broker.assembly.client_ports import buffered_bytes
from walrusmq.broker.assembly.logins import new_logins
from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.handlers.cluster_view.view_state import ViewState
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.handlers.records.fetches import Fetches
from walrusmq.broker.lifecycle import Lifecycle
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.monitoring.node_metrics import new_metrics
from walrusmq.broker.node_parts import NodeParts
from walrusmq.broker.server.encryption import Encryption
from walrusmq.broker.server.refused_clients import RefusedClients
from walrusmq.runtime.disk.disk_health import DiskHealth
from walrusmq.runtime.timing.awake_clock import AwakeClock
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.segments.restarts.folder_use import METADATA_FOLDER, TOPICS_FOLDER
from walrusmq.segments.store import SegmentStore

if TYPE_CHECKING:
    from collections.abc import Callable

    from walrusmq.broker.assembly.coordinators import Coordinators
    from walrusmq.broker.bucket_interface import Bucket
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.coordination.shards import Shards
    from walrusmq.broker.handlers.cluster_view.failover_waits import FailoverWaits
    from walrusmq.broker.object_store.assembly import ObjectStore
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.broker.security.authorizer import Authorizer
    from walrusmq.broker.settings import Settings
    from walrusmq.runtime.disk.files import Files
    from walrusmq.runtime.timing.clocks import Clock
    from walrusmq.runtime.timing.waits import Deadlines


def build_parts(settings: Settings, files: Files, clock: Clock) -> NodeParts:
    """Build the parts that nearly all others need."""
    settings = copy.copy(settings)  # run-time changes modify it
    folder = os.path.abspath(settings.data_dir)
    image = ClusterImage()
    slicer = TimeSlicer(clock.monotonic)

    return NodeParts(
        me=NodeIdentity(-1, ""),  # filled in place once the data folder is open
        settings=settings,
        clock=clock,
        awake=AwakeClock(clock.monotonic),
        slicer=slicer,
        lifecycle=Lifecycle(),
        metrics=new_metrics(),
        image=image,
        proposer=Proposer(image, slicer),
        encryption=Encryption(settings),
        disk=DiskHealth(files, folder, (TOPICS_FOLDER, METADATA_FOLDER), lambda: settings.disk_timeout_ms / 1000),
    )


def build_store(parts: NodeParts, clients_now_ms: Callable[[], int] | None) -> SegmentStore:
    """Build the store of the local segments."""
    store = SegmentStore(
        parts.disk.folder,
        parts.disk.files,
        parts.clock,
        max_open_files=parts.settings.max_open_files,
        fsync_interval_ms=parts.settings.fsync_interval_ms,
        slicer=parts.slicer,
        paused_s=parts.awake.paused_s,
    )

    store.resources.clients_now_ms = clients_now_ms
    store.appends.limit_memory(buffered_bytes(parts.settings))
    parts.disk.on_recovery = store.resources.refused_writes.clear
    return store


def build_object_store(
    parts: NodeParts,
    store: SegmentStore,
    partitions: PartitionServices,
    cluster: Cluster,
    coordinators: Coordinators,
    bucket: Bucket | None,
) -> ObjectStore | None:
    """Build the parts for tiered storage. Without ``remote.storage.url``, they aren't even imported."""
    if parts.settings.remote_storage_url is None:
        return None

    from walrusmq.broker.object_store.assembly import ObjectStore

    def transaction_shards() -> Shards[Any] | None:
        transactions = coordinators.transactions.started
        return None if transactions is None else transactions.shards

    return ObjectStore(parts, store, partitions, cluster, transaction_shards, bucket)


def build_services(
    parts: NodeParts,
    store: SegmentStore,
    cluster: Cluster,
    failovers: FailoverWaits,
    partitions: PartitionServices,
    coordinators: Coordinators,
    deadlines: Deadlines,
    authorizer: Authorizer | None,
) -> Services:
    """Gather the parts that handlers use, and build those that only they need."""
    refused_clients = RefusedClients(parts.clock.monotonic)
    services = Services(
        me=parts.me,
        settings=parts.settings,
        clock=parts.clock,
        awake=parts.awake,
        slicer=parts.slicer,
        deadlines=deadlines,
        metrics=parts.metrics,
        image=parts.image,
        proposer=parts.proposer,
        cluster=cluster,
        failovers=failovers,
        view=ViewState(parts.image),
        store=store,
        disk=parts.disk,
        led=partitions.led,
        followed=lambda: partitions.replication().followed,
        appends=store.appends,
        fetches=Fetches(parts.settings.max_incremental_fetch_session_cache_slots),
        requested_rollovers=partitions.requested_rollovers,
        points=partitions.points,
        producer_ids=coordinators.producer_ids,
        groups=coordinators.groups,
        transactions=coordinators.transactions,
        transaction_peers=coordinators.transaction_peers,
        share_store=coordinators.share_store,
        shares=coordinators.deliveries,
        logins=new_logins(parts.settings, parts.image, parts.metrics, refused_clients),
        refused_clients=refused_clients,
        authorizer=authorizer,
    )

    cluster.register_handlers(services.gateway_tokens.peer_handlers)
    return services
