"""The state of a producer's transactions, of which one is open at a time. ``transaction_requests`` does the I/O.

The caller decides whether to commit or abort, and a background task sends the requests. So cancelling the caller never
leaves a transaction half ended. If an abort times out, the next transaction finishes that abort first.

If a commit times out, the transaction is *in doubt*, and the caller must commit again or abort. The commit is retried
automatically only if the transaction has consumers, which learn the outcome from their committed offsets.
"""

import asyncio
import logging
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Protocol

from walrusmq.client.consumer.transactional_offsets import Consumed, GroupOffsets, Outcome, send_back
from walrusmq.client.errors import (
    BrokerError,
    ClientError,
    Closed,
    Fenced,
    OutcomeUnknown,
    Timeout,
    TransactionAborted,
    TransactionTimedOut,
)
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.cluster import GRACE_S, Cluster
from walrusmq.client.producer.accumulator import Accumulator
from walrusmq.client.producer.transaction_requests import ENDED, NOT_OPEN, OLD_EPOCH, TransactionRequests
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.tasks import start_task

MAX_ID_BYTES = 2**15 - 1
MAX_TIMEOUT_MS = 2**31 - 1
"""The largest values that fit the protocol's fields."""
CLOSE_TIMEOUT_S = 5.0
"""How long closing waits for a transaction's end. After that, the broker aborts it when it times out."""
OUTRUN = frozenset({ErrorCode.ILLEGAL_GENERATION, ErrorCode.STALE_MEMBER_EPOCH})
NO_MEMBER = OUTRUN | {
    ErrorCode.UNKNOWN_MEMBER_ID,
    ErrorCode.FENCED_MEMBER_EPOCH,
    ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.GROUP_ID_NOT_FOUND,
}
MAY_PASS = NOT_OPEN | NO_MEMBER | {ErrorCode.UNKNOWN_PRODUCER_ID, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER}
"""These errors end a transaction, but the next one may succeed."""
NOT_COMMITTED = frozenset({ErrorCode.INVALID_TXN_STATE, ErrorCode.TRANSACTION_ABORTABLE})
"""A repeated commit never gets these errors if an earlier one has taken effect."""

log = logging.getLogger("walrusmq.client")


@dataclass(slots=True, eq=False)
class Transaction:
    """One transaction, from its beginning until the broker has ended it."""

    consumed: Sequence[Consumed]
    is_accepting: bool = False
    is_known: bool = False
    """Whether the broker may know of it. An empty transaction needs no request."""
    partitions: set[TopicPartition] = field(default_factory=set)
    """The partitions that were added with AddPartitionsToTxn. The protocol of KIP-890 doesn't need that request."""
    cause: BaseException | None = None
    """The first failure. After it, the transaction can only abort."""
    refusal: TransactionAborted | None = None
    """The error for all records after that failure."""
    is_committing: bool = False
    outcome: Outcome | None = None
    is_in_doubt: bool = False
    """Whether the caller has asked for a commit, and hasn't learned the outcome."""
    is_withdrawn: bool = False
    """Whether to try aborting although a commit was sent. The abort fails if that commit has taken effect."""
    error: BaseException | None = None
    """The error that told the caller of the abort. Each repeated commit raises it again."""
    began_at: float = field(default_factory=lambda: clocks.steady_s())


class BatchSender(Protocol):
    """The methods of the producer's `Sender` that transactions call."""

    async def drain(self) -> None: ...

    def forget_idle_topics(self) -> None: ...

    def transaction_changed(self) -> None: ...


