"""A stopping node's *last upload*. Afterwards the object store has all that was acknowledged, or names what it lacks.

1. If there is time, the node *catches up*: it serves until the store has taken a write, and has the sealed segments.
2. It *pauses*: it appends only the markers of transactions that are decided already.
3. It uploads in rounds, until nothing is missing, the store rejects the uploads, or the time is nearly up.
4. It records that it has uploaded everything, so that nobody misses its single replicas while it is down.
5. It stores a snapshot, which lists what is missing.

Only an error of the class `Rejected` makes a step give up on the store. After any other, it is tried until the time
is up, and so is a slow one.

Uploads must be recorded in the metadata log, which takes a majority. So if this stop ends the majority, all live nodes
take the first four steps. They stay paused until a majority is back, since a lease would let them acknowledge more.
"""

import asyncio
import logging
import math
from collections.abc import Awaitable, Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.handlers.cluster_view.replica_counts import Replicas
from walrusmq.broker.metadata.commands import MarkUploaded
from walrusmq.broker.metadata.proposer import propose_with_retries
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.broker.object_store.assembly import LAST_SNAPSHOT_S, ObjectStore
from walrusmq.broker.object_store.bucket import Rejected
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import BrokerNotAvailable, InvalidRequest, KafkaError
from walrusmq.protocol.messages.internal.last_upload import LastUploadRequest, LastUploadResponse, Step
from walrusmq.runtime.text.plurals import first_few
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.work.tasks import Tasks, first_of

if TYPE_CHECKING:
    from walrusmq.broker.assembly.coordinators import Coordinators
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.cluster.majority import Majority
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.partition_services import PartitionServices
    from walrusmq.runtime.timing.time_slicer import Steps
    from walrusmq.segments.lease import Lease

logger = logging.getLogger("walrusmq.store")


ANSWER_S = 1.5
"""How long another node may take for each answer."""
PAUSE_S = 30.0
"""The end of the time limit belongs to the newest records, so catching up stops this long before it."""
CAUGHT_UP_S = 2.0
"""If the sealed segments took longer than this, those that were sealed meanwhile are awaited too."""
MAX_BACKLOG_GROWTH = 1.1
"""If the sealed segments that the store lacks grow by this factor, the load outruns the store."""
SNAPSHOT_FRACTION = 0.1
"""The part of a long time limit that is kept for the snapshot."""
REJECTED_TRIES = 3
"""How often a step is tried that the store rejects."""
LONGEST_RETRY_S = 0.5
REST_FRACTION = 0.1
"""Each round repeats failed uploads. So the rounds slow down, by this part of the time without a change."""
NO_PROGRESS_S = 30.0
"""The rounds end if the same partitions have been missing for this long, and no node was waiting for the store."""
FAILING_S = 1.0
"""The same, if the store keeps rejecting uploads (see `Health.is_rejected`). The pause then buys nothing."""
NOTICE_S = 0.5
"""How long the steps RECORD and END are waited for. No record depends on them."""
EXIT_S = 5.0
"""How long a node may still vote after its last upload."""
POLL_S = 0.02
IDLE_ROUNDS = 2
"""A marker may reach a node just after its answer. So the first round without work only shows that none is to come."""
MAX_LISTED = 1_000
MAX_LOGGED = 10
MORE = "more partitions"
TRANSACTIONS = "the transactions that were ending"
EVERYTHING = "any partition"


class Scope(Enum):
    """Whose records a last upload covers."""

    NODE = auto()
    CLUSTER = auto()
    NO_MAJORITY = auto()
    """Nothing can be recorded, so the node only says what is missing."""


@dataclass(slots=True)
class Unstored:
    """What a restore would lack."""

    names: set[str] = field(default_factory=set)
    awaited: set[str] = field(default_factory=set)
    """Those of the names for which waiting may help."""
    is_busy: bool = False
    """Whether waiting may help at all."""
    is_failing: bool = False
    """Whether the store keeps rejecting some node's uploads."""
    is_uploading: bool = False
    """Whether some node waits for the store."""
    sealed_bytes: int = 0
    """The size of the sealed segments that the store lacks, in the partitions of `awaited`."""

    def add(self, names: Collection[str], *, is_busy: bool) -> None:
        self.names.update(names)
        self.awaited.update(names if is_busy else ())
        self.is_busy |= is_busy


