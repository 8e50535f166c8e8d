"""Finds out whether a group reads, by watching the fetches that the nodes get.

A Fetch request names no group. So it is matched with a member by its client id and its partitions.
"""

import time
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.connection import Connection
from walrusmq.client.records import Record
from walrusmq.runtime.timing import clocks
from walrusmq.testing.faults.aims import api_name, fetch_offsets, partitions_of
from walrusmq.testing.faults.injection import Handler
from walrusmq.testing.polling import Polling
from walrusmq.testing.results import Group, Member
from walrusmq.testing.state.contents import no_group

if TYPE_CHECKING:
    from walrusmq.testing.state.watchable import Watchable

__tracebackhide__ = True

SHARED_CLIENT_ID_S = 3.0
"""Members of other groups may have the same client id and partition. A fetch could then be theirs, so the wait lasts
until they all fetch. After this long, it assumes that the missing ones are the others, which may be dead.
"""
MAX_READERS = 1000
"""The limit on remembered connections. The one that has been silent longest is forgotten first."""
CREATE_FIRST = "If the service runs, create its topics before it starts: clients may take minutes to notice a new topic"
IF_ASSIGNED = "Test such a service with assert_survives_crashes"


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
        match api_name(request):
            case "Fetch":
                self._remember(context, fetch_offsets(request, context), share_group=None)
            case "ShareFetch":
                offsets = dict.fromkeys(partitions_of(request, context), 0)
                self._remember(context, offsets, share_group=request.group_id)
        return serve(request, context)

    def _remember(self, context: Context, offsets: Mapping[Any, int], *, share_group: str | None) -> None:
        connection = context.connection
        self._readers.pop(connection, None)  # so that it moves to the end
        self._readers[connection] = Reader(
            client_id=context.client_id or "",
            software=connection.software,
            share_group=share_group,
            offsets=offsets,
            at_s=clocks.steady_s(),
        )

        for oldest in list(self._readers)[:-MAX_READERS]:
            self._readers.pop(oldest, None)

    def wait(self, timeout_s: float, is_cancelled: Callable[[], bool] = bool) -> Group:
        """Return the group once it fetches all its partitions. Raises AssertionError."""
        polling = Polling(timeout_s)
        members = None
        since_s = 0.0

        while True:
            with polling.looking():
                groups = self._controls.groups
            group = groups.get(self._name)
            if group is None or group.state != "Stable" or not any(member.partitions for member in group.members):
                members = None
                why = self._why_unassigned(groups)
            else:
                if group.members != members:  # an earlier fetch may be that of a partition's former owner
                    members = group.members
                    since_s = clocks.steady_s()
                    self._controls._end_waiting_fetches()  # live consumers then show themselves at once

                why = next(self._unread(group, groups, since_s), "")
                if not why:
                    return group

            if is_cancelled() or polling.is_over:
                summary = self._controls.summary()
                raise AssertionError(f"the group {self._name!r} isn't reading after {timeout_s:g} s: {why}; {summary}")
            time.sleep(polling.pause_s)

    def of(self, group: Group) -> dict[Connection, Reader]:
        """The connections that have fetched for this group, including closed ones."""
        return {
            connection: reader
            for connection, reader in self._readers.copy().items()
            if any(
                _fetches(reader, group, member, partition)
                for member in group.members
                for partition in member.partitions
            )
        }

    def has_fetched(self, group: Group, record: Record) -> bool:
        """Whether a consumer of the group has gone on to the offsets after this record."""
        return any(reader.offsets.get(record[:2], 0) > record.offset for reader in self.of(group).values())

    def _why_unassigned(self, groups: Mapping[str, Group]) -> str:
        group = groups.get(self._name)
        if group is None:
            if topics := self._topics_read_without_group(groups):
                return f"{no_group(self._name, groups)}. A consumer reads {min(topics)!r} with assign(). {IF_ASSIGNED}"
            return f"{no_group(self._name, groups)}. {CREATE_FIRST}"

        if not group.members:
            return f"it has no members. Its service is dead, or uses assign() in place of subscribe(). {IF_ASSIGNED}"
        if group.state == "Stable":
            return f"it has no partitions. {CREATE_FIRST}"
        return f"it is {group.state}"

    def _topics_read_without_group(self, groups: Mapping[str, Group]) -> set[str]:
        fetched = {topic for reader in self._readers.copy().values() for topic, _ in reader.offsets}
        subscribed = {topic for group in groups.values() if group.members for topic in group.topics}
        return fetched - subscribed

    def _unread(self, group: Group, groups: Mapping[str, Group], since_s: float) -> Iterator[str]:
        """Describe each partition that its member hasn't fetched since then."""
        readers = [reader for reader in self._readers.copy().values() if reader.at_s >= since_s]
        has_waited = clocks.steady_s() > since_s + SHARED_CLIENT_ID_S

        # The members whose fetches can't be told from this group's. A ShareFetch names its group.
        if group.is_share_group:
            candidates = list(group.members)
        else:
            candidates = [member for other in groups.values() if not other.is_share_group for member in other.members]

        for member in group.members:
            with_same_id = [other for other in candidates if other.client_id == member.client_id]
            for partition in member.partitions:
                needed = 1 if has_waited else sum(partition in other.partitions for other in with_same_id)
                fetching = sum(_fetches(reader, group, member, partition) for reader in readers)
                has_begun = not group.is_share_group or partition in group.offsets
                if not has_begun or fetching < needed:
                    yield f"its member {member.client_id!r} doesn't fetch {partition}, so it is dead, busy or paused"


def _fetches(reader: Reader, group: Group, member: Member, partition: tuple[str, int]) -> bool:
    is_same_kind = reader.share_group == (group.name if group.is_share_group else None)
    return is_same_kind and reader.client_id == member.client_id and partition in reader.offsets
