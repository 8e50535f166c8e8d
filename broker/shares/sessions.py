"""Share sessions: which partitions each member fetches, and the epoch of its next request. No I/O."""

from collections.abc import Callable, Hashable, Iterable

from walrusmq.broker.metadata.config_changes import MAX_GROUP_ID_LENGTH
from walrusmq.protocol.errors import (
    InvalidRequest,
    InvalidShareSessionEpoch,
    ShareSessionLimitReached,
    ShareSessionNotFound,
)

OPENING_EPOCH = 0
CLOSING_EPOCH = -1
MAX_EPOCH = 2**31 - 1
#: Kafka's limit. Its clients use a UUID.
MAX_MEMBER_ID_LENGTH = 36
#: The limits on the partitions of one session, and of all sessions together. Partitions that don't exist count too.
MAX_PARTITIONS_PER_SESSION = 10_000
MAX_PARTITIONS = 500_000

type PartitionKey = tuple[bytes, int]
"""Topic id and partition."""


def next_epoch(epoch: int) -> int:
    """The epoch of the request after this one."""
    return 1 if epoch == MAX_EPOCH else epoch + 1


class MemberSession[T]:
    """One member's session."""

    __slots__ = ("connection", "epoch", "group_id", "had_errors", "is_closed", "member_id", "own", "partitions")

    def __init__(self, group_id: str, member_id: str, connection: Hashable, own: T) -> None:
        self.group_id = group_id
        self.member_id = member_id
        self.connection = connection
        """The session ends with the connection that opened it."""
        self.own = own
        """Extra state for this session.

        A node keeps the session's queues here, and a gateway keeps its sessions with nodes here.
        """
        self.epoch = 1
        self.partitions: dict[PartitionKey, None] = {}
        self.had_errors = False
        """Whether the last fetch had errors."""
        self.is_closed = False

    def in_turn(self) -> list[PartitionKey]:
        """Return the partitions, rotated by one with each call, so that a busy partition can't starve the others."""
        keys = list(self.partitions)
        if len(keys) > 1:
            self.partitions[keys[0]] = self.partitions.pop(keys[0])
        return keys


class Sessions[T]:
    """The share sessions of a node, or of its gateway. A member has at most one, which belongs to one connection."""

    def __init__(self, max_sessions: Callable[[], int], new_own: Callable[[], T]) -> None:
        self._max_sessions = max_sessions
        self._new_own = new_own
        self._sessions: dict[tuple[str, str], MemberSession[T]] = {}
        self._by_connection: dict[Hashable, dict[MemberSession[T], None]] = {}
        self._partition_count = 0

    def __len__(self) -> int:
        return len(self._sessions)

    def find(self, group_id: str, member_id: str) -> MemberSession[T] | None:
        """A member's session, if it has one."""
        return self._sessions.get((group_id, member_id))

    def open(self, group_id: str | None, member_id: str | None, connection: Hashable) -> MemberSession[T]:
        """Begin a session. If the member already has one, that is reset and keeps its acquired records.

        Raises InvalidRequest or ShareSessionLimitReached.
        """
        key = _key(group_id, member_id)
        session = self._sessions.get(key)
        if session is None:
            if len(self._sessions) >= self._max_sessions():
                raise ShareSessionLimitReached(f"group.share.max.share.sessions is {self._max_sessions()}")
            session = self._sessions[key] = MemberSession(*key, connection, self._new_own())
        else:
            self._detach(session)
            session.connection = connection
            session.epoch = 1
        self._by_connection.setdefault(connection, {})[session] = None
        return session

    def advance(self, group_id: str | None, member_id: str | None, epoch: int) -> MemberSession[T]:
        """Find the session of a request after the first, and check and advance its epoch. Raises a KafkaError."""
        key = _key(group_id, member_id)
        if epoch == OPENING_EPOCH:
            raise InvalidShareSessionEpoch("only ShareFetch opens a session")
        session = self._sessions.get(key)
        if session is None:
            raise ShareSessionNotFound("the member has no share session here")
        if epoch != CLOSING_EPOCH:
            if epoch != session.epoch:
                raise InvalidShareSessionEpoch(f"the session's next epoch is {session.epoch}, not {epoch}")
            session.epoch = next_epoch(epoch)
        return session

    def add(self, session: MemberSession[T], key: PartitionKey) -> None:
        """Add a partition. Raises ShareSessionLimitReached."""
        if key in session.partitions or session.is_closed:
            return
        if len(session.partitions) >= MAX_PARTITIONS_PER_SESSION or self._partition_count >= MAX_PARTITIONS:
            raise ShareSessionLimitReached(
                f"a share session has at most {MAX_PARTITIONS_PER_SESSION} partitions, and all have {MAX_PARTITIONS}"
            )
        session.partitions[key] = None
        self._partition_count += 1

    def forget(self, session: MemberSession[T], key: PartitionKey) -> None:
        """Remove a partition."""
        if key in session.partitions:
            del session.partitions[key]
            self._partition_count -= 1

    def close(self, session: MemberSession[T]) -> None:
        """End a session, unless it has ended."""
        if not session.is_closed:
            session.is_closed = True
            del self._sessions[session.group_id, session.member_id]
            self._detach(session)

    def of_connection(self, connection: Hashable) -> Iterable[MemberSession[T]]:
        """The sessions that end with a connection."""
        return list(self._by_connection.get(connection, ()))

    def _detach(self, session: MemberSession[T]) -> None:
        self._partition_count -= len(session.partitions)
        session.partitions = {}
        others = self._by_connection[session.connection]
        del others[session]
        if not others:
            del self._by_connection[session.connection]


def _key(group_id: str | None, member_id: str | None) -> tuple[str, str]:
    if not group_id or len(group_id) > MAX_GROUP_ID_LENGTH:
        raise InvalidRequest(f"a group id has 1 to {MAX_GROUP_ID_LENGTH} characters")
    if not member_id or len(member_id) > MAX_MEMBER_ID_LENGTH:
        raise InvalidRequest(f"a member id has 1 to {MAX_MEMBER_ID_LENGTH} characters")
    return group_id, member_id
