"""Sets a share group's configs from a `ShareConsumer`'s arguments, and looks up those that it must know."""

import asyncio
import logging
import math

from walrusmq.client.admin.descriptions import Config
from walrusmq.client.admin.share_groups import find_positions
from walrusmq.client.configs import GROUP, configs_in, describe_request, ensure_group_config
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.client.network.client_clock import client_clock
from walrusmq.client.network.cluster import Cluster
from walrusmq.client.share.records import Limit
from walrusmq.runtime.text.iso_durations import parse_iso_duration_ms
from walrusmq.runtime.timing import clocks

RESET = "share.auto.offset.reset"
ISOLATION = "share.isolation.level"
LIMIT = "share.delivery.count.limit"
SURVEY_S = 2.0
"""How long a node may take to tell its defaults. One that is down mustn't hold up the start."""
LIMIT_AGE_S = 60.0
"""How long the delivery limit is cached."""

log = logging.getLogger("walrusmq.client")


class ShareConfigs:
    """One group's configs. They are set before each join, because deleting the group may have removed them."""

    def __init__(self, cluster: Cluster, group: str, reset: str | None, isolation: str | None) -> None:
        self._cluster = cluster
        self._group = group
        self._reset = reset
        self._isolation = isolation
        self.begins_at_start = reset == "earliest"
        """Whether the group is known to begin at the first record of a partition that is new to it."""
        self._limit = Limit()
        self._ask_at = -math.inf

    async def apply(self) -> None:
        """Set what the user has chosen. Raises a ClientError."""
        if self._reset is not None:
            await ensure_group_config(self._cluster, self._group, RESET, self._reset, "auto_offset_reset")
        if self._isolation is not None:
            await ensure_group_config(self._cluster, self._group, ISOLATION, self._isolation, "isolation_level")

    async def check_defaults(self) -> None:
        """Warn if the group relies on defaults that skip jobs or run aborted ones, as Apache Kafka's do.

        Call this before the first join. It asks each node, since they differ during an upgrade.
        """
        if self._reset is not None and self._isolation is not None:
            return

        answers = await asyncio.gather(*map(self._ask_node, list(self._cluster.metadata.nodes)))
        known = [configs for configs in answers if configs]
        if not known:
            if await self._is_new():
                log.warning(
                    "the configs of the new share group %s can't be read, which takes the right DescribeConfigs. With"
                    " Apache Kafka's defaults, it skips the waiting jobs, and runs those of aborted transactions",
                    self._group,
                )
            return

        def is_default(name: str, value: str) -> bool:
            found = [configs[name] for configs in known if name in configs]
            return any(config.is_default and config.value == value for config in found)

        if self._reset is None:
            self.begins_at_start = all(RESET in configs and configs[RESET].value == "earliest" for configs in known)

        if self._reset is None and is_default(RESET, "latest") and await self._is_new():
            log.getChild("advice").warning(
                "share group %s skips the jobs that are waiting, as is this broker's default: pass auto_offset_reset="
                '"earliest" to a new group to get them, or "latest" to end this warning',
                self._group,
            )
        if self._isolation is None and is_default(ISOLATION, "read_uncommitted"):
            log.getChild("advice").warning(
                "share group %s gets the jobs of aborted transactions, as is this broker's default: pass"
                ' isolation_level="read_committed" to hide them, or "read_uncommitted" to end this warning',
                self._group,
            )

    async def _ask_node(self, node_id: int) -> dict[str, Config]:
        try:
            async with client_clock().timeout(SURVEY_S):
                response = await self._cluster.ask_node(node_id, describe_request(GROUP, self._group))
            return configs_in(response, f"the configs of group {self._group}")
        except (ClientError, TimeoutError) as error:
            log.info("node %d hasn't told the configs of share group %s: %r", node_id, self._group, error)
            return {}

    async def _is_new(self) -> bool:
        try:
            return not await find_positions(self._cluster, self._group)
        except BrokerError as error:
            if error.is_retriable:
                raise
            return False  # the join will fail too, with a clearer error

    async def look_back_s(self, timeout_s: float) -> float:
        """The age of the oldest records that the group gets in a partition that is new to it. 0 if that is unknown."""
        try:
            async with asyncio.timeout(timeout_s):
                reset = await self._look_up(RESET) or "latest"
        except (ClientError, TimeoutError) as error:
            log.info("share group %s is taken to begin at the end: %r", self._group, error)
            return 0

        if reset == "earliest":
            return math.inf

        duration_ms = parse_iso_duration_ms(reset.removeprefix("by_duration:"))
        return 0 if duration_ms is None else duration_ms / 1000

    async def limit(self) -> Limit:
        """Look up the delivery limit, for brokers whose fetch responses lack it. Falls back on Kafka's default."""
        if clocks.steady_s() >= self._ask_at:
            self._ask_at = clocks.steady_s() + LIMIT_AGE_S
            try:
                value = await self._look_up(LIMIT)
            except ClientError as error:
                deliveries = self._limit.deliveries
                log.info("share group %s is taken to allow %d deliveries: %s", self._group, deliveries, error)
                if not error.is_retriable:
                    self._ask_at = math.inf
            else:
                if value is not None and value.isdecimal():
                    self._limit = Limit(int(value), is_known=True)
        return self._limit

    async def _look_up(self, name: str) -> str | None:
        response = await self._cluster.ask(describe_request(GROUP, self._group))
        config = configs_in(response, f"the configs of group {self._group}").get(name)
        return None if config is None else config.value
