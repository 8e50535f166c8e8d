"""The option ``--replicas``, and the descriptions of a topic's replicas in the ``topics`` commands."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Literal

import click

from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.text.shell_commands import command

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin, TopicDescription
    from walrusmq.client.admin.descriptions import PartitionDescription
    from walrusmq.client.admin.topic_reports import Placement

AUTO: Final = "auto"
MAX_REPLICAS = 32767

type Replicas = int | Literal["auto"]


def replicas_option(remark: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Add ``--replicas``. The command receives a number, `AUTO` or None."""
    text = f"Copies of each partition. auto is three, or one on each node of a smaller cluster. {remark}"
    return click.option(
        "-r", "--replicas", "--replication-factor", callback=_parse_replicas, metavar="N|auto", help=text
    )


def _parse_replicas(_: click.Context, __: click.Parameter, text: str | None) -> Replicas | None:
    if text is None:
        return None
    if text == AUTO:
        return AUTO
    try:
        number = int(text)
    except ValueError:
        number = 0
    if not 1 <= number <= MAX_REPLICAS:
        raise click.BadParameter(f"{text!r} is neither auto nor a number from 1 to {MAX_REPLICAS}")
    return number


@dataclass(slots=True)
class Replication:
    """The replication of a topic. If its partitions differ, this describes the partition with the fewest replicas."""

    count: int
    """The actual number of replicas, which the number of nodes limits."""
    requested: int = -1
    """The requested replication factor: 0 for auto, and -1 if the broker doesn't report it."""
    lacking_segments: int = 0
    reported: dict[int, Placement] = field(default_factory=dict)
    """Each partition with its real nodes, even through a gateway. It is empty for other brokers."""

    def on_real_nodes(self, partition: PartitionDescription) -> PartitionDescription:
        """A partition from Metadata, without a gateway's pretence that one broker has it all."""
        real = self.reported.get(partition.partition)
        if real is None or len(partition.replicas) > 1:
            return partition
        return partition._replace(leader=real.leader, replicas=tuple(real.replicas), in_sync=tuple(real.in_sync))

    @property
    def is_auto(self) -> bool:
        """Whether the number follows the cluster's size."""
        return self.requested == 0

    @property
    def is_worth_telling(self) -> bool:
        """Whether to show this: the topic has or requests several replicas, or some replicas are missing."""
        return max(self.count, self.requested) > 1 or self.lacking_segments > 0

    def __str__(self) -> str:
        if self.is_auto:
            why = " (auto)"
        elif self.requested > self.count:
            why = f" ({self.requested} as nodes join)"
        else:
            why = ""

        lacking = (
            f"too few for {counted(self.lacking_segments, 'segment')}" if self.lacking_segments else "all complete"
        )
        return f"copies: {self.count}{why}, {lacking}"


async def find_replication(
    admin: Admin, topics: Sequence[TopicDescription], *, with_gaps: bool = False
) -> dict[str, Replication]:
    """The replication of each topic, by name.

    Other brokers only report the number of replicas. A gateway always lists one replica in Metadata, so this asks for
    WalrusMQ's own fields.
    """
    from walrusmq.client.admin.topic_reports import find_placements

    found = {
        topic.name: Replication(min((len(partition.replicas) for partition in topic.partitions), default=0))
        for topic in topics
    }

    for partition in await find_placements(admin, found, with_gaps=with_gaps):
        replication = found[partition.topic]
        if replication.requested < 0 or len(partition.replicas) < replication.count:
            replication.count = len(partition.replicas)
            replication.requested = partition.requested_replicas

        replication.reported[partition.partition] = partition
        replication.lacking_segments += partition.lacking_segments
        if len(partition.in_sync) < len(partition.replicas):
            replication.lacking_segments += 1

    return found


def what_happens_next(changed: Mapping[str, Replication]) -> str:
    """The message for a user who has just changed the replication factor of these topics."""
    name, replication = next(iter(changed.items()))
    if replication.requested > replication.count or (replication.is_auto and replication.count < 3):
        return f"The cluster has nodes for {replication.count} of the copies. It makes the others as nodes join."
    return (
        "The nodes now add or remove copies in the background, and clients can go on. To watch: "
        f"{command('topics describe', name)}, or `walrusmq nodes` for all topics."
    )
