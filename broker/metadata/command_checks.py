"""The checks that several commands share. Each raises a KafkaError if the command must be refused."""

from collections.abc import Iterable, Sequence

from walrusmq.broker.metadata.commands import (
    Confirmation,
)
from walrusmq.broker.metadata.image_state import ImageState
from walrusmq.broker.metadata.refusals import (
    StaleIncarnation,
)
from walrusmq.protocol.errors import (
    InvalidReplicaAssignment,
    InvalidRequest,
)

FIRST_EPOCH = 0
HIGHEST_FIRST_EPOCH = 2**30
HIGHEST_NAMED_EPOCH = 2**31 - 2**24
"""An epoch has 31 bits. These limits leave room for it to grow."""


def node_set(image: ImageState, node_ids: Sequence[int], what: str) -> tuple[int, ...]:
    """Intern node ids. Raises InvalidReplicaAssignment if there are none, or one is repeated or unregistered."""
    if not node_ids or len(set(node_ids)) != len(node_ids):
        raise InvalidReplicaAssignment(f"{what} must be at least one node, each once: {list(node_ids)}")
    unknown = [node_id for node_id in node_ids if node_id not in image.nodes]
    if unknown:
        raise InvalidReplicaAssignment(f"{what} contain nodes that aren't registered: {unknown}")
    return image.intern(node_ids)


def incarnations_of(image: ImageState, node_ids: tuple[int, ...]) -> tuple[int, ...]:
    return image.intern(image.nodes[node_id].incarnation for node_id in node_ids)


def check_incarnation(image: ImageState, node_id: int, incarnation: int) -> None:
    node = image.nodes.get(node_id)
    if node is None or node.incarnation != incarnation:
        now = "isn't registered" if node is None else f"has incarnation {node.incarnation} now"
        raise StaleIncarnation(f"node {node_id} {now}; this comes from its incarnation {incarnation}")


def check_confirmed(image: ImageState, confirmations: list[Confirmation], needed: Iterable[int]) -> None:
    """Raise StaleIncarnation if a node has restarted or died since it confirmed, InvalidRequest if one is missing."""
    for confirmation in confirmations:
        if not image.is_current(confirmation.node_id, confirmation.incarnation):
            raise StaleIncarnation(f"incarnation {confirmation.incarnation} of node {confirmation.node_id} has ended")
    if missing := set(needed) - {confirmation.node_id for confirmation in confirmations}:
        raise InvalidRequest(f"nodes {sorted(missing)} haven't confirmed this")


def checked_epoch(epoch: int) -> int:
    if not FIRST_EPOCH <= epoch <= HIGHEST_NAMED_EPOCH:
        raise InvalidRequest(f"{epoch} isn't a valid leader epoch")
    return epoch
