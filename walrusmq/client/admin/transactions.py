"""The admin client's calls for transactions and for counting records. Each function is a method of `Admin`."""

from __future__ import annotations

from typing import Any

from walrusmq.client.admin.descriptions import TransactionDescription, described_transaction
from walrusmq.client.consumer.isolation import IsolationLevel, isolation_of
from walrusmq.client.errors import check, the_one
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.cluster import TRANSACTION
from walrusmq.client.offsets import counting
from walrusmq.client.offsets.counting import Spans
from walrusmq.client.producer.transaction_requests import TransactionRequests
from walrusmq.protocol.messages.describe_transactions import DescribeTransactionsRequest
from walrusmq.protocol.messages.list_transactions import ListTransactionsRequest


async def list_transactions(self: Any) -> dict[str, str]:
    """All transactional ids, with the state of the latest transaction of each."""
    responses = await self._ask_all("listing transactions", ListTransactionsRequest())
    return {
        state.transactional_id: state.transaction_state
        for response in responses
        for state in response.transaction_states
    }


async def describe_transaction(self: Any, transactional_id: str) -> TransactionDescription:
    """A transactional id with its latest transaction. Raises BrokerError if there is no such id."""
    what = f"transactional id {transactional_id}"
    response = await self._cluster.ask_coordinator(
        transactional_id,
        DescribeTransactionsRequest(transactional_ids=[transactional_id]),
        lambda answer: [state.error_code for state in answer.transaction_states],
        kind=TRANSACTION,
    )
    found = the_one(response.transaction_states, what)
    check(found.error_code, what)
    return described_transaction(found, await self._cluster.coordinator(transactional_id, TRANSACTION))


async def abort_transaction(self: Any, transactional_id: str) -> bool:
    """Abort the open transaction of a transactional id, and fence its producer. Returns False if none is open.

    A transaction whose producer commits at the same moment may still commit.
    """
    found = await self.describe_transaction(transactional_id)
    if found.state != "Ongoing":
        return False
    await TransactionRequests(self._cluster, transactional_id, found.timeout_ms).start()
    return True


async def count_records(
    self: Any, spans: Spans, *, isolation_level: IsolationLevel = "read_committed"
) -> dict[TopicPartition, int]:
    """How many records lie between two offsets of each partition, such as a group's offset and the end.

    Transaction markers and aborted records don't count. Finding them requires reading the log. So they do count if a
    span has over 1,000 offsets, or if it can't be read.

    >>> async with Admin("localhost:9092") as admin:
    ...     await admin.create_topic("letters", partitions=1)
    ...     spans = {TopicPartition("letters", 0): (0, 0)}
    ...     print(sum((await admin.count_records(spans)).values()), *(await admin.find_last(spans, 10)).values())
    0 0
    """
    return await counting.count_records(self._cluster, spans, isolation_of(isolation_level))


async def find_last(
    self: Any, spans: Spans, count: int, *, isolation_level: IsolationLevel = "read_committed"
) -> dict[TopicPartition, int]:
    """Where the last ``count`` records between two offsets of each partition begin. See `count_records`."""
    return await counting.find_last(self._cluster, spans, count, isolation_of(isolation_level))


async def find_times(
    self: Any, spans: Spans, *, isolation_level: IsolationLevel = "read_committed"
) -> dict[TopicPartition, int]:
    """The timestamp of the first record between two offsets of each partition, in ms since 1970.

    From a group's offset to the end, that tells how long the group is behind. It requires reading the log. A partition
    is left out if it has no such record, or can't be read within two seconds.

    >>> async with Admin("localhost:9092") as admin:
    ...     await admin.create_topic("parcels", partitions=1)
    ...     print(await admin.find_times({TopicPartition("parcels", 0): (0, 0)}))
    {}
    """
    return await counting.find_times(self._cluster, spans, isolation_of(isolation_level))
