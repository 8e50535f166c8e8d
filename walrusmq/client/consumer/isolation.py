"""Which batches a consumer skips: transaction markers, and the records of aborted transactions (KIP-98). No I/O."""

from collections.abc import Iterable

from walrusmq.protocol.messages.fetch import AbortedTransaction
from walrusmq.protocol.records.crc import crc32c
from walrusmq.protocol.records.header import parse_header
from walrusmq.protocol.records.legacy import CRC_COVERS_FROM

READ_UNCOMMITTED = 0
READ_COMMITTED = 1
LEVELS = {"read_committed": READ_COMMITTED, "read_uncommitted": READ_UNCOMMITTED}


def isolation_of(name: str) -> int:
    """The number that requests use for an isolation level. Raises ValueError."""
    if not isinstance(name, str) or name not in LEVELS:
        raise ValueError(f'isolation_level must be "read_committed" or "read_uncommitted", not {name!r}')
    return LEVELS[name]


class Aborts:
    """The aborted transactions that one response lists for a partition."""

    def __init__(self, listed: Iterable[AbortedTransaction]) -> None:
        self._ahead = sorted(
            ((transaction.first_offset, transaction.producer_id) for transaction in listed), reverse=True
        )
        self._aborting: set[int] = set()
        """The producers whose aborted transaction has begun, and whose marker is still to come."""

    def hides(self, batch: memoryview) -> bool:
        """Whether a batch is a transaction marker, or was aborted. Call this for the batches in offset order.

        A corrupt batch isn't hidden, since its header may be wrong. Reading it raises the error.
        """
        header = parse_header(batch)
        while self._ahead and self._ahead[-1][0] <= header.last_offset:
            self._aborting.add(self._ahead.pop()[1])
        if header.is_control:
            self._aborting.discard(header.producer_id)
        elif not header.is_transactional or header.producer_id not in self._aborting:
            return False
        return crc32c(batch[CRC_COVERS_FROM:]) == header.crc
