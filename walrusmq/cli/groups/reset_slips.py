"""Says which records a reset skips, and warns if the place or the group that it names doesn't exist."""

from collections.abc import Mapping
from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.cli.parsing.commands import listed, tell
from walrusmq.cli.parsing.doubts import Doubts
from walrusmq.cli.parsing.moments import duration_text
from walrusmq.findings import wording
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client.metadata import TopicPartition
    from walrusmq.client.offsets.lookups import Moment

type Before = Mapping[TopicPartition, int | None]
type After = Mapping[TopicPartition, int]


class Plan(NamedTuple):
    """A group's offsets before and after a reset. ``firsts`` says where the partitions begin."""

    group: str
    before: Before
    after: After
    firsts: After
    is_shared: bool

    def skipped(self) -> dict[TopicPartition, int]:
        """By how many offsets the group passes over stored records, in each partition where it has an offset."""
        olds = {where: max(old, self.firsts.get(where, 0)) for where, old in self.before.items() if old is not None}
        return {where: new - olds[where] for where, new in self.after.items() if olds.get(where, new) < new}


def warn_of_missing_place(plan: Plan, to: Moment | None, doubts: Doubts) -> None:
    """The end stands in for a place beyond it. That matters only if the group then passes over records."""
    if not _passes_records(plan):
        return

    if isinstance(to, datetime) and (ahead_s := to.timestamp() - clocks.wall_s()) >= 1:
        advice = "A time without a zone is local: add Z for UTC"
        doubts.add(f"that time is {duration_text(ahead_s)} in the future, so it means the end. {advice}")
    elif isinstance(to, int) and to > max(plan.after.values()):
        doubts.add(f"no partition has offset {to}, so it means the end: use --to latest for that")


def _passes_records(plan: Plan) -> bool:
    return any(new > max(plan.before.get(where) or 0, plan.firsts[where]) for where, new in plan.after.items())


def tell_of_skips(plan: Plan) -> None:
    """Say how many unread records the group passes over."""
    if not (skipped := plan.skipped()):
        return

    records = counted(sum(skipped.values()), "unread record")
    skip = wording.command("groups skip", plan.group)
    keeping = "" if plan.is_shared else f". {skip} skips one bad record, and keeps it"
    tell(f"This skips up to {records}, in {listed(skipped)}{keeping}.", err=True)


def tell_of_new_group(name: str, doubts: Doubts, *, is_live: bool) -> None:
    """With ``--live``, the user has stated that the group exists."""
    finding = f"is no group {name}, so the reset creates it"
    if is_live:
        doubts.add(f"there {finding}, although --live is for one that runs")
    else:
        tell(f"There {finding}. `walrusmq groups list` shows the others.", err=True)
