"""Lists groups or transactions, and proves that the listing is whole.

Each node lists only its *shards*: the partitions of an internal topic that it leads. Nobody lists a shard that is
between two nodes or has no leader, and nobody reports an error for it.
"""

import asyncio
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, NamedTuple

from walrusmq.client.errors import BrokerError, check
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.cluster import Cluster, bounded
from walrusmq.protocol.coverage import Coverage, ListedShards
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.list_groups import NOT_STATED, ListGroupsRequest
from walrusmq.protocol.messages.list_transactions import ListTransactionsRequest
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

STILL_LOADING = frozenset({ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE})
PATIENCE_S = 2.0
"""How long `list_available` asks for missing shards. That is enough for a move."""


class Kind(NamedTuple):
    """What is listed. ``entries`` is the response's field for them, and ``key`` an entry's field for its name."""

    plural: str
    topic: str
    request: Callable[..., Any]
    entries: str
    key: str


GROUPS = Kind("groups", "__consumer_offsets", ListGroupsRequest, "groups", "group_id")
GROUPS_WITH_IDLE_TIMES = GROUPS._replace(request=partial(ListGroupsRequest, include_idle_times=True))
TRANSACTIONS = Kind(
    "transactions", "__transaction_state", ListTransactionsRequest, "transaction_states", "transactional_id"
)


class Listing:
    """Collects the answers of as many rounds as it takes."""

    def __init__(self, cluster: Cluster, kind: Kind) -> None:
        self.entries: dict[str, Any] = {}
        """The entries of the responses, by name."""
        self.is_checked = True
        """False if the brokers name no shards, and the user may not describe their topic either."""
        self._cluster = cluster
        self._kind = kind
        self._what = f"listing {kind.plural}"
        self._coverage = Coverage()

    @property
    def gap(self) -> str:
        """What is missing, in words. Empty if nothing is."""
        missing = self._coverage.missing
        if not missing or not self.is_checked:
            return ""

        shards = f"{len(missing)} of the {self._coverage.count} partitions of {self._kind.topic}"
        return f"some {self._kind.plural} may be missing, because no coordinator answers for {shards}"

    async def collect(self, patience_s: float) -> None:
        """Ask until the listing is whole, or has had a gap for ``patience_s``. Raises a ClientError."""
        until_s = float("inf")

        async def attempt() -> None:
            nonlocal until_s
            await self._ask_once()

            now_s = client_clock().monotonic()
            until_s = min(until_s, now_s + patience_s)
            if self.gap and now_s < until_s:
                raise BrokerError(ErrorCode.COORDINATOR_NOT_AVAILABLE, self._what, self.gap)

        await self._cluster.retry(self._what, attempt, STILL_LOADING)

    async def _ask_once(self) -> None:
        if self._coverage.is_stated:
            await self._cluster.refresh(())
            await self._ask_nodes()
        if self._coverage.is_stated:
            return

        # Kafka names no shards. A shard is covered if a node that has answered has led it throughout.
        before = await self._find_leaders()
        asked = await self._ask_nodes()
        after = await self._find_leaders()

        steady = [index for index, leader, _ in before & after if leader in asked]
        self._coverage.add(ListedShards(count=len(after), indexes=steady))

    async def _ask_nodes(self) -> list[int]:
        kind = self._kind
        nodes = list(self._cluster.metadata.nodes)
        request = kind.request(include_shards=True)

        for response in await asyncio.gather(*(self._cluster.ask_node(node, request) for node in nodes)):
            check(response.error_code, self._what)
            self._coverage.add(response.shards)
            self.entries.update((getattr(entry, kind.key), entry) for entry in getattr(response, kind.entries))
        return nodes

    async def _find_leaders(self) -> set[tuple[int, int, int]]:
        """Each shard's index, leader and leader epoch."""
        request = MetadataRequest(topics=[MetadataRequestTopic(name=self._kind.topic)], allow_auto_topic_creation=False)
        topics = (await self._cluster.describe(request)).topics
        self.is_checked = all(topic.error_code != ErrorCode.TOPIC_AUTHORIZATION_FAILED for topic in topics)
        return {
            (part.partition_index, part.leader_id, part.leader_epoch) for topic in topics for part in topic.partitions
        }


async def list_whole(admin: Any, kind: Kind) -> dict[str, Any]:
    """All entries, by name. Raises a ClientError if some may be missing."""
    listing = Listing(admin._cluster, kind)
    await listing.collect(float("inf"))
    return listing.entries


@bounded
async def list_available(admin: Any, kind: Kind, *, is_patient: bool = True) -> Listing:
    """List what can be listed even during an outage. The caller must report its `Listing.gap`."""
    listing = Listing(admin._cluster, kind)
    await listing.collect(min(PATIENCE_S, admin._cluster.request_timeout_s / 4) if is_patient else 0)
    return listing


def group_states(groups: dict[str, Any]) -> dict[str, str]:
    """The state of each listed group."""
    return {name: group.group_state for name, group in groups.items()}


def group_protocols(groups: dict[str, Any]) -> dict[str, str]:
    """The protocol of each listed group. Older brokers name none, and have only the classic one."""
    return {name: group.group_type.lower() or "classic" for name, group in groups.items()}


def has_idle_times(groups: Iterable[Any]) -> bool:
    """Whether the brokers have told how long each of these groups has been idle."""
    return all(group.idle_ms != NOT_STATED for group in groups)


def transaction_states(transactions: dict[str, Any]) -> dict[str, str]:
    """The state of each listed transactional id."""
    return {name: transaction.transaction_state for name, transaction in transactions.items()}
