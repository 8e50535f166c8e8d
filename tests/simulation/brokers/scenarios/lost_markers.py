"""Scenarios in which a partition may have lost the marker of a transaction, but has its records."""

import asyncio
from collections.abc import Callable
from typing import Any

from simulation.brokers.disk import DATA, Folder
from simulation.brokers.machine import Machine
from simulation.brokers.records import Transaction
from simulation.brokers.scenarios.drops import drop_of
from simulation.brokers.scenarios.links import expect
from simulation.brokers.scene import Scene, scenario
from simulation.brokers.transactions import (
    FIRST_PROTOCOL,
    SECOND_PROTOCOL,
    TRANSACTION,
    CommittedReader,
    Refused,
    TransactionalProducer,
    Versions,
    decide,
)
from simulation.events import US_PER_S

from walrusmq.protocol.messages.end_txn import EndTxnRequest
from walrusmq.protocol.messages.init_producer_id import InitProducerIdRequest
from walrusmq.segments.rollover_reason import RolloverReason

PLAN = {"has_transactions": True, "patience_us": 30 * US_PER_S}


class StepwiseProducer(TransactionalProducer):
    """Takes each step of a transaction when the script says so."""

    def __init__(self, scene: Scene, versions: Versions) -> None:
        super().__init__(scene, "stepwise", versions)
        self._scene = scene

    def do(self, step: Callable[..., Any], *arguments: object) -> bool:
        """Returns False if the producer is refused. Its next transaction then has a new epoch."""

        async def attempt() -> bool:
            try:
                await step(*arguments)
            except Refused:
                self._id = -1
                return False
            return True

        task: asyncio.Task[bool] = self._scene.spawn(attempt())
        self._scene.until(task.done)
        return task.result()

    def commit_one(self) -> bool:
        return self.do(self.begin) and self.do(self.write) and self.do(self.end, True)

    async def begin(self) -> None:
        if self._id < 0:
            request = InitProducerIdRequest(transactional_id=self.name, transaction_timeout_ms=60_000)
            self._adopt_epoch(await self._ask(TRANSACTION, request, 4, lambda response: response.error_code))

        self._transactions.append(Transaction(self.name, len(self._transactions)))
        if self._versions is FIRST_PROTOCOL:
            await self._add([self._scene.where])

    async def write(self) -> None:
        await self._produce(self._transactions[-1], self._scene.where)

    async def end(self, is_commit: bool) -> None:
        self._transactions[-1].may_commit = is_commit
        request = EndTxnRequest(**self._who, committed=is_commit)
        ended = await self._ask(TRANSACTION, request, self._versions.end_txn, lambda response: response.error_code)

        self._transactions[-1].is_reported = is_commit
        decide(self.world, self._transactions[-1], is_commit, "EndTxn has succeeded")
        if self._versions is SECOND_PROTOCOL:
            self._adopt_epoch(ended)


def _open_transaction(scene: Scene, versions: Versions) -> StepwiseProducer:
    producer = StepwiseProducer(scene, versions)
    producer.commit_one()
    producer.do(producer.begin)
    producer.do(producer.write)
    return producer


def _roll_over(scene: Scene) -> None:
    topic_id = scene.checks.image.topics_by_name[scene.where[0]].id
    requested = scene.leader.node.partitions.requested_rollovers
    move = scene.leader.process.create_task(requested.roll_over(topic_id, 0, 3, RolloverReason.MANUAL))
    scene.until(move.done)
    move.result()


def _lose_open_segment(scene: Scene, then: Callable[[], None] = lambda: None) -> None:
    """All its members lose their logs of it, and the journals that could bring those back."""
    path = scene.open_log(scene.where)
    members = [scene.machine_of(node_id) for node_id in scene.checks.partition(scene.where).open.members]
    for machine in members:
        machine.kill()
        paths = [path, *(each for each, _ in machine.disk.files(DATA) if "journal" in each)]
        scene.checks.destroyed(machine, paths, is_wiped=False)
        for each in paths:
            scene.damage.remove(machine, each)

    then()
    for machine in members:
        machine.start()
    scene.until(lambda: all(machine.is_serving for machine in members))


