"""A cluster of several nodes in the test's own event loop."""

from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, ExitStack, asynccontextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch

from support.nodes.embedded import Wire, batch_of, running_node
from support.processes.broker_process import free_address
from support.timing.futile_waits import no_clients_left, nobody_calls
from support.waiting import PATIENCE_S, until
from support.wire.producing import put_batch

from walrusmq.broker.cluster.multi_node import MultiNode
from walrusmq.broker.node import Node
from walrusmq.broker.partitions import rollovers
from walrusmq.segments.rollover_reason import RolloverReason


def others(node: Node) -> MultiNode:
    """The part of a node that talks to other nodes. The node must have met another node already."""
    found = node.cluster._multi_node
    assert found is not None
    return found


def voters(node: Node) -> set[int]:
    """The voters, according to this node."""
    return set(node.log.configuration.voters)


def members(node: Node) -> set[int]:
    """The members of the metadata log, according to this node."""
    return {member.node_id for member in node.log.configuration.members}


def is_settled(node: Node) -> bool:
    """Whether this node knows that the last membership change is committed."""
    return node.log.core.configuration_index <= node.log.core.commit


@asynccontextmanager
async def three_nodes(folder: Path, **given: Any) -> AsyncIterator[tuple[Node, Node, Node]]:
    """Nodes 1 to 3. The first is the controller; all vote. ``given`` are their settings, as for `running_node`."""
    async with AsyncExitStack() as stack:
        at_the_end = stack.enter_context(ExitStack())

        async def start(name: str, **own: str) -> Node:
            """The internal port stays free after the node stops, so a test can restart it there."""
            settings = {"internal_listen": free_address(), **given, **own}
            return await stack.enter_async_context(running_node(folder / name, **settings))

        with nobody_calls():
            one = await start("1")
        assert one.internal_address is not None
        join = "{}:{}".format(*one.internal_address)
        two = await start("2", join=join)
        three = await start("3", join=join)
        await until(lambda: all(voters(node) == {1, 2, 3} and is_settled(node) for node in (one, two, three)))
        yield one, two, three
        at_the_end.enter_context(no_clients_left())


def again(node: Node, *, files: Any = None, **given: Any) -> AbstractAsyncContextManager[Node]:
    """Run a stopped node again, with its folder and at its internal address."""
    assert node.internal_address is not None
    address = "{}:{}".format(*node.internal_address)
    return running_node(Path(node.settings.data_dir), files=files, internal_listen=address, **given)


def leading(nodes: Sequence[Node], topic: str, partition: int = 0) -> Node:
    """The leader of a partition, once all nodes agree on it."""
    leaders = {node.image.topics_by_name[topic].partitions[partition].open.leader for node in nodes}
    (leader,) = leaders
    return next(node for node in nodes if node.node_id == leader)


async def known_to_all(nodes: Sequence[Node], topic: str) -> None:
    """Wait until all nodes know a new topic. Its creation waits for that too, but only for half a second."""
    await until(lambda: all(topic in node.image.topics_by_name for node in nodes))


async def put(nodes: Sequence[Node], topic: str, *values: bytes, partition: int = 0) -> int:
    """Produce one batch through the partition's leader and return its base offset."""
    await known_to_all(nodes, topic)
    async with await Wire.to(leading(nodes, topic, partition)) as wire:
        return await put_batch(wire, batch_of(*values), topic, partition=partition)


async def roll(nodes: Sequence[Node], topic: str, to: int, partition: int = 0) -> None:
    """Open the partition's next segment on the given node, and wait until all nodes know."""
    await known_to_all(nodes, topic)
    leader = leading(nodes, topic, partition)
    opened = leader.led.get(topic, partition)
    assert opened is not None
    with patch.object(rollovers, "OFFER_TIMEOUT_MS", PATIENCE_S * 1000):  # a busy disk must not decide who leads
        await leader.rollovers.begin(opened, RolloverReason.MANUAL, to)
    index = leader.image.applied_index
    await until(lambda: all(node.image.applied_index >= index for node in nodes))
    assert leading(nodes, topic, partition).node_id == to
