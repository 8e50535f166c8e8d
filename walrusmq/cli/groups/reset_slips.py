"""Tells a reset that does what its words say from one that may be a slip."""

import difflib
import string
from collections.abc import Mapping
from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.cli.parsing.commands import listed, tell
from walrusmq.cli.parsing.doubts import Doubts
from walrusmq.cli.parsing.moments import duration_text
from walrusmq.client.errors import ConnectError
from walrusmq.findings import wording
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.metadata import TopicPartition
    from walrusmq.client.offsets.lookups import Moment

TYPO_LIKENESS = 0.85
"""``biling`` is this close to ``billing``, but ``billing-v2`` isn't."""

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


def warn_of_skips(plan: Plan, to: Moment | None, doubts: Doubts) -> None:
    """Only ``latest``, or offsets in one partition, plainly mean a skip. ``to`` is None for a move by offsets."""
    ahead_s = to.timestamp() - clocks.wall_s() if isinstance(to, datetime) else 0
    is_future = ahead_s >= 1
    if is_future:
        advice = "A time without a zone is local: add Z for UTC"
        doubts.add(f"that time is {duration_text(ahead_s)} in the future, so it means the end. {advice}")

    if isinstance(to, int) and to > max(plan.after.values(), default=to) and _passes_records(plan):
        doubts.add(f"no partition has offset {to}, so it means the end: use --to latest for that")

    if not (skipped := plan.skipped()):
        return

    finding = f"skips up to {counted(sum(skipped.values()), 'unread record')}, in {listed(skipped)}"
    skip = wording.command("groups skip", plan.group)
    keeping = "" if plan.is_shared else f". {skip} skips one bad record, and keeps it"
    if isinstance(to, datetime) and not is_future:
        doubts.add(f"the group is behind that time, so this {finding}. --only-back moves no offset forward")
    elif isinstance(to, int | None) and len(plan.after) > 1:
        doubts.add(f"this {finding}: name the one partition that you mean with --topic and --partition{keeping}")
    else:
        tell(f"This {finding}{keeping}.", err=True)


def _passes_records(plan: Plan) -> bool:
    return any(new > max(plan.before.get(where) or 0, plan.firsts[where]) for where, new in plan.after.items())


async def warn_of_new_group(admin: Admin, name: str, doubts: Doubts, *, is_live: bool) -> None:
    """A reset creates a misspelt group like any other, and leaves the real one where it is."""
    finding = f"is no group {name}, so the reset creates it"
    names = await _group_names(admin)
    others = [other for other in names if other.rstrip(string.digits) != name.rstrip(string.digits)]

    if near := difflib.get_close_matches(name, others, n=1, cutoff=TYPO_LIKENESS):
        doubts.add(f"there {finding}, although {near[0]} exists")
    elif is_live:
        doubts.add(f"there {finding}, although --live is for one that runs")
    else:
        tell(f"There {finding}. `walrusmq groups list` shows the others.", err=True)


async def _group_names(admin: Admin) -> list[str]:
    """Empty if the broker doesn't list groups."""
    from walrusmq.client.admin import listings

    try:
        return list((await listings.list_available(admin, listings.GROUPS)).entries)
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise
        return []