def listed(names: Iterable[str]) -> list[str]:
    """Sort the names, and cut them to the size that a request or a snapshot may have. Users' topics come first."""
    ordered = sorted(names, key=lambda name: (name.startswith("_"), name))
    return ordered if len(ordered) <= MAX_LISTED else [*ordered[:MAX_LISTED], MORE]


class LastUpload:
    """Both sides: `run` asks the nodes, and `answer` does one node's part."""

    def __init__(
        self,
        parts: NodeParts,
        *,
        store: ObjectStore,
        lease: Lease,
        cluster: Cluster,
        majority: Majority,
        partitions: PartitionServices,
        coordinators: Coordinators,
    ) -> None:
        self._parts = parts
        self._image = parts.image
        self._now_s = parts.awake.monotonic
        self._store = store
        self._lease = lease
        self._cluster = cluster
        self._majority = majority
        self._partitions = partitions
        self._coordinators = coordinators
        self._tasks = Tasks(logger)

        self.is_incomplete = False
        """Whether `finish` has left something out of the store."""
        self._until_s = 0.0
        self._paused_until_s = 0.0
        self._may_be_marked = False
        self._missing: list[str] | None = None
        """What the last snapshot lacks. None until there is one, and again once the pause ends."""
        self._failure = ""
        self._passing_error = ""
        """Why the present step is being tried again."""

    async def stop(self) -> None:
        await self._tasks.end()

    @property
    def scope(self) -> Scope:
        if not self._majority.is_connected:
            return Scope.NO_MAJORITY
        return Scope.NODE if self._majority.stays else Scope.CLUSTER

    @property
    def is_over(self) -> bool:
        """Whether there is a last snapshot, or there will be none."""
        return self._missing is not None or bool(self._failure)

    @property
    def is_due_for_cluster(self) -> bool:
        return self.scope is Scope.CLUSTER and not self.is_over

    async def run(self, limit_s: float) -> None:
        """Upload until it `is_over`, or the `scope` changes."""
        scope = self.scope
        self._until_s = self._now_s() + limit_s
        try:
            async with self._parts.awake.timeout(limit_s):
                await first_of(self._upload(scope), self._wait_for_change(scope))
        except (TimeoutError, KafkaError) as error:
            self._failure = str(error) or self._passing_error or "it takes too long"
        finally:
            self._parts.lifecycle.is_in_last_upload = False

    async def wait_for_majority(self, limit_s: float) -> None:
        """Give a lost majority some time to return, unless the others have left because the store refuses."""
        if self._store.are_uploads_rejected:
            return

        with suppress(TimeoutError):
            async with self._parts.awake.timeout(min(limit_s, NO_PROGRESS_S)):
                await self._wait_for_change(Scope.NO_MAJORITY)

    async def finish(self, limit_s: float) -> None:
        """Pause for good, upload unless that is over, and log what is missing. The node must be shutting down."""
        until_s = self._now_s() + limit_s
        await self._pause()
        while not self.is_over:
            await self.run(until_s - self._now_s())

        missing = await self._find_unrestorable() if self._missing is None else self._missing
        self.is_incomplete = bool(missing) or self._missing is None
        if self._missing is None:
            logger.warning(
                "this node stops without a last snapshot in the object store: %s. A restore would lack the latest "
                "changes of topics, settings and users",
                self._failure,
            )
        if missing:
            names = first_few(missing, MAX_LOGGED)
            logger.error("keep the disks: a restore from the object store may lack the latest records of %s", names)

    async def _wait_for_change(self, scope: Scope) -> None:
        while self.scope is scope and self._missing is None:  # noqa: ASYNC110 (no event marks the end of a connection)
            await asyncio.sleep(POLL_S)

    async def _upload(self, scope: Scope) -> None:
        await self._partitions.cleaner.abandon()
        await self._keep_trying(self._store.claim.check)  # no other node pauses for a store that is down

        if scope is Scope.NO_MAJORITY:
            if missing := await self._find_unrestorable():
                await self._keep_trying(partial(self._store.snapshots.amend_newest, missing))
            self._missing = missing
            return

        with suppress(Rejected):  # the rounds find out whether the store rejects everything
            await self._catch_up(scope)

        unstored = await self._upload_in_rounds(scope)
        if not unstored.is_busy:
            await self._notify(scope, Step.RECORD)

        missing = await self._store_snapshot(listed(unstored.names), scope)
        await self._notify(scope, Step.END, missing)
        self._missing = missing

    @property
    def _may_catch_up(self) -> bool:
        return not self._lease.is_paused and self._until_s - self._now_s() > PAUSE_S

    async def _catch_up(self, scope: Scope) -> None:
        """Serve while a pause would buy nothing. Raises Rejected.

        If the backlog grows, or a pass is no shorter than the last, the load outruns the store. Only a pause ends that.
        """
        previous_s = math.inf
        while self._may_catch_up:
            await self._keep_trying(self._store.claim.try_write)
            self._store.health.forget_rejections()

            began_s = self._now_s()
            has_caught_up = await self._wait_for_sealed(scope)
            took_s = self._now_s() - began_s
            if not has_caught_up or not CAUGHT_UP_S < took_s < previous_s:
                return
            previous_s = took_s

    async def _wait_for_sealed(self, scope: Scope) -> bool:
        """Wait until each partition has been up to date once. Under load, they may never all be at the same time.

        Returns False if the backlog grows, or the uploads or the time have come to an end.
        """
        first = await self._run_round(scope, Step.CATCH_UP)
        awaited = first.awaited
        progress_s = self._now_s()

        while awaited and self._may_catch_up:
            await asyncio.sleep(LONGEST_RETRY_S)
            found = await self._run_round(scope, Step.CATCH_UP)
            if found.sealed_bytes > MAX_BACKLOG_GROWTH * first.sealed_bytes:
                return False

            if found.is_uploading or not awaited <= found.awaited:
                progress_s = self._now_s()
            elif self._now_s() - progress_s >= (FAILING_S if found.is_failing else NO_PROGRESS_S):
                return False

            awaited &= found.awaited
        return not awaited

    async def _keep_trying[Result](self, step: Callable[[], Awaitable[Result]]) -> Result:
        """Repeat a step until it works. The caller limits the time. Raises Rejected."""
        backoff = Backoff(POLL_S, LONGEST_RETRY_S)
        rejections = 0
        self._passing_error = ""
        while True:
            try:
                result = await step()
            except Rejected:
                rejections += 1
                if rejections == REJECTED_TRIES:
                    raise
            except KafkaError as error:
                if not self._passing_error:
                    left_s = self._until_s - self._now_s()
                    logger.warning("the stop waits up to %.0f s for the object store: %s", left_s, error)
                self._passing_error = str(error)
            else:
                self._passing_error = ""
                return result

            await asyncio.sleep(backoff.advance_s())

    async def _upload_in_rounds(self, scope: Scope) -> Unstored:
        left_s = self._until_s - self._now_s()
        snapshot_s = min(max(LAST_SNAPSHOT_S, SNAPSHOT_FRACTION * left_s), left_s / 2)
        unstored = Unstored({EVERYTHING}, is_busy=True)
        changed_s = progress_s = worked_s = self._now_s()
        idle_rounds = 0

        with suppress(TimeoutError):
            async with self._parts.awake.timeout(left_s - snapshot_s):
                while self._now_s() - progress_s < NO_PROGRESS_S:
                    began_s = self._now_s()
                    found = await self._run_round(scope)
                    idle_rounds = 0 if found.is_busy else idle_rounds + 1
                    if idle_rounds == IDLE_ROUNDS:
                        return found

                    if found.is_busy:
                        changed_s = changed_s if found.names == unstored.names else began_s
                        progress_s = began_s if found.is_uploading else max(progress_s, changed_s)
                        worked_s = max(worked_s, progress_s) if found.is_failing else self._now_s()
                        unstored = found
                        if self._now_s() - worked_s >= FAILING_S:
                            break

                        rest_s = min(REST_FRACTION * (began_s - changed_s), LONGEST_RETRY_S)
                        await asyncio.sleep(max(POLL_S, self._now_s() - began_s, rest_s))
        return unstored

    async def _run_round(self, scope: Scope, step: Step = Step.UPLOAD) -> Unstored:
        answers = await self._ask_all(scope, step)
        index = max((answer.applied_index for answer in answers.values()), default=0)
        await self._parts.proposer.log.wait_until(lambda: self._image.applied_index >= index, None)

        answered = self._image.nodes if step is Step.CATCH_UP else answers  # open segments don't count yet
        unstored = await self._parts.slicer.run(self._search_image(answered, is_for_all=scope is Scope.CLUSTER))
        for answer in answers.values():
            unstored.add(answer.missing, is_busy=answer.is_busy)
            unstored.is_failing |= answer.is_failing
            unstored.is_uploading |= answer.is_uploading
        return unstored

    def _search_image(self, answered: Collection[int], *, is_for_all: bool) -> Steps[Unstored]:
        """Find the sealed segments that have no object, and the open ones for which no leader has answered."""
        image = self._image
        me = self._parts.me.node_id
        replicas = Replicas(image)
        unstored = Unstored()
        for topic, index, partition in list(image.partitions()):
            yield
            config = self._partitions.led.log_config(topic)
            is_transactions = topic.name == TRANSACTIONS_TOPIC  # a restore needs only their markers
            if not (config.is_stored or is_transactions):
                continue

            names = [TRANSACTIONS if is_transactions else f"{topic.name}-{index}"]
            for holders in () if is_transactions else partition.summary.holder_sets:
                if is_for_all or me in holders:
                    is_restorable = self._store.has_all_originals((topic.id, index))
                    unstored.add([] if is_restorable else names, is_busy=any(map(image.is_live, holders)))

            if names[0] in unstored.awaited:
                tallies = partition.summary.tallies
                unstored.sealed_bytes += sum(tally.size_bytes for tally in tallies if not tally.is_stored)

            if is_for_all and (partition.open.leader not in answered or image.is_fenced(partition)):
                leader = image.nodes.get(partition.open.leader)
                has_uploaded = leader is not None and leader.has_uploaded
                unstored.add([] if has_uploaded else names, is_busy=not replicas.of_open(partition, config).awaited)
        return unstored

    async def _find_unrestorable(self) -> list[str]:
        """What a restore lacks if no further snapshot is stored."""
        is_for_all = not self._majority.stays
        unstored = await self._parts.slicer.run(self._search_image([self._parts.me.node_id], is_for_all=is_for_all))
        unnamed = await self._store.backlog.find_unrestorable()
        return listed({*unstored.names, *unnamed, *self._find_blocked().names})

    async def _store_snapshot(self, missing: list[str], scope: Scope) -> list[str]:
        """Returns all that the snapshot lacks. Raises Rejected."""
        store_last = partial(self._store.snapshots.store_last, missing, is_final=scope is Scope.CLUSTER)
        stale = await self._keep_trying(store_last)

        # While the cluster goes on, its next snapshot makes up for stale partitions.
        lasting = [each for each in stale if scope is Scope.CLUSTER and each.topic != TRANSACTIONS_TOPIC]
        return listed({*missing, *map(str, lasting)})

    async def _notify(self, scope: Scope, step: Step, missing: Iterable[str] = ()) -> None:
        with suppress(TimeoutError):
            async with self._parts.awake.timeout(NOTICE_S):
                await self._ask_all(scope, step, missing)

    async def _ask_all(self, scope: Scope, step: Step, missing: Iterable[str] = ()) -> dict[int, LastUploadResponse]:
        """The answers by node, without the nodes that fail to give one."""
        request = LastUploadRequest(
            step=step,
            applied_index=self._image.applied_index,
            exit_ms=round((self._until_s - self._now_s() + EXIT_S) * 1000),
            missing=list(missing),
        )
        answers = {}

        async def ask(node_id: int) -> None:
            try:
                answers[node_id] = await self._cluster.call(node_id, request, ANSWER_S * 1000, self._take_step)
            except (TransportError, KafkaError) as error:
                logger.debug("node %d takes no part in the last upload: %s", node_id, error)

        others = [node.id for node in self._image.live_nodes] if scope is Scope.CLUSTER else []
        await asyncio.gather(*map(ask, sorted({self._parts.me.node_id, *others})))
        return answers

    async def answer(self, request: LastUploadRequest) -> LastUploadResponse:
        """Take a step for another node. Raises KafkaError."""
        if request.step not in tuple(Step):
            raise InvalidRequest(f"there is no step {request.step}")

        await self._cluster.has_applied(request.applied_index)
        if self._majority.stays:
            raise BrokerNotAvailable("it sees a majority that stays")

        if request.step == Step.END and self._lease.is_paused:
            self._missing = list(request.missing)
        return await self._take_step(request)

    async def _take_step(self, request: LastUploadRequest) -> LastUploadResponse:
        is_uploading = request.step in (Step.CATCH_UP, Step.UPLOAD) and self._missing is None
        self._parts.lifecycle.is_in_last_upload = is_uploading and self.scope is Scope.CLUSTER
        if request.step == Step.CATCH_UP:
            await self._store.hurry_sealed()
            return self._report(Unstored())

        if request.step == Step.END:
            return LastUploadResponse()

        pause_s = (request.exit_ms + self._parts.settings.lease_ms) / 1000
        self._paused_until_s = max(self._paused_until_s, self._now_s() + pause_s)
        await self._pause()

        unstored = self._find_blocked()
        behind = await self._store.hurry()
        unstored.add(behind, is_busy=bool(behind))

        is_mark_useful = len(self._image.nodes) > 1
        if request.step == Step.RECORD and is_mark_useful and self._lease.is_paused and not unstored.names:
            self._may_be_marked = True
            await self._parts.proposer.propose(self._mark(has_uploaded=True))
        return self._report(unstored)

    def _report(self, unstored: Unstored) -> LastUploadResponse:
        return LastUploadResponse(
            applied_index=self._image.applied_index,
            missing=listed(unstored.names),
            is_busy=unstored.is_busy,
            is_failing=self._store.are_uploads_rejected,
            is_uploading=self._store.is_uploading,
        )

    def _find_blocked(self) -> Unstored:
        """What this node can't upload now: markers that aren't written yet, and partitions that it can't open."""
        unstored = Unstored()
        transactions = self._coordinators.transactions.started
        if transactions is not None and transactions.shards.is_busy:
            unstored.add([TRANSACTIONS], is_busy=True)

        led = self._partitions.led
        for topic_id, index in led.unopened:
            if (topic := self._image.topics.get(topic_id)) is not None and led.log_config(topic).is_stored:
                unstored.names.add(f"{topic.name}-{index}")
        return unstored

    def _mark(self, *, has_uploaded: bool) -> MarkUploaded:
        me = self._parts.me
        return MarkUploaded(node_id=me.node_id, incarnation=me.incarnation, has_uploaded=has_uploaded)

    async def _pause(self) -> None:
        if not self._lease.is_paused:
            logger.info("this node takes no more records, because of a last upload to the object store")
            self._lease.is_paused = True
            self._tasks.run(self._resume_later(), "waiting for the end of the pause")
            await self._store.pause()

    def _must_stay_paused(self) -> bool:
        if self._parts.lifecycle.is_shutting_down:
            return True
        # A lease that is valid after the pause shows that a majority has stayed after all.
        return not self._majority.stays and (self._now_s() < self._paused_until_s or not self._lease.is_valid)

    async def _resume_later(self) -> None:
        while self._must_stay_paused() or self._may_be_marked:
            if self._must_stay_paused():
                await asyncio.sleep(POLL_S)
            else:
                await self._withdraw_mark()

        self._missing = None
        self._parts.lifecycle.is_in_last_upload = False
        self._lease.is_paused = False
        self._store.resume()
        logger.info("the cluster goes on, so this node takes records again")

    async def _withdraw_mark(self) -> None:
        self._missing = None
        self._may_be_marked = False
        await propose_with_retries(self._parts.proposer.propose, lambda: self._mark(has_uploaded=False), pause_s=POLL_S)
