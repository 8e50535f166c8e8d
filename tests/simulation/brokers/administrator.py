"""The person who runs the cluster: creates topics, drains nodes, adds and removes them."""

import asyncio
from typing import TYPE_CHECKING

from simulation.brokers.machine import Machine
from simulation.brokers.plan import TOPICS
from simulation.brokers.records import Where
from simulation.brokers.wire import Client
from simulation.events import US_PER_S

from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import alter_partition_reassignments as reassignments
from walrusmq.protocol.messages import incremental_alter_configs as alter
from walrusmq.protocol.messages.create_topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from walrusmq.protocol.messages.unregister_broker import UnregisterBrokerRequest

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

RETRY_S = 0.5
MIN_NODES = 3


class Operator:
    """Runs administrative jobs in the background, and retries them through the faults."""

    def __init__(self, world: BrokerWorld) -> None:
        self._world = world
        self.jobs: list[asyncio.Task[None]] = []
        self._removal: asyncio.Task[None] | None = None

    @property
    def is_quorum_whole(self) -> bool:
        """Whether the cluster can lose a voter for good: no node is joining, leaving, or waiting to be replaced."""
        world = self._world
        if self._removal is not None and not self._removal.done():
            return False
        if not all(machine.is_serving for machine in world.in_service):
            return False
        node_ids = {machine.node_id for machine in world.in_service}
        for machine in world.in_service:
            core = machine.node.log.core
            is_settled = core.configuration_index <= core.commit and len(core.configuration.voters) >= MIN_NODES
            if not is_settled or {member.node_id for member in core.configuration.members} != node_ids:
                return False
        return node_ids == world.checks.image.nodes.keys()

    def _client(self) -> Client:
        return Client(self._world, f"operator {len(self.jobs)}")

    def create_topics(self) -> None:
        self.jobs.append(self._world.spawn(self._create_topics(self._client())))

    async def _create_topics(self, client: Client) -> None:
        plan = self._world.plan
        assignment = CreatableReplicaAssignment(partition_index=0, broker_ids=list(plan.assigned))
        for name in plan.topics:
            configs = {**TOPICS[name][1], "walrus.segment.entries": str(plan.segment_entries)}
            topic = CreatableTopic(
                name=name,
                num_partitions=-1 if plan.assigned else plan.partitions(name),
                assignments=[assignment] if plan.assigned else [],
                replication_factor=-1,
                configs=[CreatableTopicConfig(name=key, value=value) for key, value in configs.items()],
            )
            (result,) = (await client.ask_any(CreateTopicsRequest(topics=[topic]), 7, 5)).topics
            assert not result.error_code, result

    def drain(self, machine: Machine, duration_us: int) -> None:
        self.jobs.append(self._world.spawn(self._drain(self._client(), machine.node_id, duration_us)))

    async def _drain(self, client: Client, node_id: int, duration_us: int) -> None:
        for value in ("true", "false"):
            client.note(f"sets node.draining of node {node_id} to {value}")
            config = alter.AlterableConfig(name="node.draining", config_operation=0, value=value)
            resource = alter.AlterConfigsResource(
                resource_type=ResourceType.BROKER, resource_name=str(node_id), configs=[config]
            )
            request = alter.IncrementalAlterConfigsRequest(resources=[resource], validate_only=False)
            while node_id in self._world.checks.image.nodes:
                if not (await client.ask_any(request, 1, 2)).responses[0].error_code:
                    break
                await asyncio.sleep(RETRY_S)
            await asyncio.sleep(duration_us / US_PER_S if value == "true" else 0)

    def reassign(self, where: Where, node_ids: list[int]) -> None:
        """Ask once to move a partition. That may be refused."""
        self.jobs.append(self._world.spawn(self._reassign(self._client(), where, node_ids)))

    async def _reassign(self, client: Client, where: Where, node_ids: list[int]) -> None:
        partition = reassignments.ReassignablePartition(partition_index=where[1], replicas=node_ids)
        topic = reassignments.ReassignableTopic(name=where[0], partitions=[partition])
        response = await client.ask_any(reassignments.AlterPartitionReassignmentsRequest(topics=[topic]), 0, 2)
        client.note(f"moves {where} to {node_ids}: {response}")

    def replace(self, machine: Machine) -> None:
        """Remove a node, live or dead. Another machine joins if too few would be left."""
        self._removal = self._world.spawn(self._remove(self._client(), machine))
        self.jobs.append(self._removal)

    @property
    def _has_two_bad_disks(self) -> bool:
        """Only then may a removal need ``--lose-records``. A loss must still be explained by the faults."""
        return len(self._world.checks.losers | self._world.checks.doubters) > 1

    async def _remove(self, client: Client, machine: Machine) -> None:
        world, node_id = self._world, machine.node_id
        if len([each for each in world.in_service if each is not machine]) < MIN_NODES:
            added = world.add_machine()
            world.events.after(0, added.start)
            while not added.is_serving:  # noqa: ASYNC110 (in virtual time)
                await asyncio.sleep(RETRY_S / 5)
        machine.is_leaving = True
        while True:
            client.note(f"removes node {node_id}")
            response = await client.ask_any(UnregisterBrokerRequest(broker_id=node_id), 0, 20)
            client.note(f"removing node {node_id}: error {response.error_code}: {response.error_message}")
            is_gone = node_id not in world.checks.image.nodes
            if is_gone and response.error_code in (ErrorCode.NONE, ErrorCode.BROKER_ID_NOT_REGISTERED):
                break
            # A node that is only down comes back with its records, so the operator waits for it.
            may_give_up = machine.is_retired and self._has_two_bad_disks
            if may_give_up and "--lose-records" in (response.error_message or ""):
                self._give_up(client.chance.choice(world.in_service), node_id)
            await asyncio.sleep(RETRY_S)
        machine.is_retired = True
        world.events.after(0, machine.kill)

    def watch_replacement(self, node_id: int) -> None:
        """A node that is replaced at its address leaves by itself, unless that could lose records."""
        self.jobs.append(self._world.spawn(self._watch_replacement(self._client(), node_id)))

    async def _watch_replacement(self, client: Client, node_id: int) -> None:
        world = self._world
        while node_id in world.checks.image.nodes:
            await asyncio.sleep(4 * RETRY_S)
            # before its successor has registered, the cluster would shrink to two nodes, where one replica is enough
            has_successor = len(world.checks.image.nodes.keys() - {node_id}) >= MIN_NODES
            if world.is_ending and self._has_two_bad_disks and has_successor:
                self._give_up(client.chance.choice(world.in_service), node_id)

    def _give_up(self, asked: Machine, node_id: int) -> None:
        """Remove a dead node with ``--lose-records``. That may be necessary only if several disks have lost data."""

        async def remove() -> None:
            asked.note(f"gives up node {node_id}: {await asked.node.cluster.remove_node(node_id, loses_records=True)}")

        if asked.is_serving:
            asked.process.create_task(remove())
