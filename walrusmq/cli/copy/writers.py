"""Finds out who still writes to a topic of the source, as far as its brokers tell."""

import contextlib
from collections.abc import Collection, Mapping

from walrusmq.cli.copy.sides import Side, SideFailed
from walrusmq.client.admin import listings
from walrusmq.client.metadata import TopicPartition
from walrusmq.protocol.messages.describe_producers import DescribeProducersRequest, ProducerState, TopicRequest
from walrusmq.runtime.timing import clocks

MAX_ASKED = 4
"""How many of a topic's partitions are asked for their producers."""
RECENT_MS = 30_000


async def find(
    source: Side, grown: Collection[TopicPartition], held: Mapping[TopicPartition, int]
) -> tuple[list[str], list[str]]:
    """The producers of the partitions that have ``grown``, and the transactions that have ``held`` others back.

    A user may lack the rights to ask, and a producer without an id leaves no trace. Those have no names.
    """
    writing: set[str] = set()
    holding: set[str] = set()
    if not (grown or held):
        return [], []

    names = await _transactional_ids(source)
    for where in [*sorted(held)[:MAX_ASKED], *sorted(grown)[:MAX_ASKED]]:
        for producer in await _producers(source, where):
            name = names.get(producer.producer_id, f"producer {producer.producer_id}")
            if producer.current_txn_start_offset >= 0:
                holding.add(name)
            if where in grown and producer.last_timestamp >= clocks.wall_ms() - RECENT_MS:
                writing.add(name)

    if grown:
        topic = next(iter(grown)).topic
        writing = (await recent_clients(source, topic)).get(topic) or writing or {"an unknown producer"}
    return sorted(writing), sorted(holding or ({"an unknown transaction"} if held else ()))


async def _transactional_ids(source: Side) -> dict[int, str]:
    with contextlib.suppress(SideFailed):
        listing = await source.call(listings.list_available(source, listings.TRANSACTIONS, is_patient=False))
        return {entry.producer_id: name for name, entry in listing.entries.items()}
    return {}


async def _producers(source: Side, where: TopicPartition) -> list[ProducerState]:
    request = DescribeProducersRequest(topics=[TopicRequest(name=where.topic, partition_indexes=[where.partition])])
    with contextlib.suppress(SideFailed):
        response = await source.call(source.ask(request, leader=where))
        return [
            producer for topic in response.topics for part in topic.partitions for producer in part.active_producers
        ]
    return []


async def recent_clients(source: Side, topic: str | None = None) -> dict[str, set[str]]:
    """For each topic, the connected clients that have lately written to it. Only WalrusMQ lists its connections."""
    found: dict[str, set[str]] = {}
    with contextlib.suppress(SideFailed):
        for client in await source.call(source.list_clients(topic=topic)):
            for writing in client.writes if client.idle_ms < RECENT_MS else ():
                found.setdefault(writing.topic, set()).add(f"{client.client_id} at {client.address.rpartition(':')[0]}")
    return found
