"""A node's stop, from top to bottom. The node serves clients until step 7.

=== ============= ========================================================= ==========================================
    phase         step                                                      time limit
=== ============= ========================================================= ==========================================
1   draining      wait until the others can spare this node                 ``drain.on.stop.ms``, if that is set
2   stopping      move its partitions, and let the other leaders drop it    `STOPPING_S`, if it isn't; half with a store
3                 record the stop in the metadata                           `MARK_S`
4                 if no majority stays, the last upload of all nodes        what is left, with ``store_stop_s``
5   shutting down move the partitions that are still in use                 `MOVE_ACTIVE_S`
6                 the last upload of this node                              what is left of ``store_stop_s``
7   closing       finish the requests in progress                           what is left of `STOP_GRACE_S`
8                 close the node's parts, in the reverse order of the start `MAX_STOP_S` for steps 5, 7 and 8 together
=== ============= ========================================================= ==========================================

`Stop.prepare` takes steps 1 to 4, and may be left out. `Stop.shut_down` takes the rest.
A last upload pauses the node. That is no phase, because it ends if a majority returns.
"""

import asyncio
import logging
import math
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from walrusmq.broker.cluster.majority import Majority
from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.on_demand import OnDemand
from walrusmq.protocol.errors import BrokerNotAvailable
from walrusmq.runtime.work.tasks import start_task

if TYPE_CHECKING:
    from walrusmq.broker.assembly.client_ports import ClientPorts
    from walrusmq.broker.assembly.coordinators import Coordinators
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.cluster.peer_handlers import PeerHandler
    from walrusmq.broker.handlers.records.fetches import Fetches
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.object_store.assembly import ObjectStore
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.broker.stopping.controlled_shutdown import ControlledShutdown
    from walrusmq.broker.stopping.last_upload import LastUpload
    from walrusmq.segments.store import SegmentStore

logger = logging.getLogger("walrusmq.node")

STOPPING_S = 6.5
"""The default for the moves and the last upload together. With `MAX_STOP_S`, it fits into Docker's ten seconds."""
MARK_S = 0.4
"""How long a node waits until its stop is recorded. It keeps trying afterwards."""
OTHER_MARKS_S = 1.0
"""How long a draining node waits for the marks of nodes that were told to stop with it."""

MAX_STOP_S = 2.7
"""The limit for a shutdown, whatever clients, the cluster and the disk do. The waits below leave some for the disk."""
MOVE_ACTIVE_S = 0.25
"""How long a shutdown moves partitions. The rest stay."""
STOP_GRACE_S = 1.0
"""How long after its beginning a shutdown waits for requests in progress, and for their responses to be sent."""
ROLLOVERS_GRACE_S = 0.4
"""How long it waits for pending rollovers to reach the metadata log. The next start finishes any that remain."""
LEAVE_TIMEOUT_S = 0.8
"""How long it tries to end the node's session, which needs a majority."""
STOP_SYNCS_FRACTION = 0.7
"""After this fraction of `MAX_STOP_S`, it syncs no more segment files. Their records are safe in the journal."""


class Budget:
    """Gives each step the seconds that it may take from now on."""

    def __init__(self, parts: NodeParts) -> None:
        self._parts = parts
        self._settings = parts.settings
        self._now_s = parts.awake.monotonic
        self._prepare_until_s = 0.0
        self._unused_s = math.inf
        """What the preparation has left over."""
        self._answer_until_s = 0.0
        """On the event loop's clock. All waits for clients share this deadline."""

    @property
    def moves_by_default(self) -> bool:
        return len(self._parts.image.nodes) > 1 and not self._settings.is_given("drain.on.stop.ms")

    @property
    def extra_s(self) -> float:
        """The time for the preparation and the last upload together."""
        if self.moves_by_default:
            return STOPPING_S
        return self._settings.drain_on_stop_ms / 1000 + self._settings.store_stop_s

    def begin_preparation(self) -> None:
        self._prepare_until_s = self._now_s() + self.extra_s

    @property
    def drain_s(self) -> float:
        return self._prepare_until_s - self._settings.store_stop_s - self._now_s()

    @property
    def moves_s(self) -> float:
        return self.preparation_s / 2 if self._settings.store_stop_s else self.preparation_s

    @property
    def preparation_s(self) -> float:
        return self._prepare_until_s - self._now_s()

    def end_preparation(self) -> None:
        self._unused_s = self.preparation_s

    @property
    def shutdown_s(self) -> float:
        return MAX_STOP_S + self._settings.store_stop_s

    @property
    def own_upload_s(self) -> float:
        return max(0.0, min(self._unused_s, self._settings.store_stop_s))

    @property
    def syncs_s(self) -> float:
        return MAX_STOP_S * STOP_SYNCS_FRACTION + self.own_upload_s

    def begin_shutdown(self) -> None:
        grace_s = 0 if self._parts.lifecycle.is_killed else STOP_GRACE_S
        self._answer_until_s = asyncio.get_running_loop().time() + grace_s

    def extend_answers(self, by_s: float) -> None:
        self._answer_until_s += by_s

    @property
    def answers_s(self) -> float:
        return max(0.0, self._answer_until_s - asyncio.get_running_loop().time())


