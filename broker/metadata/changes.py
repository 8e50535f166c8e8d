"""What the subscribers of the cluster image are told after each change of the metadata.

Subscribers are called in the order in which they subscribed, which is the order of a node's start:

1. Access rules, the cluster's membership and the settings, which everything else depends on.
2. The partitions that this node leads, their leases, and replication.
3. Whatever uses partitions: coordinators, repair, the object store and the pages.

So a subscriber of the third kind finds the partitions as the new image describes them.
"""

from collections.abc import Callable
from dataclasses import dataclass

from walrusmq.broker.metadata.commands import Command, RemoveNode


class ImageReplaced:
    """Stands in for the command when a snapshot was loaded: any commands may have been skipped."""


@dataclass(frozen=True, slots=True)
class MetadataChange:
    """A command that has taken effect, or a snapshot that was loaded."""

    index: int
    command: Command | ImageReplaced
    result: object = None
    """What `ClusterImage.apply` has returned for the command."""

    @property
    def affects_everything(self) -> bool:
        """Whether any partition or config may have changed, so that a subscriber must read the whole image again."""
        return isinstance(self.command, ImageReplaced | RemoveNode)

    def result_as[T](self, kind: type[T]) -> T:
        """The command's result, which must be of this type."""
        assert isinstance(self.result, kind), f"{type(self.command).__name__} gives no {kind.__name__}"
        return self.result

    def optional_result_as[T](self, kind: type[T]) -> T | None:
        """Like `result_as`, for a command whose result may be None."""
        return None if self.result is None else self.result_as(kind)


type Subscriber = Callable[[MetadataChange], None]
