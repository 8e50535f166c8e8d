"""The state machine of nodes that also have partitions: the real cluster image beside the simulator's own."""

from __future__ import annotations

import json
from typing import Any

from simulation.image import Command, Image

from walrusmq.broker.metadata.commands import EndSession, RegisterNode, decode_command
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.protocol.errors import KafkaError

CLUSTER_KEY = "cluster"
"""Commands with this key change the cluster image."""


class ImageWithSegments(Image):
    """Sessions begin and end in both images."""

    def __init__(self) -> None:
        super().__init__()
        self.cluster = ClusterImage()
        self.outcome: Any = None
        """The result of the last command, or the KafkaError that refused it."""

    def apply(self, index: int, command: Command | None) -> None:
        super().apply(index, command)
        change = None if command is None else cluster_command(command)
        if change is not None:
            try:
                self.outcome = self.change(index, change)
            except KafkaError as error:
                self.outcome = error

    def change(self, index: int, command: Any) -> Any:
        """Apply a command to the cluster image. Raises the KafkaError that refuses it."""
        return self.cluster.apply(index, command)

    def dump(self) -> bytes:
        return json.dumps([super().dump().decode(), self.cluster.snapshot().hex()]).encode()

    def restore(self, data: bytes) -> None:
        own, cluster = json.loads(data)
        super().restore(own.encode())
        self.cluster.load(bytes.fromhex(cluster))


def cluster_command(command: Command) -> Any:
    """The change that a command makes to the cluster image, or None."""
    if command.key == CLUSTER_KEY:
        return decode_command(bytes.fromhex(command.value.partition(":")[2]))
    if command.session_of is None:
        return None
    if command.is_registration:
        return RegisterNode(node_id=command.session_of)
    return EndSession(node_id=command.session_of, incarnation=command.ended_incarnation)


def as_command(command_id: str, wish: str, change: str) -> Command:
    """Wrap an encoded cluster image change in a simulator command. ``wish`` identifies the request."""
    return Command(command_id, CLUSTER_KEY, f"{wish}:{change}")


def wish_of(command: Command) -> str:
    """The request that a command came from."""
    return command.value.partition(":")[0]
