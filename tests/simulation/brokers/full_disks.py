"""All disks fill up together, as equal disks with three replicas do. Deleting a topic or its records must free them."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING

from simulation.brokers.clients import Consumer, IdempotentProducer, Producer
from simulation.brokers.disk import TOPICS
from simulation.brokers.machine import Machine
from simulation.brokers.wire import Client, Unanswered
from simulation.events import US_PER_MS, US_PER_S

from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.protocol.messages.delete_records import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.messages.incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)
from walrusmq.segments.segment import OpenSegment

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

FREED = "with no byte free, nodes start, elect a controller and remove a deleted topic"
EMPTIED = "with no byte free, retention and DeleteRecords remove open segments"
ONLY_DELETED = "DeleteRecords removes no record beyond its offset"

FRACTION = 0.12
"""The fraction of the seeds that begin with full disks."""
BALLAST = "ballast"
WHERE = BALLAST, 0
FLOOD_ROUNDS = 15
NEIGHBOUR_US = 10 * US_PER_MS
"""How often another program takes whatever space has become free."""


def fill_in_some_seeds(world: BrokerWorld) -> bool:
    """Fill all disks if the seed says so, and return whether it did. The cluster may then still be recovering."""
    chance = world.random("has full disks")
    if is_chosen := chance.random() < FRACTION:
        chance.choice([fill_all_disks, expire_on_full_disks, delete_records_on_full_disks])(world)
    return is_chosen


def fill_all_disks(world: BrokerWorld) -> None:
    """The controller, or every node, fails while the disks are full. They stay full until the topic is gone."""
    client, folder = _begin(world)
    _fill(world.in_service)
    _fail_nodes(world)
    world.spawn(_delete_ballast(world, client))
    _end(world, lambda path: path.startswith(folder), FREED)
    world.checks.records.promised.pop(WHERE)


def expire_on_full_disks(world: BrokerWorld) -> None:
    """The topic's retention is lowered. Its partition may have lost its leader by then, and can't get a new one."""
    client, is_old = _fill_under_load(world)
    if world.random("restarts on full disks").random() < 0.5:
        _fail_nodes(world)
    world.spawn(_expire_ballast(world, client))
    _end(world, is_old, EMPTIED)


def expire_unequal_replicas(world: BrokerWorld, *, power_losses: int, has_leader_room: bool) -> None:
    """All nodes restart, and only the old leader has the whole segment. It is the first to lose power."""
    client, is_old = _fill_under_load(world, is_leader_last=True)
    leader = world.machine_of(_opened(world).leader)
    if has_leader_room:
        leader.disk.capacity_bytes = None
    for place, machine in enumerate(sorted(world.in_service, key=lambda each: each is not leader)):
        if place < power_losses:
            machine.disk.persist(lambda _: True)
            for path, file in machine.disk.files(TOPICS):  # so that the journal's replay needs no space
                file.sync(file.cached)
                world.checks.synced(machine, path, file.stable)
        (world.faults.cut_power if place < power_losses else world.faults.kill)(machine, 2 * US_PER_S)
    world.run_for(2 * US_PER_S)
    world.spawn(_expire_ballast(world, client))
    _end(world, is_old, EMPTIED)


def delete_records_on_full_disks(world: BrokerWorld) -> None:
    """All records that consumers can see are deleted. The leader may have more, which its followers have refused."""
    client, is_old = _fill_under_load(world)
    deleting = world.spawn(_delete_records(world, client))
    _end(world, is_old, EMPTIED)
    world.run_until(lambda: not deleting.done(), EMPTIED)
    if (start := world.checks.partition(WHERE).log_start_offset) > deleting.result():
        world.checks.fail(ONLY_DELETED, f"the log starts at {start}, not {deleting.result()}")


def _begin(world: BrokerWorld) -> tuple[Client, str]:
    """Create a topic with some records. Returns its owner, and its folder."""
    client = Client(world, "owner of the ballast")
    writing = world.spawn(_write_ballast(world, client))
    world.run_until(lambda: not writing.done(), FREED)
    return client, f"{TOPICS}/{world.checks.image.topics_by_name[BALLAST].id.hex()}"


def _fill_under_load(world: BrokerWorld, *, is_leader_last: bool = False) -> tuple[Client, Callable[[str], bool]]:
    """Fill the disks until the ballast takes no more records. Returns its owner, and a test for its present logs."""
    client, folder = _begin(world)
    writers = IdempotentProducer(world, "idempotent ballast", WHERE), Producer(world, "plain ballast", WHERE)
    world.add_partition(WHERE, *writers)
    world.run_for(US_PER_S)
    leader = world.machine_of(_opened(world).leader)
    last = leader if is_leader_last else world.random("last full disk").choice([*[leader] * 3, world.in_service[0]])
    _fill([each for each in world.in_service if each is not last])
    world.spawn(_flood(IdempotentProducer(world, "idempotent flood", WHERE)))
    world.run_for(US_PER_S)
    _fill([last])
    flood = world.spawn(_flood(Producer(world, "plain flood", WHERE)))
    world.run_until(lambda: not flood.done(), EMPTIED)
    logs = [path for machine in world.in_service for path, file in machine.disk.files(folder + "-0") if file.cached]
    return client, {path for path in logs if path.endswith(".log") and _has_promised(world, path)}.__contains__


def _has_promised(world: BrokerWorld, path: str) -> bool:
    contents = (machine.disk.content(path) or b"" for machine in world.in_service)
    return any(record.offset is not None for each in contents for record in world.checks.records.found_in(each))


def _opened(world: BrokerWorld) -> OpenSegment:
    return world.checks.partition(WHERE).open


def _fill(machines: list[Machine]) -> None:
    for machine in machines:
        machine.note("has no byte free")
        machine.disk.capacity_bytes = machine.disk.used_bytes()
        _keep_full(machine)


def _fail_nodes(world: BrokerWorld) -> None:
    chance, faults = world.random("full disks"), world.faults
    world.run_for(chance.randint(0, US_PER_S))
    controller = max(world.in_service, key=lambda machine: machine.node.log.core.leadership is not None)
    for machine in chance.choice([[controller], world.in_service, world.in_service]):
        fault = chance.choice([faults.freeze, faults.kill, faults.stop, faults.cut_power])
        fault(machine, chance.randint(3 * US_PER_S // 2, 2 * US_PER_S))
    world.run_for(2 * US_PER_S)


def _end(world: BrokerWorld, must_go: Callable[[str], bool], check: str) -> None:
    """Wait until these files are gone from all disks, and only then give the disks room."""

    def is_stuck(machine: Machine) -> bool:
        return not machine.is_serving or any(must_go(path) for path, _ in machine.disk.files(TOPICS))

    world.run_until(lambda: list(filter(is_stuck, world.in_service)), check)
    for machine in world.in_service:
        machine.note("has room again")
        machine.disk.capacity_bytes = None
    world.statistics.faults["fill all disks"] += 1


def _keep_full(machine: Machine) -> None:
    if machine.disk.capacity_bytes is not None:
        machine.disk.capacity_bytes = machine.disk.used_bytes()
        machine.world.events.after(NEIGHBOUR_US, lambda: _keep_full(machine))


async def _write_ballast(world: BrokerWorld, client: Client) -> None:
    topic = CreatableTopic(name=BALLAST, num_partitions=1, replication_factor=-1)
    while BALLAST not in world.checks.image.topics_by_name:
        await client.ask_any(CreateTopicsRequest(topics=[topic]), 7, 2)
    producer = Producer(world, "ballast", WHERE)
    while not await producer.produce(3):
        pass


async def _delete_ballast(world: BrokerWorld, client: Client) -> None:
    while BALLAST in world.checks.image.topics_by_name:
        await client.ask_any(DeleteTopicsRequest(topic_names=[BALLAST], timeout_ms=1_000), 5, 2)
        await asyncio.sleep(0.3)


async def _flood(producer: Producer) -> None:
    """Write far more than a disk's last block holds, unless a record is refused or the disks have room again."""
    for _ in range(FLOOD_ROUNDS):
        if not await producer.produce(4) or all(each.disk.capacity_bytes is None for each in producer.world.in_service):
            return


async def _expire_ballast(world: BrokerWorld, client: Client) -> None:
    config = AlterableConfig(name="retention.ms", config_operation=0, value="1000")
    resource = AlterConfigsResource(resource_type=ResourceType.TOPIC, resource_name=BALLAST, configs=[config])
    while config.name not in world.checks.image.topics_by_name[BALLAST].configs:
        await client.ask_any(IncrementalAlterConfigsRequest(resources=[resource]), 1, 2)
        await asyncio.sleep(0.3)


async def _delete_records(world: BrokerWorld, client: Client) -> int:
    """Delete up to the end that a consumer sees, until the disks have room. Returns the last such offset."""
    consumer, end = Consumer(world, "end of the ballast", WHERE), 0
    while world.in_service[0].disk.capacity_bytes is not None:
        end = await consumer.find_end() or end
        topic = DeleteRecordsTopic(name=BALLAST, partitions=[DeleteRecordsPartition(partition_index=0, offset=end)])
        with contextlib.suppress(Unanswered):
            await client.ask((await client.leader(WHERE))[1], DeleteRecordsRequest(topics=[topic], timeout_ms=1_000), 2)
        await asyncio.sleep(0.3)
    return end