class Stop:
    """The stop of one node. ``opened`` has the cleanup of all that the node has started."""

    def __init__(
        self,
        parts: NodeParts,
        *,
        store: SegmentStore,
        cluster: Cluster,
        partitions: PartitionServices,
        object_store: ObjectStore | None,
        coordinators: Coordinators,
        ports: ClientPorts,
        fetches: Fetches,
        opened: AsyncExitStack,
    ) -> None:
        self._parts = parts
        self._lifecycle = parts.lifecycle
        self._store = store
        self._cluster = cluster
        self._partitions = partitions
        self._object_store = object_store
        self._coordinators = coordinators
        self._ports = ports
        self._fetches = fetches
        self._opened = opened

        self.budget = Budget(parts)
        self.majority = Majority(parts, cluster.is_connected)
        self.controlled = OnDemand(self._start_controlled_shutdown)
        self.last_upload = OnDemand(self._start_last_upload)
        self._shutdown: asyncio.Task[None] | None = None
        self._withdrawing: asyncio.Future[list[None]] | None = None

        parts.lifecycle.is_cluster_stopping = self.majority.is_cluster_stopping
        if object_store is not None:
            cluster.register_handlers(self._last_upload_handlers)

    async def prepare(self) -> None:
        """Steps 1 to 4. If one fails, the shutdown does without the rest."""
        if not self._lifecycle.is_in_service:
            return

        self.budget.begin_preparation()
        try:
            await self._prepare()
        except Exception:
            logger.exception("the preparation of the stop has failed, so this node stops without it")
        self.budget.end_preparation()

    async def _prepare(self) -> None:
        budget = self.budget
        has_peers = self._has_peers

        self._lifecycle.advance(Phase.DRAINING)
        if has_peers and self._parts.settings.drain_on_stop_ms:
            await self._drain()

        self._lifecycle.advance(Phase.STOPPING)
        while True:
            if has_peers and budget.moves_by_default:
                await self.controlled().move_all(budget.moves_s)
            if has_peers:
                await self.controlled().mark(MARK_S)

            if not (self._uploads_last and self.last_upload().is_due_for_cluster):
                return
            await self.last_upload().run(budget.preparation_s)  # if a majority returns, the moves go on
            if not self.last_upload().is_over:
                await self.last_upload().wait_for_majority(max(0, budget.drain_s))

    async def shut_down(self) -> bool:
        """Steps 5 to 8. Returns False if they aren't over in time. They then go on, and a further call waits again."""
        if self._shutdown is None:
            self._shutdown = start_task(self._shut_down(), name="stop")
        await asyncio.wait([self._shutdown], timeout=self.budget.shutdown_s)

        if not self._shutdown.done():
            logger.error("%s: acknowledged records are safe, and the next start checks the rest", self._why_late())
            return False

        self._shutdown.result()
        return True

    async def _shut_down(self) -> None:
        budget = self.budget
        ports = self._ports

        self._lifecycle.advance(Phase.SHUTTING_DOWN)
        budget.begin_shutdown()
        self._store.limit_stop(budget.syncs_s)

        # Move leadership while the node still serves, so that its responses can send clients to the new leaders.
        if self._lifecycle.is_in_service and self._has_peers:
            await self.controlled().mark(MARK_S)
            await self.controlled().move_active(MOVE_ACTIVE_S)

        if self._uploads_last:
            await self._finish_uploads()

        self._lifecycle.advance(Phase.CLOSING)
        if ports.gateway is not None:  # first, because its requests need the node's own port
            await ports.gateway.stop(budget.answers_s / 2)
        ports.listener.stop_accepting()

        self._fetches.end_waits()  # or they would use up the whole grace period
        await ports.dispatcher.finish(budget.answers_s)
        if self._withdrawing is not None:
            await self._withdrawing

        await self._opened.aclose()

    async def _drain(self) -> None:
        from walrusmq.broker.stopping.draining import Drain
        from walrusmq.broker.stopping.partition_mover import redirect_clients

        if await Drain(self._parts, self._partitions).drain(self.budget.drain_s):
            self._lifecycle.advance(Phase.STOPPING)
            await self.controlled().move_all(self.budget.drain_s, is_drained=True)
            await redirect_clients(self._partitions.led)
        elif self._uploads_last:
            await self.controlled().mark(MARK_S)
            await self.controlled().wait_for_other_marks(OTHER_MARKS_S)

    async def _finish_uploads(self) -> None:
        now_s = asyncio.get_running_loop().time
        began_s = now_s()

        async with AsyncExitStack() as meanwhile:
            if controlled := self.controlled.started:
                await meanwhile.enter_async_context(controlled.moving_the_rest())
            await self.last_upload().finish(self.budget.own_upload_s)

        self.budget.extend_answers(now_s() - began_s)

    async def close_ports(self) -> None:
        """A part of step 8."""
        await self._ports.listener.stop(self.budget.answers_s)
        await self._ports.stop_forwarding()

    async def close_metadata_log(self) -> None:
        """A part of step 8. Rollovers and the end of the session both write to the log, so it stops after them."""
        is_killed = self._lifecycle.is_killed
        await self._partitions.rollovers.finish(0.0 if is_killed else ROLLOVERS_GRACE_S)

        # If the whole cluster stops, the session's end would start failovers, which leave segments with fewer members.
        ends_majority = self.controlled.started is not None and not self.majority.may_stay
        if not (is_killed or ends_majority):
            await self._cluster.end_session(LEAVE_TIMEOUT_S)

        await self._cluster.registration.stop()
        await self._parts.proposer.log.stop()

    def withdraw(self) -> None:
        """Close the client ports ahead of the stop, because the cluster has removed this node."""
        self._lifecycle.is_serving = False
        self._lifecycle.is_withdrawn = True
        self._fetches.end_waits()
        self._withdrawing = asyncio.gather(*(listener.stop(STOP_GRACE_S) for listener in self._ports.listeners))

    def _why_late(self) -> str:
        if (call := self._parts.disk.slow_call) is None:
            return f"the shutdown has taken more than {MAX_STOP_S:g} s, though no call to the disk hangs (a busy CPU?)"
        return f"the disk has blocked the shutdown for more than {MAX_STOP_S:g} s ({call.name} of {call.path})"

    @property
    def _has_peers(self) -> bool:
        return len(self._parts.image.nodes) > 1

    @property
    def _uploads_last(self) -> bool:
        has_store = self._object_store is not None and bool(self._parts.settings.store_stop_s)
        return has_store and self._lifecycle.is_in_service

    def _start_controlled_shutdown(self) -> ControlledShutdown:
        from walrusmq.broker.stopping.controlled_shutdown import ControlledShutdown

        controlled = ControlledShutdown(self._parts, self._partitions, self.majority)
        self._opened.push_async_callback(controlled.stop)
        return controlled

    def _start_last_upload(self) -> LastUpload:
        from walrusmq.broker.stopping.last_upload import LastUpload

        assert self._object_store is not None
        last_upload = LastUpload(
            self._parts,
            store=self._object_store,
            lease=self._store.resources.lease,
            cluster=self._cluster,
            majority=self.majority,
            partitions=self._partitions,
            coordinators=self._coordinators,
        )
        self._opened.push_async_callback(last_upload.stop)
        return last_upload

    def _last_upload_handlers(self) -> dict[type, PeerHandler]:
        """A node that stays takes part in the last upload of another's stop, if that ends the majority."""
        from walrusmq.protocol.messages.internal.last_upload import LastUploadRequest

        async def answer(request: LastUploadRequest, peer: object) -> object:
            if not self._lifecycle.is_serving:
                raise BrokerNotAvailable("it is starting or shutting down")
            return await self.last_upload().answer(request)

        return {LastUploadRequest: answer}