class Transactions:
    """Tracks the user's transaction (`in_use`) and the broker's (`current`).

    The broker may still be ending a transaction that the user has left. `begin` waits for that.
    """

    def __init__(
        self,
        cluster: Cluster,
        accumulator: Accumulator,
        transactional_id: str,
        timeout_ms: int,
    ) -> None:
        if not isinstance(transactional_id, str) or not 0 < len(transactional_id.encode()) <= MAX_ID_BYTES:
            raise ValueError(f"transactional_id must be a string of 1 to {MAX_ID_BYTES} bytes")
        if not isinstance(timeout_ms, int) or not 0 < timeout_ms <= MAX_TIMEOUT_MS:
            raise ValueError(f"transaction_timeout_ms must be from 1 to {MAX_TIMEOUT_MS}, not {timeout_ms!r}")

        self.requests = TransactionRequests(cluster, transactional_id, timeout_ms)
        self.current: Transaction | None = None
        """The transaction that the broker hasn't ended yet."""
        self.in_use: Transaction | None = None
        """The transaction that the user has begun, and hasn't committed or aborted yet."""
        self._last: Transaction | None = None
        """The latest transaction. Its commit can be repeated until the next transaction begins."""

        self._sender: BatchSender
        self._cluster = cluster
        self._accumulator = accumulator
        self._identity = self.requests.identity
        """The producer id and epoch that the accumulator was last given."""

        self._cut_short: Sequence[Consumed] = ()
        self._fenced: Fenced | None = None
        self._starting = asyncio.Lock()
        self._ending: asyncio.Task[BaseException | None] | None = None

    def attach(self, sender: BatchSender) -> None:
        """Connect the sender, before the first transaction. It needs a running event loop, so it is created later."""
        self._sender = sender

    async def start(self) -> None:
        """Take over the transactional id. The broker ends the open transaction of its last producer."""
        try:
            async with self._starting:  # a second attempt would fence the first
                if self._accumulator.identity is None:
                    await self.requests.start()
                    self._accumulator.identity = self._identity = self.requests.identity
        except BaseException:
            await self._cluster.close()
            raise

    def open(self) -> Transaction:
        """The transaction that accepts records. Raises if there is none, or if it has failed."""
        transaction = self._require_open()
        if transaction.cause is not None and transaction.refusal is not None:
            error = transaction.refusal if _is_retriable(transaction.cause) else transaction.cause
            raise error.with_traceback(None)
        return transaction

    def _require_open(self) -> Transaction:
        if self._fenced is not None:
            raise self._fenced.with_traceback(None)
        if self.in_use is None or not self.in_use.is_accepting:
            raise ClientError("no transaction is open: with a transactional_id, send inside producer.transaction()")
        return self.in_use

    async def begin(self, consumed: Sequence[Consumed]) -> Transaction:
        """Begin a transaction. If that fails, its consumers are rewound, as after an abort."""
        if self.in_use is not None:
            raise ClientError("a producer has one transaction at a time: use a lock, or a producer for each task")

        transaction = self.in_use = Transaction(consumed)
        try:
            for consumer in consumed:
                await consumer.enter()
            await self._finish_previous()

            self._sender.forget_idle_topics()
            if self._accumulator.identity is None:  # sequence numbers can only start again in a new epoch
                self.current = Transaction((), is_known=True, outcome=Outcome.ABORTED)
                await self._finish_previous()
            if self.in_use is not transaction:
                raise Closed("the producer is closed")
        except BaseException:
            self.leave(transaction)
            if self._last is not None and not self._last.is_in_doubt:
                self._last = None
            raise

        self.current = self._last = transaction
        transaction.is_accepting = True
        self.requests.unanswered_commits = 0
        self.requests.is_commit_late = False
        return transaction

    async def _finish_previous(self) -> None:
        """Wait until the broker has ended the previous transaction.

        Raises if that fails, or if it is still in doubt.
        """
        last = self._last
        problem = None
        if self._fenced is None and last is not None and last.is_in_doubt and not last.consumed:
            # The task that called commit was cancelled, but the commit may still be under way.
            if self._ending is not None and not self.requests.is_commit_late:
                await asyncio.wait([self._ending])
            is_prompt = last.outcome is Outcome.COMMITTED and not self.requests.is_commit_late
            if not is_prompt and last.outcome is not Outcome.ABORTED:
                raise OutcomeUnknown(
                    "no transaction can begin, since the last one may or may not have committed: "
                    "call commit_transaction() again to find out, or abort_transaction()"
                )

        if self._fenced is None:
            problem = await self._finish()
        if self._fenced is not None:
            raise self._fenced.with_traceback(None)

        if problem is None:
            self._last = None
        elif self.current is not None and self.current.outcome is None:
            raise self._explain_unknown_outcome(problem) from problem
        elif _is_retriable(problem):
            raise _wrap_as_abort(problem) from problem
        else:
            raise problem

    def fail(self, cause: BaseException) -> None:
        """Mark the current transaction as failed, so that it accepts no more records and can only abort."""
        transaction = self.current
        if transaction is not None and transaction.cause is None:
            transaction.cause = cause
            transaction.refusal = cause if isinstance(cause, TransactionAborted) else _wrap_as_abort(cause)
            self._accumulator.allow(0)
            self._sender.transaction_changed()

    async def send_offsets(self, offsets: GroupOffsets) -> None:
        """Add a group's offsets. Unless that is known to have succeeded, the transaction can't commit."""
        transaction = self.open()
        transaction.is_known = True
        try:
            await self.requests.commit_offsets(offsets)
        except BaseException as error:
            if self.current is transaction:
                self.fail(error if isinstance(error, Exception) else ClientError("sending its offsets was cancelled"))
            raise

    async def commit(self) -> None:
        """Commit the transaction that is in use, or the last one again. Any error but OutcomeUnknown means an abort."""
        if self.in_use is None and self._last is not None:
            return await self._learn_outcome(self._last)

        transaction = self._require_open()
        try:
            self._stop_accepting(transaction)
            try:
                await self._prepare(transaction)
            except Exception as error:
                if self.current is transaction:
                    self.fail(error)

            if transaction.cause is None and self.in_use is transaction:
                transaction.is_committing = True
                return await self._learn_outcome(transaction)

            await self._abort(transaction)
            raise self._explain_abort(transaction)
        finally:
            self.leave(transaction)

    async def _learn_outcome(self, transaction: Transaction) -> None:
        """Finish the commit if it is still pending. Returns if the transaction has committed, and raises otherwise."""
        problem = None
        if transaction.outcome is not Outcome.ABORTED and self.current is transaction:
            transaction.is_in_doubt = True
            problem = await self._finish()
        if transaction.outcome not in (Outcome.COMMITTED, Outcome.ABORTED):
            self.requests.is_commit_late = True
            raise self._explain_unknown_outcome(transaction.cause or problem) from transaction.cause or problem
        transaction.is_in_doubt = False
        if transaction.outcome is Outcome.ABORTED:
            raise self._explain_abort(transaction).with_traceback(None)

    async def _prepare(self, transaction: Transaction) -> None:
        for consumer in transaction.consumed:
            await consumer.capture_offsets()
        await self._sender.drain()
        for consumer in transaction.consumed:
            await self._send_consumed(transaction, consumer)

    async def _send_consumed(self, transaction: Transaction, consumed: Consumed) -> None:
        """Add a consumer's offsets to the transaction, and retry while its group rebalances."""
        backoff = RequestBackoff(self._cluster.request_timeout_s)
        while (sent := await consumed.offsets()).offsets and transaction.cause is None:
            transaction.is_known = True
            try:
                await self.requests.commit_offsets(sent)
                return
            except BrokerError as error:
                is_outrun = error.code in OUTRUN and consumed.has_superseded(sent)
                if not (is_outrun or error.code == ErrorCode.REBALANCE_IN_PROGRESS):
                    raise
                await backoff.wait("committing", error)

    async def abort(self, because: BaseException | None = None) -> None:
        """Abort the transaction that is in use, if there is one.

        ``because`` is the exception that ended the user's block. If it came from the transaction itself, a clearer
        error is raised in its place. Without ``because``, Fenced is raised if the producer is fenced.
        """
        transaction = self.in_use
        last = self._last
        if transaction is None and because is None and last is not None and last.is_in_doubt and not last.consumed:
            await self._withdraw(last)
        if transaction is None or not transaction.is_accepting:
            return

        try:
            if because is None or isinstance(because, Exception):  # Ctrl-C and cancellation don't wait for the broker
                await self._abort(transaction)
        finally:
            self.leave(transaction)

        if because is None and self._fenced is not None:
            raise self._fenced.with_traceback(None)
        if _is_among(because, transaction) and (explained := self._explain_abort(transaction)) is not because:
            raise explained

    async def _withdraw(self, transaction: Transaction) -> None:
        """Abort a transaction that is in doubt. Raises if the transaction has committed, or may have."""
        transaction.is_withdrawn = True
        try:
            await self._learn_outcome(transaction)
        except OutcomeUnknown:
            # Once the broker has ended the transaction, its outcome can't be learned, so don't block the next one.
            transaction.is_in_doubt = self.current is transaction
            raise
        except ClientError:
            if self._fenced is not None:
                raise
        else:
            raise ClientError("the transaction can't be aborted, since it has committed: don't send its records again")

    async def _abort(self, transaction: Transaction) -> None:
        """Abort, and wait a while for the broker. A timeout isn't an error, since the transaction can never commit."""
        self._give_up(transaction)
        if self.current is transaction:
            await self._finish(self._cluster.request_timeout_s)

    def _give_up(self, transaction: Transaction) -> None:
        if self.current is transaction and not transaction.is_committing and transaction.outcome is None:
            self._stop_accepting(transaction)
            self.fail(TransactionAborted("the transaction was aborted before this record was stored"))
            transaction.outcome = Outcome.ABORTED
            self._start_ending(transaction)

    def _stop_accepting(self, transaction: Transaction) -> None:
        transaction.is_accepting = False
        self._accumulator.allow(0)
        self._sender.transaction_changed()

    def leave(self, transaction: Transaction) -> None:
        """End the user's part in a transaction. Unless its commit is under way, it is aborted in the background."""
        if self.in_use is transaction:
            self.in_use = None
            self._give_up(transaction)
            unsettled = Outcome.UNKNOWN if transaction.is_committing else Outcome.ABORTED
            for consumer in transaction.consumed:
                consumer.leave(transaction.outcome or unsettled)

    def send_back(self) -> None:
        """Rewind the consumers of a transaction that `close` has aborted.

        They were rewound then, but the user may have read more records before learning of the abort.
        """
        consumed = self._cut_short
        self._cut_short = ()
        send_back(consumed)

    async def close(self) -> None:
        """Abort an open transaction, and wait a while for the broker to end the last one."""
        if (transaction := self.in_use) is not None and not transaction.is_committing:
            log.warning("the producer is closed in the middle of a transaction, which is aborted")
            self.fail(Closed("the producer is closed"))
            self.leave(transaction)
            self._cut_short = transaction.consumed

        if (doubtful := self.current) is not None and doubtful.outcome is None:
            # Prefer an abort: the user may have found the records uncommitted, and will then send them again.
            doubtful.is_withdrawn = True

        try:
            problem = await self._finish(min(CLOSE_TIMEOUT_S, self._cluster.request_timeout_s))
            if problem is not None and self._fenced is None:
                log.warning("a transaction may stay open, and hold readers back, until it times out: %s", problem)
        finally:
            self.current = None
            if self._ending is not None:
                self._ending.cancel()

    async def _finish(self, timeout_s: float | None = None) -> BaseException | None:
        """Wait until the broker has ended the current transaction. Returns the error that prevented this, or None."""
        if self.current is None:
            return None
        ending = self._start_ending(self.current)
        with suppress(TimeoutError):
            async with asyncio.timeout(None) if timeout_s is None else client_clock().timeout(timeout_s):
                await asyncio.wait([ending])
        if not ending.done():
            return self._too_late()
        return Closed("the producer is closed, or its tasks were cancelled") if ending.cancelled() else ending.result()

    def _start_ending(self, transaction: Transaction) -> asyncio.Task[BaseException | None]:
        if self._ending is None or self._ending.done():
            self._ending = start_task(self._end(transaction))
        return self._ending

    async def _end(self, transaction: Transaction) -> BaseException | None:
        timeout_s = self._accumulator.timeout_s
        try:
            async with client_clock().timeout(timeout_s + GRACE_S):
                if transaction.outcome is None and transaction.is_withdrawn and await self.requests.end(timeout_s):
                    self.fail(TransactionAborted("the transaction was aborted before its commit took effect"))
                    transaction.outcome = Outcome.ABORTED
                if transaction.outcome is None:
                    await self._commit(transaction, timeout_s)

                if transaction.outcome is not Outcome.COMMITTED:
                    await self._sender.drain()  # an older broker would store a late batch after the marker
                    if transaction.is_known:
                        await self.requests.abort(timeout_s)
                    # The producer isn't fenced, so its epoch was outdated by the broker's abort after a timeout.
                    if _code_of(transaction.cause) in OLD_EPOCH:
                        transaction.outcome = Outcome.ABORTED
        except Fenced as error:
            self._fenced = error
            self.current = None
            return error
        except Exception as error:
            is_our_timeout = isinstance(error, TimeoutError) and not isinstance(error, ClientError)
            problem = self._too_late() if is_our_timeout else error
            if transaction.outcome is None and not self.requests.unanswered_commits:
                self.fail(problem)
                transaction.outcome = Outcome.ABORTED
            return problem
        finally:
            self._accumulator.pop_unreported()  # the transaction has reported these failures

        if self.requests.identity is not self._identity:
            self._accumulator.identity = self._identity = self.requests.identity
        self.current = None
        return None

    async def _commit(self, transaction: Transaction, timeout_s: float) -> None:
        """Send the commit, and set the outcome. Raises if the outcome is still open, so that a retry may settle it."""
        try:
            if transaction.is_known:
                await self.requests.commit(timeout_s)
            transaction.outcome = Outcome.COMMITTED
        except BrokerError as error:
            if error.is_retriable or (self.requests.unanswered_commits and error.code not in NOT_OPEN):
                raise
            self.fail(error)
            # A repeated commit succeeds if the first one did, unless the epoch has changed in between.
            is_certain = not self.requests.unanswered_commits or error.code in NOT_COMMITTED
            transaction.outcome = Outcome.ABORTED if is_certain else Outcome.UNKNOWN

    def _too_late(self) -> Timeout:
        return Timeout(f"the coordinator of transactional id {self.requests.transactional_id} didn't answer in time")

    def _explain_unknown_outcome(self, problem: BaseException | None) -> OutcomeUnknown:
        return OutcomeUnknown(
            f"the transaction may or may not have committed ({self._fenced or problem}). "
            "All of its records and offsets have the same fate, so don't just send them again: "
            "call commit_transaction() again to find out"
        )

    def _explain_abort(self, transaction: Transaction) -> BaseException:
        """Why a transaction was aborted. TransactionAborted means that the next one may succeed."""
        if transaction.error is None:
            cause = transaction.cause or Closed("the producer is closed")
            transaction.error = self._error_for(cause, transaction)
            if transaction.error is not cause:
                transaction.error.__cause__ = cause
        return transaction.error

    def _error_for(self, cause: BaseException, transaction: Transaction) -> BaseException:
        if self._fenced is not None:
            return Fenced(*self._fenced.args)
        if _code_of(cause) in ENDED and self.current is not transaction:
            return _explain_timeout(clocks.steady_s() - transaction.began_at, self.requests.timeout_ms / 1000)
        return _wrap_as_abort(cause) if _is_retriable(cause) and not isinstance(cause, TransactionAborted) else cause


