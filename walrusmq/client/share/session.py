"""A share consumer's session with one leader (KIP-932): its locks, its requests, and what the responses mean. No I/O.

A session lives as long as its connection. When that ends, the leader releases the records that the session holds.
"""

import logging
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Set
from operator import attrgetter
from typing import Any

from walrusmq.client.consumer.group.consumer_protocol import Assigned
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.handlers import FIRST_WARNING_S, NEXT_WARNING_S
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.connection import Connection
from walrusmq.client.share.records import AcknowledgeType, AcquisitionLock, Limit
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages import share_acknowledge, share_fetch
from walrusmq.protocol.messages.share_acknowledge import ShareAcknowledgeRequest
from walrusmq.protocol.messages.share_fetch import ShareFetchRequest
from walrusmq.runtime.text.plurals import counted

OPEN = 0
CLOSE = -1
"""The session epochs that open and close a session."""
MAX_EPOCH = 2**31 - 1
RECORD_LIMIT = 1
"""With this mode, a leader locks no more records than were asked for, even in the middle of a batch (KIP-1206)."""
MAX_FETCH_BYTES = 8 << 20
RENEW_AT = 1 / 3
"""The fraction of a lock's duration after which it is renewed. That leaves time for a slow request."""
RETRY_RENEWAL_AT = 1 / 10
EXPIRED = "its lock has expired: renew it, or raise the group's share.record.lock.duration.ms"

_OFFSET = attrgetter("offset")

log = logging.getLogger("walrusmq.client")

type Acknowledgement = tuple[AcquisitionLock, AcknowledgeType]
"""An answer or a renewal on its way to the leader. Each job has one, and a NamedTuple takes ten times as long."""
type Sent = dict[Assigned, list[Acknowledgement]]
"""The acknowledgements of one request."""
type Report = Callable[[list[Acknowledgement], ClientError], None]


