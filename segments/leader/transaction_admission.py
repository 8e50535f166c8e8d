"""Decides whether a transactional batch or a marker may be appended. It has no I/O.

A transaction opens in a partition only with a *ticket*: its coordinator's promise that it will send a marker. A
*marker* is the control batch that commits or aborts a transaction. The coordinator numbers each producer's
transactions, and tickets and markers carry that number. So a batch can't be appended after its transaction's marker,
and a late marker can't end the next transaction.
"""

from typing import NamedTuple

from walrusmq.protocol.errors import InvalidProducerEpoch, InvalidTxnState
from walrusmq.protocol.records.markers import NO_NUMBER, Marker, is_later
from walrusmq.segments.log.producers import Producers

TICKET_MS = 30_000
"""How long a ticket is valid. A partition remembers a marker for twice as long, which leaves room for clock skew."""


class Ticket(NamedTuple):
    """The coordinator's confirmation that it has durably added a partition to a transaction."""

    producer_id: int
    epoch: int
    number: int
    expires_ms: int


class Origin(NamedTuple):
    """The transaction details of the request that a batch came in. Non-transactional requests have no origin."""

    transactional_id: str
    adds_partition: bool
    """KIP-890: the coordinator adds the partition to the transaction. Otherwise the producer must have done that."""
    ticket: Ticket | None = None


MARKER = Origin("", adds_partition=False)
"""The origin of a marker, compared by identity. Only nodes write markers, so the checks for clients don't apply."""
PLACER = Origin("", adds_partition=False)
"""The origin of a batch whose sender has the right to place it, and to write to a mirror. Compared by identity."""


class NeedsTicket(InvalidTxnState):
    """The batch would open a transaction in this partition, and has no valid ticket. Nothing was written."""


class FencedTransaction(InvalidProducerEpoch):
    """The batch would open a transaction, but its producer has another epoch by now. Nothing was written."""


def check_ticket(producers: Producers, producer_id: int, epoch: int, ticket: Ticket | None, now_ms: int) -> None:
    """Check that a batch may open a transaction. Raises FencedTransaction, NeedsTicket."""
    if epoch < (current := producers.epoch_of(producer_id)):
        raise FencedTransaction(f"producer {producer_id} sent epoch {epoch}, its epoch here is {current}")
    if (
        ticket is None
        or (ticket.producer_id, ticket.epoch) != (producer_id, epoch)
        or now_ms >= ticket.expires_ms
        or not _is_new(producers, producer_id, epoch, ticket.number)
    ):
        raise NeedsTicket(f"producer {producer_id} has no open transaction with this partition")


def is_late(producers: Producers, marker: Marker) -> bool:
    """Whether the marker's transaction has already ended here."""
    return not _is_new(producers, marker.producer_id, marker.epoch, marker.number)


def _is_new(producers: Producers, producer_id: int, epoch: int, number: int) -> bool:
    """Whether this transaction is later than the last one that the producer has ended here.

    Epochs are compared first, because a coordinator that was restored from a backup repeats numbers.
    """
    current = producers.epoch_of(producer_id)
    if epoch != current:
        return epoch > current
    return number != NO_NUMBER and is_later(number, producers.closed_number(producer_id))