def _code_of(error: BaseException | None) -> ErrorCode | None:
    return error.code if isinstance(error, BrokerError) else None


def _is_retriable(cause: BaseException) -> bool:
    return _code_of(cause) in MAY_PASS or (isinstance(cause, ClientError) and cause.is_retriable)


def _explain_timeout(age_s: float, timeout_s: float) -> TransactionTimedOut:
    if age_s < timeout_s:
        return TransactionTimedOut(
            f"the broker has aborted the transaction before its transaction_timeout_ms of {timeout_s:g} s: "
            "see the broker's log. In a test, reset() and time_out_transaction() do that"
        )
    return TransactionTimedOut(
        f"the broker has aborted the transaction, since it took longer than {timeout_s:g} s: "
        "do less in each, or raise transaction_timeout_ms"
    )


def _wrap_as_abort(cause: BaseException) -> TransactionAborted:
    return TransactionAborted(f"the transaction was aborted: {cause}")


def _is_among(error: BaseException | None, transaction: Transaction) -> bool:
    """Whether an error is one that a transaction's records have failed with."""
    cause = transaction.cause
    # compare codes, because each batch has its own error object
    if isinstance(error, BrokerError) and isinstance(cause, BrokerError):
        return error.code == cause.code
    return error is not None and (error is cause or error is transaction.refusal)
