"""The rule for every move of a sealed segment: afterwards it has as many live replicas as before, in as many racks.

Only an operator lowers that, with fewer replicas, an assignment by hand, or the removal of a rack's last node.
"""

from collections.abc import Collection, Container, Iterable, Sequence

from walrusmq.broker.metadata.holders import is_gathered
from walrusmq.broker.metadata.image import ClusterImage, PartitionImage
from walrusmq.broker.metadata.members import possible_replicas
from walrusmq.broker.placement.layout import layout_of
from walrusmq.segments.log_config import LogConfig


class Safety:
    """What the sealed segments of one partition must keep."""

    def __init__(self, image: ClusterImage, partition: PartitionImage, config: LogConfig) -> None:
        self._image = image
        self._layout = layout_of(image)
        self._count = possible_replicas(image, partition.copies)

        self._most_racks = self._count
        if partition.former_assigned or (is_gathered(config) and not partition.is_automatic):
            doubled = len(partition.assigned) - self._racks(partition.assigned)
            self._most_racks -= doubled

    def allows(self, old: Iterable[int], new: Iterable[int]) -> bool:
        """Whether a segment may move from the ``old`` holders to the ``new`` ones."""
        before = self._live(old)
        after = self._live(new)
        if len(after) < min(len(before), self._count):
            return False
        return self._racks(after) >= self._racks_to_keep(before, self._live(self._layout.nodes))

    def amend(
        self,
        old: Sequence[int],
        new: Sequence[int],
        *,
        takers: Sequence[int],
        awaited: Container[int],
        given_up: Container[int],
    ) -> list[int]:
        """Change ``new``, which has the most wanted nodes first, as little as it takes to be allowed.

        A lost rack is made up for by an old holder, or else by one of the ``takers``. The racks of ``awaited`` holders
        count too, and a leaving holder waits for the others in its rack until they are ``given_up``.
        """
        layout = self._layout
        counted = self._live(old) + [node_id for node_id in old if node_id in awaited]
        racks = self._racks_to_keep(counted, [node_id for node_id in layout.nodes if node_id not in given_up])
        staying = [node_id for node_id in counted if node_id in layout.nodes]

        holders = list(new)
        for candidate in (*staying, *takers, *counted):
            used = [layout.rack_of(node_id) for node_id in holders]
            doubles = [place for place, rack in enumerate(used) if rack in used[:place]]
            if doubles and len(set(used)) < racks and layout.rack_of(candidate) not in used:
                holders[doubles[-1]] = candidate

        while not self.allows(old, holders):
            more = layout.extend(holders, self._live(old), len(holders) + 1)
            assert len(more) > len(holders), "a move that drops no live holder is allowed"
            holders = more
        return holders

    def _racks_to_keep(self, holders: Collection[int], nodes: Collection[int]) -> int:
        return min(self._racks(holders), self._racks(nodes), self._most_racks)

    def _racks(self, node_ids: Iterable[int]) -> int:
        return len(set(map(self._layout.rack_of, node_ids)))

    def _live(self, node_ids: Iterable[int]) -> list[int]:
        return [node_id for node_id in node_ids if self._image.is_live(node_id)]
