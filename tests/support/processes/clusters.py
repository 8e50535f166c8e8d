"""A cluster of real processes on free ports, inspected through stock clients."""

import random
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka.admin import AdminClient, ClusterMetadata
from support.processes.broker_process import BrokerProcess
from support.processes.forked_command import Prepare
from support.wire.raw_client import RawClient

from walrusmq.protocol.messages.describe_quorum import (
    DescribeQuorumRequest,
    DescribeQuorumResponse,
    RequestedPartition,
    RequestedTopic,
)

#: Settings for nodes that clients can reach only through a gateway: nothing listens at the address that they advertise.
GATEWAY_ONLY = {"gateway.listen": "127.0.0.1:0", "advertised.listener": "127.0.0.1:1"}


class ClusterOfProcesses:
    """Nodes by id, starting at 1. The first founds the cluster, and each later one joins through the previous one."""

    def __init__(
        self, folder: Path, command: Sequence[str] | None = None, settings: Mapping[str, object] | None = None
    ) -> None:
        """``command`` stands in for ``walrusmq``; ``settings`` are dotted names, for all nodes."""
        self.folder = folder
        self._command = command
        self._settings = dict(settings or {})
        self.nodes: dict[int, BrokerProcess] = {}
        self.prepare: Prepare = None

    def add(self, own_settings: Mapping[str, object] = {}) -> BrokerProcess:
        """Start one more node, and wait until it serves."""
        node_id = max(self.nodes, default=0) + 1
        settings = self._settings | ({"join": self.nodes[node_id - 1].internal} if self.nodes else {})
        node = self.nodes[node_id] = BrokerProcess(
            self.folder / f"node{node_id}", {**settings, **own_settings}, self._command
        )
        node.prepare = self.prepare
        return node.start()

    @property
    def bootstrap(self) -> str:
        """The client addresses of all nodes."""
        return ",".join(node.bootstrap for node in self.nodes.values())

    def admin(self, node_id: int) -> AdminClient:
        """An admin client that bootstraps from this node only."""
        return AdminClient({"bootstrap.servers": self.nodes[node_id].bootstrap, "socket.timeout.ms": 5_000})

    def metadata(self, node_id: int) -> ClusterMetadata:
        """The cluster metadata, according to that node."""
        return self.admin(node_id).list_topics(timeout=10)

    def controller(self, node_id: int) -> int:
        """The leader of the metadata log, according to a node."""
        (log,) = self._quorum(node_id).topics[0].partitions
        return log.leader_id

    def voters(self, node_id: int) -> set[int]:
        """The voters, according to a node's metadata log."""
        (log,) = self._quorum(node_id).topics[0].partitions
        return {voter.replica_id for voter in log.current_voters}

    def internal_addresses(self, node_id: int) -> dict[int, str]:
        """The nodes' internal addresses, according to a node's metadata log."""
        return {each.node_id: f"{at.host}:{at.port}" for each in self._quorum(node_id).nodes for at in each.listeners}

    def _quorum(self, node_id: int) -> DescribeQuorumResponse:
        partitions = [RequestedPartition(partition_index=0)]
        request = DescribeQuorumRequest(topics=[RequestedTopic(topic_name="__cluster_metadata", partitions=partitions)])
        with RawClient(self.nodes[node_id].bootstrap) as client:
            response: DescribeQuorumResponse = client.ask(request, 2)
        return response

    def restart_killed(self) -> None:
        """Kill all nodes, then start them together and wait until they are ready."""
        for node in self.nodes.values():
            node.kill()
        for node in self.nodes.values():
            node.launch()
        for node in self.nodes.values():
            node.wait_ready()

    def stop(self) -> None:
        """Stop the nodes that are still running."""
        for node in self.nodes.values():
            if node.is_up:
                node.kill()


@contextmanager
def cluster(
    folder: Path,
    size: int,
    command: Sequence[str] | None = None,
    settings: Mapping[str, object] | None = None,
    prepare: Prepare = None,
) -> Iterator[ClusterOfProcesses]:
    """A running cluster of the given size, stopped on exit."""
    processes = ClusterOfProcesses(folder, command, settings)
    processes.prepare = prepare
    try:
        for _ in range(size):
            processes.add()
        yield processes
    finally:
        processes.stop()


def victim_counts(rounds: int, chance: random.Random) -> list[int]:
    """How many of three nodes to kill in each round. Even three rounds kill a minority, a majority and all."""
    return [1, 2, 3, *chance.choices([1, 1, 1, 2, 3], k=rounds - 3)]
