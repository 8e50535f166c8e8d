"""All disks fill up together, as equal disks with three copies do. Deleting a topic must still free them."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from simulation.brokers.clients import Producer
from simulation.brokers.disk import TOPICS
from simulation.brokers.machine import Machine
from simulation.brokers.wire import Client
from simulation.events import US_PER_MS, US_PER_S

from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

FREED = "with no byte free, nodes start, elect a controller and remove a deleted topic"

FRACTION = 0.12
"""The fraction of the seeds that begin with full disks."""
BALLAST = "ballast"
NEIGHBOUR_US = 10 * US_PER_MS
"""How often another program takes whatever space has become free."""


def fill_in_some_seeds(world: BrokerWorld) -> bool:
    """Fill all disks if the seed says so, and return whether it did. The cluster may then still be recovering."""
    if is_chosen := world.random("has full disks").random() < FRACTION:
        fill_all_disks(world)
    return is_chosen


def fill_all_disks(world: BrokerWorld) -> None:
    """The controller, or every node, fails while the disks are full. They stay full until the topic is gone."""
    chance, faults, client = world.random("full disks"), world.faults, Client(world, "owner of the ballast")
    writing = world.spawn(_write_ballast(world, client))
    world.run_until(lambda: not writing.done(), FREED)
    folders = f"{TOPICS}/{world.checks.image.topics_by_name[BALLAST].id.hex()}"
    for machine in world.in_service:
        machine.note("has no byte free")
        machine.disk.capacity_bytes = machine.disk.used_bytes()
        _keep_full(machine)
    world.run_for(chance.randint(0, US_PER_S))
    controller = max(world.in_service, key=lambda machine: machine.node.log.core.leadership is not None)
    for machine in chance.choice([[controller], world.in_service, world.in_service]):
        fault = chance.choice([faults.freeze, faults.kill, faults.stop, faults.cut_power])
        fault(machine, chance.randint(3 * US_PER_S // 2, 2 * US_PER_S))
    world.run_for(2 * US_PER_S)
    world.spawn(_delete_ballast(world, client))

    def is_stuck(machine: Machine) -> bool:
        return not machine.is_serving or any(path.startswith(folders) for path, _ in machine.disk.files(TOPICS))

    world.run_until(lambda: list(filter(is_stuck, world.in_service)), FREED)
    world.checks.records.promised.pop((BALLAST, 0))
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
    producer = Producer(world, "ballast", (BALLAST, 0))
    while not await producer.produce(3):
        pass


async def _delete_ballast(world: BrokerWorld, client: Client) -> None:
    while BALLAST in world.checks.image.topics_by_name:
        await client.ask_any(DeleteTopicsRequest(topic_names=[BALLAST], timeout_ms=1_000), 5, 2)
        await asyncio.sleep(0.3)
