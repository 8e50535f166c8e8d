"""The scopes of settings, and the measures by which one value keeps more data than another.

A measure has a number for each way in which the setting can delete data. A higher number keeps more. The metadata
stores these numbers, so a setting's measure must never change.
"""

from collections.abc import Callable, Sequence
from enum import Enum
from typing import Any

from walrusmq.broker.settings.value_types import MAX_INT64

type Measure = Callable[[Any], list[int]]

CLUSTER_SYNONYM = "walrus.cluster.value"
"""In a node's DescribeConfigs, the name of the synonym that the node takes from its cluster."""


class Scope(Enum):
    """Whose value of a setting counts."""

    NODE = "node"
    """Each node has its own."""
    CLUSTER = "cluster"
    """A node that doesn't state it takes the cluster's value."""
    DATA = "data"
    """It deletes or guards data, so only the cluster's value counts."""
    CAPABILITY = "capability"
    """Each node has its own, and they are compared when a node registers."""


def more_if_higher(limit: int | None) -> list[int]:
    """The measure of a limit. None, or a negative one, means no limit."""
    return [MAX_INT64 if limit is None or limit < 0 else limit]


def more_if_true(is_on: bool) -> list[int]:
    """The measure of a guard."""
    return [int(is_on)]


def more_if_false(is_on: bool) -> list[int]:
    """The measure of a permission to lose data."""
    return [int(not is_on)]


def more_with_fewer_policies(policies: Sequence[str]) -> list[int]:
    """The measure of a cleanup policy. Neither ``delete`` nor ``compact`` keeps all that the other keeps."""
    return [int("delete" not in policies), int("compact" not in policies)]


def keeps_as_much(measured: Sequence[int], other: Sequence[int]) -> bool:
    """Whether the first value keeps all that the other keeps."""
    return all(own >= others for own, others in zip(measured, other, strict=False))