def _lose_abort_marker(scene: Scene, producer: StepwiseProducer) -> None:
    """The next transaction begins before the loss, or the aborted one would soon count as hanging."""
    producer.do(producer.end, False)
    scene.wait(300)
    producer.do(producer.begin)
    _lose_open_segment(scene)

    if producer.do(producer.write):
        producer.do(producer.end, True)
    _commit_more_and_read(scene, producer)


def _commit_more_and_read(scene: Scene, producer: StepwiseProducer) -> None:
    expect(producer.commit_one(), "the producer can't go on")
    _read(scene)


def _read(scene: Scene) -> None:
    reader = scene.spawn(CommittedReader(scene, "reader", scene.where).read_stable())
    scene.until(reader.done)


def _lose_marker_of_a_dropped_follower(scene: Scene, versions: Versions) -> None:
    producer = _open_transaction(scene, versions)
    for machine in (scene.followers[0], *scene.machines[:2]):
        scene.leader.node.partitions.replication().rejoins._backoff_until_s[machine.node_id] = float("inf")
    scene.deliver(drop_of(scene, scene.followers[0]))
    _lose_abort_marker(scene, producer)


def _lose_marker_in_a_later_segment(scene: Scene) -> None:
    producer = _open_transaction(scene, FIRST_PROTOCOL)
    _roll_over(scene)
    _lose_abort_marker(scene, producer)


@scenario(**PLAN)
def a_dropped_followers_replica_ends_before_an_abort_marker(scene: Scene) -> None:
    _lose_marker_of_a_dropped_follower(scene, FIRST_PROTOCOL)


@scenario(**PLAN)
def a_dropped_followers_replica_ends_before_an_abort_marker_of_the_second_protocol(scene: Scene) -> None:
    _lose_marker_of_a_dropped_follower(scene, SECOND_PROTOCOL)


@scenario(**PLAN)
def all_replicas_lose_the_abort_marker_of_an_earlier_segments_transaction(scene: Scene) -> None:
    _lose_marker_in_a_later_segment(scene)


@scenario(**PLAN, copies=1, assigned=(3,))
def the_only_replica_loses_the_abort_marker_of_an_earlier_segments_transaction(scene: Scene) -> None:
    _lose_marker_in_a_later_segment(scene)


@scenario(**PLAN)
def a_transaction_is_still_open_when_all_replicas_lose_their_segment(scene: Scene) -> None:
    """Some of its records may be gone, so its commit must fail."""
    producer = _open_transaction(scene, FIRST_PROTOCOL)
    _roll_over(scene)
    _lose_open_segment(scene)
    scene.wait(3_000)

    expect(not producer.do(producer.end, True), "the commit has succeeded")
    _commit_more_and_read(scene, producer)


def _commit_without_markers(scene: Scene, producer: StepwiseProducer) -> Callable[[], None]:
    """The coordinator accepts the commit. It sends the markers when it restarts, or the returned function is called."""
    held = []
    senders = []

    async def hold(machine: Machine) -> None:
        senders.append(markers := machine.node._coordinators.transaction_peers().markers)
        markers.gate = lambda _, send: held.append((machine.process, send))

    for machine in scene.machines:
        scene.until(machine.process.create_task(hold(machine)).done)
    expect(producer.do(producer.end, True), "the commit has failed")

    def release() -> None:
        for markers in senders:
            markers.gate = None
        for process, send in held:
            process.call_soon(send)

    return release


def _lose_segment_during_a_commit(scene: Scene, versions: Versions) -> None:
    scene.checks.are_commits_known = True
    producer = _open_transaction(scene, versions)
    _roll_over(scene)
    release = _commit_without_markers(scene, producer)
    _lose_open_segment(scene)
    scene.wait(3_000)

    release()
    _read(scene)
    _commit_more_and_read(scene, producer)


@scenario(**PLAN)
def all_replicas_lose_their_segment_during_a_commit(scene: Scene) -> None:
    _lose_segment_during_a_commit(scene, FIRST_PROTOCOL)


@scenario(**PLAN, copies=1, assigned=(3,))
def the_only_replica_loses_its_segment_during_a_commit_of_the_second_protocol(scene: Scene) -> None:
    _lose_segment_during_a_commit(scene, SECOND_PROTOCOL)


