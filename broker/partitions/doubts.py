"""Marks the transactions that are open where a partition may lack records. ``transactions/overdue`` ends them."""

import logging
from collections.abc import Iterable, Sequence

from walrusmq.runtime.text.plurals import first_few
from walrusmq.segments.segment import IN_DOUBT_EPOCH, OpenTransaction

logger = logging.getLogger("walrusmq.transactions")

MAX_LOGGED = 10


def put_in_doubt(transactions: Iterable[OpenTransaction]) -> list[OpenTransaction]:
    """See `OpenTransaction.is_in_doubt`."""
    return [transaction._replace(epoch=IN_DOUBT_EPOCH) for transaction in transactions]


def report_doubts(partition: str, transactions: Sequence[OpenTransaction]) -> None:
    """Name those that are in doubt, once the metadata has them."""
    doubted = [each for each in transactions if each.is_in_doubt]
    names = [f"producer {each.producer_id} from offset {each.first_offset}" for each in doubted]
    if names:
        logger.error(
            "%s may have lost the outcome of transactions. Unless their coordinator has a commit for them, they are "
            "aborted there, and read_committed consumers don't get their records: %s",
            partition,
            first_few(names, MAX_LOGGED),
        )
