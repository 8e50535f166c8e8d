"""What the checks for lost records need of a broker or cluster. `LocalControls` provides and documents it."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from contextlib import AbstractContextManager
from typing import Any, Protocol, TypeVar

from walrusmq.broker.groups.share.share_state import ShareState
from walrusmq.client.consumer.isolation import IsolationLevel
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.testing.at_least_once.offset_lookups import Lookup
from walrusmq.testing.faults import injection
from walrusmq.testing.results import Group
from walrusmq.testing.state.contents import Span

T = TypeVar("T")


class Watchable(Protocol):
    """A broker or a cluster in this process."""

    @property
    def groups(self) -> dict[str, Group]: ...

    def summary(self) -> str: ...

    def records(self, topic: str, *, isolation_level: IsolationLevel = ...) -> list[Record]: ...

    def create_topic(
        self, name: str, *, partitions: int | None = ..., replication_factor: int | None = ..., **configs: object
    ) -> None: ...

    def expire_locks(self, group: str, record: Record | None = ...) -> int: ...

    def time_out_transaction(self, transactional_id: str) -> None: ...

    def _empty_group(self, group: str) -> None: ...

    def _end_waiting_fetches(self) -> None: ...

    def _offset_lookups(self) -> set[Lookup]: ...

    def _only_check(self) -> AbstractContextManager[None]: ...

    def _run(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T: ...

    def _servers_for(self, topic: str) -> str: ...

    def _share_states(self, group: str) -> dict[TopicPartition, ShareState]: ...

    def _spans(self) -> dict[TopicPartition, Span]: ...

    def _watching(self, watcher: injection.Watcher) -> AbstractContextManager[None]: ...

    def _why_behind(self, group: str | None) -> str: ...
