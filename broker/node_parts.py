"""The components and callbacks that `Node` passes to the constructors of the broker's packages."""

from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Any, NamedTuple

from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.lifecycle import Lifecycle
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.server.encryption import Encryption
from walrusmq.broker.settings import Settings
from walrusmq.metrics import Metrics
from walrusmq.runtime.disk.disk_health import DiskHealth
from walrusmq.runtime.timing.awake_clock import AwakeClock
from walrusmq.runtime.timing.clocks import Clock
from walrusmq.runtime.timing.time_slicer import TimeSlicer


class NodeParts(NamedTuple):
    """The basic components of a node, which nearly every other component needs."""

    me: NodeIdentity
    settings: Settings
    clock: Clock
    slicer: TimeSlicer
    lifecycle: Lifecycle
    metrics: Metrics
    image: ClusterImage
    proposer: Proposer
    encryption: Encryption
    disk: DiskHealth
    awake: AwakeClock
    """The clock for Raft and for timeouts of peers and clients. It skips time in which this process was paused."""


@dataclass(slots=True)
class BalanceProgress:
    """How the balancer is getting on, for ``doctor`` and ``nodes``. All is 0 except on the controller."""

    planned_bytes: int = 0
    """What the moves that haven't begun will copy."""
    calm_checks: int = 0
    """For how many checks in a row the nodes have been the same, and the balancer has moved nothing."""
    idle_checks: int = 0
    """For how many of those no rotation has changed what the nodes lead either."""


class PartitionCallbacks(NamedTuple):
    """The functions through which the ``cluster`` package calls the partitions, whose packages it may not import."""

    total_replica_size: Callable[[], Coroutine[Any, Any, tuple[int, int]]]
    """Counts the entries and bytes that this node holds."""
    led_segments: Callable[[], Coroutine[Any, Any, list[Any]]]
    """Lists the open segments that this node leads, as `LedSegment`."""
    balance_progress: Callable[[], BalanceProgress]
    live_until: Callable[[float], None]
    """Called with the time (``clock.monotonic``) at which the node's lease expires, or ``inf`` on a single node."""
    stream_handler: Callable[[], Callable[[Any, Any, Callable[[Any], None]], None]]
    """Loads replication, and returns its `StreamHandler` for the batches that leaders send."""


class ServingCallbacks(NamedTuple):
    """The functions through which the ``cluster`` package tells the node whether it may serve clients."""

    withdraw: Callable[[], None]
    """Called when the cluster has removed this node: it must stop serving clients."""
    removal_confirmed: Callable[[], None]
    """Called after ``withdraw``, when Raft no longer needs the node's vote. The node can then exit."""
    reject_clients: Callable[[bool], None]
    """Called with True when the node must refuse clients for a while, as with a failing disk, and then with False."""
