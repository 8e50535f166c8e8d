"""What the balancer still owes the cluster since its nodes have changed. Any controller can carry on from here."""

from __future__ import annotations

from collections.abc import Collection, Container
from typing import NamedTuple

from walrusmq.broker.metadata.image_parts import NodeImage

MAX_VACANCIES = 64
"""Older vacancies are forgotten."""


class Succession(NamedTuple):
    """A node that has joined the rack of a dead or removed node."""

    heir: int
    predecessor: int


class Vacancy(NamedTuple):
    """A removed node that has no heir yet. ``rack`` is empty if it had none."""

    node_id: int
    rack: str


class PendingBalance(NamedTuple):
    """It stays empty below `Feature.SIZED_BALANCING`."""

    since_index: int = 0
    """The index in the metadata log of the last change that calls for balancing, or 0 once that is done."""
    successions: tuple[Succession, ...] = ()
    vacancies: tuple[Vacancy, ...] = ()

    def after_join(self, index: int, node: NodeImage, nodes: Collection[NodeImage]) -> PendingBalance:
        """A new node succeeds a removed node of its rack, or else a dead one, which may only be restarting."""
        succeeded = {succession.predecessor for succession in self.successions}
        gone = [vacancy.node_id for vacancy in self.vacancies if vacancy.rack == (node.rack or "")]
        gone += [other.id for other in nodes if other.rack == node.rack and not other.is_live]

        predecessor = next((node_id for node_id in gone if node_id not in succeeded), None)
        if predecessor is None:
            return self._replace(since_index=index)

        vacancies = tuple(vacancy for vacancy in self.vacancies if vacancy.node_id != predecessor)
        return PendingBalance(index, (*self.successions, Succession(node.id, predecessor)), vacancies)

    def after_restart(self, index: int, before: NodeImage, node: NodeImage) -> PendingBalance:
        """A node that is back needs no heir. Only a change of its rack calls for balancing."""
        successions = tuple(succession for succession in self.successions if succession.predecessor != node.id)
        return PendingBalance(self.since_index if node.rack == before.rack else index, successions, self.vacancies)

    def after_removal(self, index: int, node: NodeImage) -> PendingBalance:
        """A removed node leaves a vacancy, unless it has an heir."""
        successions = tuple(succession for succession in self.successions if succession.heir != node.id)
        vacancies = self.vacancies
        if all(succession.predecessor != node.id for succession in successions):
            vacancies = (*vacancies, Vacancy(node.id, node.rack or ""))[-MAX_VACANCIES:]
        return PendingBalance(index, successions, vacancies)

    def after_balancing(self, removed: Container[int]) -> PendingBalance:
        """An heir whose predecessor is only dead still waits for its share."""
        successions = tuple(succession for succession in self.successions if succession.predecessor not in removed)
        return PendingBalance(0, successions, self.vacancies)

    def heirs(self, removed: Container[int]) -> list[int]:
        """The nodes that are due their predecessor's share."""
        return [succession.heir for succession in self.successions if succession.predecessor in removed]
