"""Finds out whether a group reads, by watching the fetches that the nodes get.

A Fetch request names no group. So it is matched with a member by its client id and its partitions.
"""

from __future__ import annotations

import time
from abc import abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager
from typing import Any, NamedTuple

from walrusmq.broker.groups.share.share_state import ShareState
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.connection import Connection
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.runtime.clock import perf_counter
from walrusmq.testing.aims import api_name, fetch_offsets, partitions_of
from walrusmq.testing.contents import Contents, no_group
from walrusmq.testing.faults import Handler, Watcher
from walrusmq.testing.results import Group, Member
from walrusmq.testing.waits import POLL_S

__tracebackhide__ = True

NAMESAKES_S = 3.0
"""Members of other groups may have the same client id and partition. A fetch could then be theirs, so the wait lasts
until they all fetch. After this long, it assumes that the missing ones are the others, which may be dead.
"""
MAX_READERS = 1000
"""The limit on remembered connections. The one that has been silent longest is forgotten first."""
CREATE_FIRST = "If the service runs, create its topics before it starts: clients may take minutes to notice a new topic"


class Watchable(Contents):
    """A broker or a cluster in this process, whose requests can be watched."""

    _is_checking = False
    """Whether ``assert_at_least_once`` is under way."""

    @abstractmethod
    def _watching(self, watcher: Watcher) -> AbstractContextManager[None]:
        """Show each request of every node to a watcher, until the end of the ``with`` block."""

    @abstractmethod
    def _end_waiting_fetches(self) -> None:
        """Answer the fetches that wait for records."""

    @abstractmethod
    def _share_states(self, group: str) -> dict[TopicPartition, ShareState]:
        """A share group's stored progress in each partition."""


class Reader(NamedTuple):
    """The last fetch of one connection."""

    client_id: str
    software: str
    share_group: str | None
    offsets: Mapping[tuple[str, int | None], int]
    """Where it reads each partition. A share group's member doesn't say, and has 0."""
    at_s: float


class Readers:
    """A `Watcher` that remembers each connection's last fetch. The nodes' threads write, and the test's call reads."""

    def __init__(self, controls: Watchable, group: str) -> None:
        if not isinstance(group, str):
            raise TypeError(f"a group's name is text, not {group!r}")
        self._controls = controls
        self._name = group
        self._readers: dict[Connection, Reader] = {}

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        kind, connection = api_name(request), context.connection
        if kind in ("Fetch", "ShareFetch"):
            offsets: Mapping[Any, int] = (
                fetch_offsets(request, context)
                if kind == "Fetch"
                else dict.fromkeys(partitions_of(request, context), 0)
            )
            self._readers.pop(connection, None)
            self._readers[connection] = Reader(
                context.client_id or "",
                connection.software,
                getattr(request, "group_id", None),
                offsets,
                perf_counter(),
            )
            for oldest in list(self._readers)[:-MAX_READERS]:
                self._readers.pop(oldest, None)
        return serve(request, context)

    def wait(self, timeout_s: float, is_cancelled: Callable[[], bool] = bool) -> Group:
        """Return the group once it fetches all its partitions. Raises AssertionError."""
        ends_s = perf_counter() + timeout_s
        members, since_s = None, 0.0
        while True:
            groups = self._controls.groups
            group = groups.get(self._name)
            if group is None or group.state != "Stable" or not any(each.partitions for each in group.members):
                members, why = None, self._why_unassigned(groups)
            else:
                if group.members != members:  # an earlier fetch may be that of a partition's former owner
                    members, since_s = group.members, perf_counter()
                    self._controls._end_waiting_fetches()  # live consumers then show themselves at once
                if not (why := next(self._unread(group, groups, since_s), "")):
                    return group
            if is_cancelled() or not perf_counter() <= ends_s:
                summary = self._controls.summary()
                raise AssertionError(f"the group {self._name!r} isn't reading after {timeout_s:g} s: {why}; {summary}")
            time.sleep(POLL_S)

    def of(self, group: Group) -> dict[Connection, Reader]:
        """The connections that have fetched for this group, including closed ones."""
        return {
            connection: reader
            for connection, reader in self._readers.copy().items()
            if any(_fetches(reader, group, member, where) for member in group.members for where in member.partitions)
        }

    def has_fetched(self, group: Group, record: Record) -> bool:
        """Whether a consumer of the group has gone on to the offsets after this record."""
        return any(each.offsets.get(record[:2], 0) > record.offset for each in self.of(group).values())

    def _why_unassigned(self, groups: Mapping[str, Group]) -> str:
        if (group := groups.get(self._name)) is None:
            return f"{no_group(self._name, groups)}. {CREATE_FIRST}"
        if not group.members:
            return "it has no members. Its service is dead, or uses assign() in place of subscribe()"
        return f"it has no partitions. {CREATE_FIRST}" if group.state == "Stable" else f"it is {group.state}"

    def _unread(self, group: Group, groups: Mapping[str, Group], since_s: float) -> Iterator[str]:
        """Describe each partition that its member hasn't fetched since then."""
        readers = [each for each in self._readers.copy().values() if each.at_s >= since_s]
        has_waited = perf_counter() > since_s + NAMESAKES_S
        rivals = [group] if group.is_share_group else [each for each in groups.values() if not each.is_share_group]
        for member in group.members:
            namesakes = [it for each in rivals for it in each.members if it.client_id == member.client_id]
            for where in member.partitions:
                needed = 1 if has_waited else sum(where in each.partitions for each in namesakes)
                has_begun = not group.is_share_group or where in group.offsets
                if not has_begun or sum(_fetches(each, group, member, where) for each in readers) < needed:
                    yield f"its member {member.client_id!r} doesn't fetch {where}, so it is dead, busy or paused"


def _fetches(reader: Reader, group: Group, member: Member, where: tuple[str, int]) -> bool:
    is_same_kind = reader.share_group == (group.name if group.is_share_group else None)
    return is_same_kind and reader.client_id == member.client_id and where in reader.offsets