@scenario(**PLAN)
def all_replicas_lose_the_marker_of_a_producers_latest_commit(scene: Scene) -> None:
    scene.checks.are_commits_known = True
    producer = _open_transaction(scene, SECOND_PROTOCOL)
    _roll_over(scene)
    producer.do(producer.end, True)
    scene.wait(1_000)
    _lose_open_segment(scene)
    scene.wait(5_000)

    _commit_more_and_read(scene, producer)


@scenario(**PLAN)
def all_replicas_lose_an_abort_marker_during_the_next_commit(scene: Scene) -> None:
    """Each transaction of the second protocol has its own epoch, so that commit isn't taken for the aborted one's."""
    producer = _open_transaction(scene, SECOND_PROTOCOL)
    _roll_over(scene)
    producer.do(producer.end, False)
    producer.do(producer.begin)
    producer.do(producer.write)
    release = _commit_without_markers(scene, producer)
    _lose_open_segment(scene)
    scene.wait(3_000)

    release()
    _commit_more_and_read(scene, producer)


def _put_back(machine: Machine, backup: Folder) -> None:
    machine.note("gets the backup of its data folder")
    machine.disk.change((DATA, backup))
    machine.disk.persist(lambda _: True)


def _restore_all_with_unequal_replicas(scene: Scene) -> None:
    """The backup lacks nothing. But one follower hasn't got the last record, which wasn't acknowledged."""
    scene.cut(scene.leader, scene.followers[0])
    scene.produce()
    for machine in scene.machines:
        machine.kill()
        _put_back(machine, machine.disk.copy(DATA))

    scene.network.cut.clear()
    for machine in scene.machines:
        machine.start()
    scene.until(lambda: all(machine.is_serving for machine in scene.machines))


@scenario(**PLAN)
def a_cluster_is_restored_during_a_commit(scene: Scene) -> None:
    scene.checks.are_commits_known = True
    producer = _open_transaction(scene, FIRST_PROTOCOL)
    _commit_without_markers(scene, producer)
    _restore_all_with_unequal_replicas(scene)
    _read(scene)
    _commit_more_and_read(scene, producer)


@scenario(**PLAN)
def a_restore_of_the_whole_cluster_aborts_no_transaction(scene: Scene) -> None:
    scene.checks.are_commits_known = True
    producer = _open_transaction(scene, FIRST_PROTOCOL)
    _restore_all_with_unequal_replicas(scene)
    scene.wait(8_000)

    expect(producer.do(producer.end, True), "the commit has failed")
    _commit_more_and_read(scene, producer)


@scenario(**PLAN)
def one_replica_is_restored_without_an_abort_marker_that_the_others_lose(scene: Scene) -> None:
    producer = _open_transaction(scene, FIRST_PROTOCOL)
    restored = scene.closers()[0]
    backup = restored.disk.copy(DATA)
    producer.do(producer.end, False)
    scene.wait(300)
    producer.do(producer.begin)

    _lose_open_segment(scene, then=lambda: _put_back(restored, backup))
    if producer.do(producer.write):
        producer.do(producer.end, True)
    _commit_more_and_read(scene, producer)


def _cut_all_power(scene: Scene, *, keeps: bool) -> None:
    for machine in scene.machines:
        scene.cut_power(machine, keeps=keeps)

    for machine in scene.machines:
        machine.start()
    scene.until(lambda: all(machine.is_serving for machine in scene.machines))


@scenario(**PLAN, fsync="interval")
def a_power_cut_that_loses_nothing_aborts_no_transaction(scene: Scene) -> None:
    producer = _open_transaction(scene, FIRST_PROTOCOL)
    _cut_all_power(scene, keeps=True)
    scene.wait(5_000)

    expect(producer.do(producer.end, True), "the commit has failed")
    _commit_more_and_read(scene, producer)


@scenario(**PLAN, fsync="interval")
def a_power_cut_comes_just_after_an_abort(scene: Scene) -> None:
    producer = _open_transaction(scene, FIRST_PROTOCOL)
    _roll_over(scene)
    producer.do(producer.end, False)
    producer.do(producer.begin)
    _cut_all_power(scene, keeps=False)

    if producer.do(producer.write):
        producer.do(producer.end, True)
    _commit_more_and_read(scene, producer)
