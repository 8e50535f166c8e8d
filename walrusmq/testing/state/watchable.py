"""What the checks for lost records need of a broker or cluster. `LocalControls` provides and documents it."""

from abc import abstractmethod
from contextlib import AbstractContextManager

from walrusmq.broker.groups.share.share_state import ShareState
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.testing.at_least_once.offset_lookups import Lookup
from walrusmq.testing.faults import injection
from walrusmq.testing.state.contents import Contents


class Watchable(Contents):
    """A broker or a cluster in this process."""

    @abstractmethod
    def expire_locks(self, group: str, record: Record | None = ...) -> int: ...

    @abstractmethod
    def time_out_transaction(self, transactional_id: str) -> None: ...

    @abstractmethod
    def _empty_group(self, group: str) -> None: ...

    @abstractmethod
    def _end_waiting_fetches(self) -> None: ...

    @abstractmethod
    def _offset_lookups(self) -> set[Lookup]: ...

    @abstractmethod
    def _only_check(self) -> AbstractContextManager[None]: ...

    @abstractmethod
    def _share_states(self, group: str) -> dict[TopicPartition, ShareState]: ...

    @abstractmethod
    def _watching(self, watcher: injection.Watcher) -> AbstractContextManager[None]: ...
