"""What the balancer still owes the cluster since its nodes have changed. Any controller can carry on from here."""

from collections.abc import Container, Mapping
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

    def after_join(self, index: int, node: NodeImage, nodes: Mapping[int, NodeImage]) -> PendingBalance:
        """A new node may be a replacement."""
        return self._replace(since_index=index)._add_heir(node, nodes)

    def after_restart(self, index: int, before: NodeImage, nodes: Mapping[int, NodeImage]) -> PendingBalance:
        """A node that is back needs no heir, which may succeed another. That or a new rack calls for balancing."""
        successions = tuple(succession for succession in self.successions if succession.predecessor != before.id)
        pending = self._replace(successions=successions)

        for succession in self.successions:
            if succession.predecessor == before.id:
                pending = pending._add_heir(nodes[succession.heir], nodes)

        if pending.successions != successions or nodes[before.id].rack != before.rack:
            return pending._replace(since_index=index)
        return pending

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

    def _add_heir(self, heir: NodeImage, nodes: Mapping[int, NodeImage]) -> PendingBalance:
        """Let a node succeed a removed node of its rack, or else a dead one, which may only be restarting."""
        excluded = {heir.id, *(succession.predecessor for succession in self.successions)}
        gone = [vacancy.node_id for vacancy in self.vacancies if vacancy.rack == (heir.rack or "")]
        gone += sorted(other.id for other in nodes.values() if other.rack == heir.rack and not other.is_live)

        predecessor = next((node_id for node_id in gone if node_id not in excluded), None)
        if predecessor is None:
            return self

        vacancies = tuple(vacancy for vacancy in self.vacancies if vacancy.node_id != predecessor)
        return self._replace(successions=(*self.successions, Succession(heir.id, predecessor)), vacancies=vacancies)
