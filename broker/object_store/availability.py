"""Checks whether this node can use the object store, and decides when the store counts as down for the cluster."""

import asyncio
from math import inf
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import SetHolders
from walrusmq.broker.object_store import uploads
from walrusmq.broker.object_store.bucket import StoreError

if TYPE_CHECKING:
    from walrusmq.broker.metadata.changes import MetadataChange
    from walrusmq.broker.object_store.claim import Claim
    from walrusmq.broker.object_store.health import Health
    from walrusmq.runtime.timing.clocks import Clock

CHECK_S = 10.0
FAILING_CHECK_S = 1.0
"""How often the node checks that the store is reachable: normally, and after a failure."""
DOWN_AFTER_S = 5.0
"""Compaction stops waiting for the store once all uploads have failed for this long."""
STAND_IN_S = 60.0
"""How long to wait for another node's next upload before the store counts as down."""
CHECK_OPERATION = "be used"  # in reports, this follows "the object store can't"


class Availability:
    """Watches this node's checks and uploads, and the uploads that other nodes record."""

    def __init__(self, clock: Clock, claim: Claim, health: Health) -> None:
        self._clock = clock
        self._claim = claim
        self._health = health
        self._last_upload_s = -inf
        """When any node last recorded a segment's object."""

    def follow(self, change: MetadataChange) -> None:
        """Note each upload of any node."""
        if isinstance(change.command, SetHolders) and change.command.stored_key:
            self._last_upload_s = self._clock.monotonic()

    def is_down(self) -> bool:
        """Whether this node has failed to use the store for a while, and no other node has uploaded in its place."""
        failing_s = max(self._health.failing_for_s(CHECK_OPERATION), self._health.failing_for_s(uploads.OPERATION))
        quiet_s = self._clock.monotonic() - self._last_upload_s
        return failing_s >= DOWN_AFTER_S and quiet_s >= min(failing_s - DOWN_AFTER_S, STAND_IN_S)

    async def keep_checking(self) -> None:
        """Check the store until this is cancelled."""
        while True:
            try:
                await self._claim.watch()
            except StoreError as error:
                self._health.failed(CHECK_OPERATION, error)
                await asyncio.sleep(FAILING_CHECK_S)
            else:
                self._health.worked(CHECK_OPERATION)
                await asyncio.sleep(CHECK_S)