class ShareSession:
    """A share session. Only one request may be in flight, because each request carries the next session epoch."""

    def __init__(self, group: str, member_id: str, connection: Connection, report: Report) -> None:
        """``report`` is called with the acknowledgements that have failed."""
        self.connection = connection
        self.epoch = OPEN
        self.lock_s = 0.0
        """How long a lock lasts, as the leader last said."""
        self.locks: dict[tuple[Assigned, int], AcquisitionLock] = {}

        self._group = group
        self.member_id = member_id
        self._report = report

        self._partitions: Set[Assigned] = frozenset()
        """The partitions that the leader remembers."""
        self._queued: dict[AcquisitionLock, None] = {}
        self._suspects: dict[Assigned, deque[list[Acknowledgement]]] = {}
        """Refused acknowledgements, split into halves for a retry. If one lock has expired, the leader refuses all of
        the partition's acknowledgements in that request. Repeated halving isolates the expired lock.
        """

    @property
    def has_unsent(self) -> bool:
        """Whether acknowledgements are waiting for a request."""
        return bool(self._queued or self._suspects)

    def acknowledge(self, lock: AcquisitionLock, ack_type: AcknowledgeType) -> None:
        """Queue an answer or a renewal. An answer replaces a renewal that hasn't been sent."""
        if ack_type is not AcknowledgeType.RENEW:
            lock.ack_type = ack_type
        if lock.lost is not None:
            self._fail([(lock, ack_type)], lock.lost)
        elif ack_type is not AcknowledgeType.RENEW or not lock.is_renewing:
            lock.is_renewing = ack_type is AcknowledgeType.RENEW
            self._queued[lock] = None

    def abandon(self, why: ClientError) -> None:
        """Forget the unanswered records because the consumer is closing. Log those on their last delivery."""
        for lock in [lock for lock in self.locks.values() if lock.ack_type is None]:
            lock.lost = why
            self._forget(lock)
            if lock.is_last:
                self._report_given_up(lock, "the consumer was closed in its last delivery")

    def maintain_locks(self, now: float) -> None:
        """Queue the automatic renewals that are due, and forget the locks that have expired."""
        expired = []
        for lock in self.locks.values():
            if lock.ack_type is not None or lock.is_renewing:
                continue
            if now >= lock.expires_at:
                expired.append(lock)
            elif lock.is_kept and now >= max(lock.locked_at + lock.lock_s * RENEW_AT, lock.next_renewal_at):
                lock.next_renewal_at = now + lock.lock_s * RETRY_RENEWAL_AT
                self.acknowledge(lock, AcknowledgeType.RENEW)

            if lock.warn_at <= now < lock.expires_at:
                lock.warn_at = now + NEXT_WARNING_S
                log.warning("share group %s is still waiting for the handler of %s", self._group, lock)

        self._lose(expired, _lock_expired())

    def end(self, why: ClientError) -> None:
        """Mark all locks as lost and fail the unsent acknowledgements, because the connection has closed."""
        self._lose(list(self.locks.values()), why)
        while self.has_unsent:
            self._pop_unsent()

    def _lose(self, locks: list[AcquisitionLock], why: ClientError) -> None:
        for lock in locks:
            lock.lost = why
            del self.locks[lock.assigned, lock.offset]
            if lock.is_last and lock.ack_type is None:
                self._report_given_up(lock, f"the lock of its last delivery is lost ({why})", is_sure=False)
        if unacknowledged := [lock for lock in locks if lock.ack_type is None]:
            what = f"{counted(len(unacknowledged), 'record')} that had no answer yet, from {unacknowledged[0]}"
            log.warning("the consumer of share group %s no longer holds %s: %s", self._group, what, why)

    def _fail(self, acknowledgements: list[Acknowledgement], why: ClientError) -> None:
        for lock, ack_type in acknowledgements:
            if ack_type is AcknowledgeType.RENEW:
                lock.is_renewing = False
                lock.is_doubtful = True
                lock.is_kept &= why.is_retriable
            else:
                self._forget(lock)
                if ack_type is AcknowledgeType.REJECT or (lock.is_last and ack_type is not AcknowledgeType.GAP):
                    self._report_given_up(lock, f"its last answer wasn't confirmed ({why})", is_sure=False)
        if failed := [each for each in acknowledgements if each[1] is not AcknowledgeType.GAP]:
            self._report(failed, why)

    def _report_given_up(self, lock: AcquisitionLock, why: str, *, is_sure: bool = True) -> None:
        if not lock.is_reported:
            lock.is_reported = True
            is_rejected = lock.ack_type is AcknowledgeType.REJECT
            verb = "has" if is_sure and (is_rejected or lock.limit.is_known) else "may have"
            level = logging.WARNING if is_rejected else logging.ERROR
            what = f"{lock} in delivery {lock.delivery_count}"
            log.log(level, "share group %s %s given up %s: %s", self._group, verb, what, why)

    def _forget(self, lock: AcquisitionLock) -> None:
        if self.locks.get((lock.assigned, lock.offset)) is lock:
            del self.locks[lock.assigned, lock.offset]

    def _pop_unsent(self) -> Sent:
        """The acknowledgements for the next request. Those whose locks are known to be gone fail here."""
        sent: Sent = {assigned: halves.popleft() for assigned, halves in self._suspects.items()}
        searched = set(sent)
        self._suspects = {assigned: halves for assigned, halves in self._suspects.items() if halves}

        queued = self._queued
        self._queued = {lock: None for lock in queued if lock.assigned in searched} if searched else {}
        for lock in sorted(queued, key=_OFFSET):
            if lock.assigned not in searched:
                ack_type = AcknowledgeType.RENEW if lock.ack_type is None else lock.ack_type
                sent.setdefault(lock.assigned, []).append((lock, ack_type))

        lost: dict[ClientError, list[Acknowledgement]] = {}
        for own in sent.values():
            for lock, ack_type in own:
                if lock.lost is not None:
                    lost.setdefault(lock.lost, []).append((lock, ack_type))
            if lost:
                own[:] = [(lock, ack_type) for lock, ack_type in own if lock.lost is None]
        for why, failed in lost.items():
            self._fail(failed, why)

        return {assigned: own for assigned, own in sent.items() if own}

    def fetch_request(self, wanted: Set[Assigned], max_records: int, wait_ms: int) -> tuple[ShareFetchRequest, Sent]:
        """A fetch from exactly these partitions. It carries the acknowledgements, if it can.

        The leader remembers the partitions, so only changes are listed. ``wanted`` must never be changed.
        """
        is_same = wanted is self._partitions
        added = () if is_same else wanted - self._partitions
        removed = () if is_same else self._partitions - wanted
        self._partitions = wanted

        can_carry = not self._suspects and all(
            lock.ack_type is not None and lock.assigned in wanted for lock in self._queued
        )
        sent = self._pop_unsent() if can_carry else {}

        topics = [
            share_fetch.FetchTopic(
                topic_id=topic_id,
                partitions=[
                    share_fetch.FetchPartition(
                        partition_index=number,
                        acknowledgement_batches=_ranges(sent.get((topic_id, number), ())),
                    )
                    for number in numbers
                ],
            )
            for topic_id, numbers in _by_topic({*added, *sent}).items()
        ]

        forgotten = [
            share_fetch.ForgottenTopic(topic_id=topic_id, partitions=numbers)
            for topic_id, numbers in _by_topic(removed).items()
        ]

        request = ShareFetchRequest(
            group_id=self._group,
            member_id=self.member_id,
            share_session_epoch=self.epoch,
            max_wait_ms=wait_ms,
            min_bytes=1,
            max_bytes=MAX_FETCH_BYTES,
            max_records=max_records,
            batch_size=max(max_records, 1),
            share_acquire_mode=RECORD_LIMIT,
            topics=topics,
            include_limit=True,
            forgotten_topics_data=forgotten,
        )
        return request, sent

    def acknowledge_request(self) -> tuple[ShareAcknowledgeRequest, Sent]:
        """A request with the acknowledgements that are next."""
        sent = self._pop_unsent()
        request = self.close_request()
        request.share_session_epoch = self.epoch
        request.is_renew_ack = any(ack_type is AcknowledgeType.RENEW for own in sent.values() for _, ack_type in own)
        for topic_id, numbers in _by_topic(sent).items():
            partitions = [
                share_acknowledge.AcknowledgePartition(
                    partition_index=number, acknowledgement_batches=_ranges(sent[topic_id, number])
                )
                for number in numbers
            ]
            request.topics.append(share_acknowledge.AcknowledgeTopic(topic_id=topic_id, partitions=partitions))
        return request, sent

    def close_request(self) -> ShareAcknowledgeRequest:
        """A request that ends the session."""
        return ShareAcknowledgeRequest(group_id=self._group, member_id=self.member_id, share_session_epoch=CLOSE)

    def handle_failure(self, sent: Sent, why: ClientError) -> None:
        """Fail all acknowledgements of a request that has failed as a whole."""
        self._fail([acknowledgement for own in sent.values() for acknowledgement in own], why)

    def handle_response(self, response: Any, sent: Sent, sent_at: float, now: float) -> dict[Assigned, Any]:
        """Confirm or fail the sent acknowledgements. Returns the response's result for each partition."""
        self.epoch = self.epoch % MAX_EPOCH + 1
        if response.acquisition_lock_timeout_ms > 0:
            self.lock_s = response.acquisition_lock_timeout_ms / 1000
        parts = {
            (topic.topic_id, partition.partition_index): partition
            for topic in response.responses
            for partition in topic.partitions
        }
        for assigned, own in sent.items():
            code, message = _outcome(parts.get(assigned))
            if code == ErrorCode.INVALID_RECORD_STATE and len(own) > 1:
                self._suspects.setdefault(assigned, deque()).extendleft((own[len(own) // 2 :], own[: len(own) // 2]))
            elif code:
                self._fail(own, BrokerError(code, f"acknowledging in {own[0][0].where}", message))
            else:
                self._confirm(own, sent_at, now)
        return parts

    def _confirm(self, acknowledgements: list[Acknowledgement], sent_at: float, now: float) -> None:
        for lock, ack_type in acknowledgements:
            if ack_type is AcknowledgeType.RENEW:
                lock.is_renewing = lock.is_doubtful = False
                lock.locked_at = sent_at
                lock.expires_at = now + self.lock_s
                lock.lock_s = self.lock_s
                continue
            self._forget(lock)
            if ack_type is AcknowledgeType.ACCEPT:
                continue

            is_spent = ack_type is AcknowledgeType.RELEASE or (
                ack_type is AcknowledgeType.PUT_BACK and not lock.limit.can_put_back
            )
            if ack_type is AcknowledgeType.REJECT:
                self._report_given_up(lock, "it has no retry left" if lock.error else "it was rejected")
            elif is_spent and lock.is_last:
                self._report_given_up(lock, "it has no delivery left")

    def acquire(
        self,
        assigned: Assigned,
        where: TopicPartition,
        counts: Mapping[int, int],
        limit: Limit,
        sent_at: float,
        now: float,
    ) -> dict[int, AcquisitionLock]:
        """Hold these offsets, each with its delivery count. If one was held already, that lock has expired."""
        held = self.locks
        if expired := [held[assigned, offset] for offset in counts if (assigned, offset) in held]:
            self._lose(expired, _lock_expired())

        locks = {}
        lock_s = self.lock_s
        expires_at = now + lock_s
        warn_at = now + FIRST_WARNING_S
        for offset, count in counts.items():  # keywords would double the time of this call
            lock = AcquisitionLock(self, assigned, where, offset, count, limit, lock_s, sent_at, expires_at, warn_at)
            locks[offset] = held[assigned, offset] = lock
        return locks


def _lock_expired() -> BrokerError:
    return BrokerError(ErrorCode.INVALID_RECORD_STATE, "holding a record", EXPIRED)


def _outcome(part: Any) -> tuple[int, str | None]:
    if part is None:
        return ErrorCode.UNKNOWN_SERVER_ERROR, "the broker's response leaves the partition out"
    if isinstance(part, share_fetch.PartitionData):
        return part.acknowledge_error_code, part.acknowledge_error_message
    return part.error_code, part.error_message


def _by_topic(partitions: Iterable[Assigned]) -> dict[bytes, list[int]]:
    topics: dict[bytes, list[int]] = {}
    for topic_id, number in partitions:
        topics.setdefault(topic_id, []).append(number)
    return topics


def _ranges(acknowledgements: Iterable[Acknowledgement]) -> list[share_fetch.AcknowledgementBatch]:
    """Merge consecutive offsets that have the same answer into ranges."""
    ranges: list[share_fetch.AcknowledgementBatch] = []
    before = None
    for lock, ack_type in acknowledgements:
        if ack_type is before and not lock.error and ranges[-1].last_offset + 1 == lock.offset:
            ranges[-1].last_offset = lock.offset
        else:
            is_put_back = ack_type is AcknowledgeType.PUT_BACK
            before = ack_type
            kinds = [int(AcknowledgeType.RELEASE if is_put_back else ack_type)]
            ranges.append(
                share_fetch.AcknowledgementBatch(
                    first_offset=lock.offset,
                    last_offset=lock.offset,
                    acknowledge_types=kinds,
                    is_put_back=is_put_back,
                    error=lock.error,
                )
            )
    return ranges
