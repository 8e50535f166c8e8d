"""Translates each group's committed offsets for ``walrusmq copy``, so that it resumes at the same records."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any

from walrusmq.cli.copy.journal import Journal
from walrusmq.cli.copy.partitions import PartitionCopy
from walrusmq.cli.copy.progress import CopyProgress
from walrusmq.cli.copy.sides import Side, SideFailed, for_each
from walrusmq.client.admin import listings
from walrusmq.client.admin.admin import HAS_MEMBERS
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.error_codes import ErrorCode

Offsets = dict[TopicPartition, int]


class Groups:
    """Copies the offsets of the groups that read the copied topics. ``names`` selects the groups; None means all.

    A group that has read further on the target is never moved back.
    """

    def __init__(
        self, names: Collection[str] | None, source: Side, target: Side, journal: Journal, progress: CopyProgress
    ) -> None:
        self.copied: dict[str, Offsets] = {}
        """The offsets that groups have on the target because of this copy."""
        self.left_out: dict[str, str] = {}
        """The groups whose offsets on the target aren't those of the source, and why."""
        self._names = names
        self._source = source
        self._target = target
        self._journal = journal
        self._progress = progress
        self._settled: dict[str, Offsets] = {}
        """For each group, the source offsets that have already been handled."""
        self._gap = ""
        """What the listings have lacked since the last check began."""

    async def _list(self) -> dict[str, Any]:
        """The source's groups. If some are missing, the others and the records are still copied."""
        listing = await self._source.call(listings.list_available(self._source, listings.GROUPS))
        self._gap = listing.gap or self._gap
        if not listing.is_checked:
            self._progress.notify(
                "groups without a coordinator on the source would go unnoticed: that check needs the right to describe "
                f"{listings.GROUPS.topic}"
            )
        return listing.entries

    async def read(self, partitions: Collection[TopicPartition]) -> dict[str, Offsets]:
        """The groups' offsets in these partitions of the source."""
        names = self._names
        found = {}
        self.left_out.clear()  # retry the groups that were left out before

        async def read_share_group(name: str) -> None:
            try:
                if any(
                    where in partitions for where in await self._source.call(self._source.share_group_offsets(name))
                ):
                    self._progress.notify(f"share group {name} isn't copied: it starts anew on the target")
            except SideFailed as failure:
                if failure.code != ErrorCode.GROUP_ID_NOT_FOUND:
                    self._progress.notify(f"share group {name} isn't copied, and can't be read: {failure.message}")

        if names is None:
            protocols = listings.group_protocols(await self._list())
            names = [name for name, protocol in protocols.items() if protocol != "share"]
            await for_each(protocols.keys() - names, read_share_group)

        async def read_one(name: str) -> None:
            try:
                offsets = await self._source.call(self._source.group_offsets(name))
            except SideFailed as failure:
                if failure.code not in (ErrorCode.GROUP_AUTHORIZATION_FAILED, ErrorCode.GROUP_ID_NOT_FOUND):
                    raise
                if failure.code == ErrorCode.GROUP_AUTHORIZATION_FAILED or self._names is not None:
                    self._leave_out(name, failure.message)
                return
            if wanted := {where: offset for where, offset in offsets.items() if where in partitions}:
                found[name] = wanted
            elif self._names is not None:
                self._leave_out(name, "it has no offsets in these topics on the source")

        await for_each(names, read_one)
        return found

    async def name_active(self, partitions: Collection[TopicPartition], copied: Mapping[str, Offsets]) -> None:
        """Report groups as out of date if they still have members on the source, or if their offsets have changed.

        ``copied`` has the source offsets that the last pass read.
        """

        async def check_group(name: str) -> None:
            try:
                members = (await self._source.call(self._source.describe_group(name))).members
            except SideFailed as failure:
                if failure.code != ErrorCode.GROUP_ID_NOT_FOUND:
                    raise
                return
            assigned = [where for member in members for where in member.partitions]
            # during a rebalance, members have no partitions
            if any(where in partitions for where in assigned) or (members and not assigned and name in self.copied):
                self._leave_out(name, "it still has members on the source. Stop them, and run this again")

        self._gap = ""
        active = self._names
        if active is None:
            states = listings.group_states(await self._list())
            active = [name for name, state in states.items() if state not in ("Empty", "Dead")]
        await for_each(set(active) - self.left_out.keys(), check_group)

        known = dict(self.left_out)  # Read the offsets last, since a member may have committed and left just now.
        for name, offsets in (await self.read(partitions)).items():
            if offsets != copied.get(name) and name not in known:
                self._leave_out(name, "it has just committed on the source. Run this again")
        self.left_out |= known

        if self._gap:
            self._progress.fail(f"on the source, {self._gap}. Start its nodes, and run this again")

    def check_again(self) -> None:
        """Make the next `write` recheck every group, since groups may have been used or deleted on the target."""
        self._settled.clear()

    async def write(self, groups: Mapping[str, Offsets], copies: Mapping[TopicPartition, PartitionCopy]) -> None:
        """Translate and commit offsets that were read before the records were copied."""
        changed = {name: offsets for name, offsets in groups.items() if offsets != self._settled.get(name)}
        found = await self._journal.translate(
            {(copies[where].key, offset) for offsets in changed.values() for where, offset in offsets.items()}
        )

        def translated(copy: PartitionCopy, offset: int) -> int:
            return min(found[copy.key, offset], copy.target_end)

        async def write_one(name: str) -> None:
            offsets = changed[name]
            problem = await self._commit(name, {where: translated(copies[where], at) for where, at in offsets.items()})
            if problem is None and (ahead := [where for where, at in offsets.items() if at > copies[where].position]):
                problem = f"it is past the committed records of {ahead[0]} on the source, so it may read some again"
            if problem is None:
                self._settled[name] = offsets
            else:
                self._settled.pop(name, None)
                self._leave_out(name, problem)

        await for_each(changed, write_one)

    async def _commit(self, name: str, offsets: Offsets) -> str | None:
        """Commit offsets on the target, or return the reason why not. A group that is ahead there isn't rewound."""
        try:
            present = await self._target.call(self._target.group_offsets(name))
            own = self.copied.get(name, {})
            for where, offset in offsets.items():
                if present.get(where, -1) > offset and present[where] != own.get(where):
                    return f"it is further ahead in {where} on the target. To move it back, delete it there"
            if changes := {where: offset for where, offset in offsets.items() if present.get(where) != offset}:
                await self._journal.hold_lease()
                await self._target.call(self._target.reset_group(name, changes))
        except SideFailed as failure:
            if failure.error.is_retriable:
                raise
            return "it has active members on the target" if failure.code in HAS_MEMBERS else failure.message
        self.copied[name] = offsets
        return None

    def _leave_out(self, name: str, why: str) -> None:
        self.left_out[name] = why
        self._progress.notify(f"group {name} isn't up to date: {why}")
