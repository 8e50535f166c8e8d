"""Tracks this node's *lease*: the time until which it may append to the partitions that it leads.

Each heartbeat that the controller answers extends the lease. A node that is cut off therefore stops appending before
another node takes over.
"""

import logging
from collections.abc import Callable

from walrusmq.broker.cluster.liveness import NEVER_S
from walrusmq.broker.data_folder import NodeIdentity
from walrusmq.broker.lifecycle import Lifecycle
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.metrics import Metrics
from walrusmq.segments.lease import Lease

logger = logging.getLogger("walrusmq.partitions")

GRACE_HEARTBEATS = 5
"""Waiting requests are answered after this many heartbeats without a lease, which is about half a second.

After a pause of the process, the first heartbeat may renew the lease. Errors would then only cause retries.
"""


class Leases:
    """Updates the store's `Lease`, logs when it expires, and counts granted and lost leases for the metrics."""

    def __init__(
        self, me: NodeIdentity, image: ClusterImage, lease: Lease, metrics: Metrics, lifecycle: Lifecycle
    ) -> None:
        self._lifecycle = lifecycle
        self._me = me
        self._image = image
        self._lease = lease
        self._metrics = metrics
        self._was_valid = True
        self._has_warned = False
        self._led = 0
        self._heartbeats_without_lease = 0
        self.on_lapsed: Callable[[], None] = lambda: None
        """Called every `GRACE_HEARTBEATS` while there is no lease."""

    @property
    def is_valid(self) -> bool:
        """Whether this node may accept records now."""
        return self._lease.is_valid

    def lasts_until(self, until_s: float) -> None:
        """Set when the node's session expires, on the lease's clock. In a one-node cluster, it never expires."""
        self._lease.valid_until_s = until_s
        is_valid = self._lease.is_valid
        if is_valid != self._was_valid:
            self._report_change(is_valid, until_s)

        self._heartbeats_without_lease = 0 if is_valid else self._heartbeats_without_lease + 1
        if self._heartbeats_without_lease >= GRACE_HEARTBEATS:
            self._heartbeats_without_lease = 0
            self.on_lapsed()

    def _report_change(self, is_valid: bool, until_s: float) -> None:
        self._was_valid = is_valid
        self._metrics.count_leases("granted" if is_valid else "expired", self._led)
        if is_valid and self._has_warned:
            logger.info("the controller is reachable again: this node's partitions accept records")
        # warn only if the lease has timed out: the end of a session is logged elsewhere
        self._has_warned = not is_valid and until_s != NEVER_S and not self._lifecycle.is_aside
        if self._has_warned:
            logger.warning(
                "no controller has answered for lease.ms, or this process was paused: this node's partitions refuse "
                "records until a controller answers"
            )

    def follow(self, change: MetadataChange) -> None:
        """Count the leases that this node gains and loses."""
        led = self._image.led_counts[self._me.node_id]
        if led != self._led and self._was_valid:
            self._metrics.count_leases("granted" if led > self._led else "revoked", abs(led - self._led))
        self._led = led
