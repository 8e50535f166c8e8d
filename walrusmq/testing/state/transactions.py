"""Disrupts transactions through their coordinator."""

import asyncio
from typing import TYPE_CHECKING

from walrusmq.broker.coordination.records import partition_for
from walrusmq.broker.transactions.transaction import State
from walrusmq.protocol.errors import NotCoordinator

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Services
    from walrusmq.segments.leader.partition import Partition

__tracebackhide__ = True

ENDING_S = 5.0
"""How long a call waits for a transaction's markers. They take longer only if a partition has no leader."""
RETRY_S = 0.002


async def transactions_in(node: Services, partition: Partition) -> dict[str, str]:
    """The state of each transactional id that this partition of ``__transaction_state`` stores."""
    count = len(node.image.topics[partition.topic_id].partitions)
    found = await node.slicer.run(node.transactions().transactions())
    if partition.is_gone:
        raise NotCoordinator(f"{partition} has moved while it was listed")

    return {key: transaction.state.value for key, transaction in found if partition_for(key, count) == partition.index}


async def time_out(node: Services, transactional_id: str) -> None:
    """Abort an open transaction, as its deadline would. Raises LookupError if there is none."""
    if (state := node.transactions().describe(transactional_id).state) is not State.ONGOING:
        advice = "it opens with its first record, so flush the producer first"
        raise LookupError(f"{transactional_id!r} has no open transaction, but is {state.value}: {advice}")
    await node.transactions().time_out(transactional_id)
    await _ended(node, transactional_id)


async def fence(node: Services, transactional_id: str) -> None:
    """Fence the current producer, as the start of a newer producer with this id would."""
    await node.transactions().fence(transactional_id)


async def abort_transactions(node: Services, partition: Partition) -> None:
    """Abort the open transactions that this partition of ``__transaction_state`` stores.

    The transactional ids are kept, so that their producers can continue.
    """
    for key, state in (await transactions_in(node, partition)).items():
        if state == State.ONGOING.value:
            await time_out(node, key)


async def _ended(node: Services, transactional_id: str) -> None:
    clock = asyncio.get_running_loop().time
    ends_s = clock() + ENDING_S
    while node.transactions().describe(transactional_id).is_ending and clock() < ends_s:  # noqa: ASYNC110
        await asyncio.sleep(RETRY_S)
