"""Describes a node's load, and names the clients and topics that cause most of it."""

from collections import Counter
from heapq import nlargest
from itertools import chain, islice
from typing import TYPE_CHECKING

from walrusmq.protocol.messages.clients import BusyClient, NodeLoad
from walrusmq.runtime.timing.time_slicer import Steps

if TYPE_CHECKING:
    from walrusmq.broker.metadata.image import ClusterImage
    from walrusmq.broker.monitoring.load import LoadWatch
    from walrusmq.broker.security.authorizer import Access
    from walrusmq.broker.server.connection import Connection


MAX_NAMED = 3
MIN_SHARE = 0.1
"""A client or topic is named only if it has this share of the busiest one's load."""
MAX_TOPICS_OF_CONNECTION = 20
BYTES_PER_REQUEST = 10_000
"""For the ranking, this many bytes count as one more request."""


def describe_load(watch: LoadWatch, image: ClusterImage, access: Access) -> Steps[NodeLoad]:
    """Requests aren't counted by topic, so a connection's topics share its load equally."""
    clients: dict[tuple[str, str], BusyClient] = {}
    topics: Counter[str] = Counter()

    for connection in watch.connections():
        yield
        rates = watch.rates(connection)
        if not rates.requests:
            continue

        program = (connection.client_id, connection.client_host)
        client = clients.setdefault(program, BusyClient(client_id=connection.client_id, host=connection.client_host))
        client.requests_per_s += rates.requests
        client.bytes_per_s += rates.received_bytes + rates.sent_bytes
        client.writes |= bool(connection.activity.writes)
        client.lacks_idempotence |= any(not writing.is_idempotent for writing in connection.activity.writes.values())

        names = _topics(connection, image)
        for name in filter(access.sees, names):
            topics[name] += _cost(rates.requests, rates.received_bytes + rates.sent_bytes) // len(names)

    costs = {program: _cost(client.requests_per_s, client.bytes_per_s) for program, client in clients.items()}
    return NodeLoad(
        wait_ms=round(watch.wait_s * 1000),
        cpu_share=watch.cpu_share,
        requests_per_s=sum(client.requests_per_s for client in clients.values()),
        clients=[clients[program] for program in _busiest(costs)],
        topics=_busiest(topics),
    )


def _topics(connection: Connection, image: ClusterImage) -> list[str]:
    keys = islice(chain(connection.activity.writes, connection.activity.reads), MAX_TOPICS_OF_CONNECTION)
    return [topic.name for topic in map(image.topic, keys) if topic is not None]


def _cost(requests: float, size_bytes: float) -> int:
    return round(requests * BYTES_PER_REQUEST + size_bytes)


def _busiest[K](costs: dict[K, int]) -> list[K]:
    ranked = nlargest(MAX_NAMED, costs, key=lambda key: costs[key])
    return [key for key in ranked if costs[key] >= MIN_SHARE * costs[ranked[0]]]
