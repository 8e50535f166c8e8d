"""The settings and the watchers with which a test broker imitates Kafka's delays and limits."""

from collections.abc import Set
from functools import partial
from types import CoroutineType
from typing import TYPE_CHECKING, Any

from walrusmq.testing.faults.aims import api_name
from walrusmq.testing.state.contents import OWN_CLIENT_ID
from walrusmq.testing.strict.delays import Delay
from walrusmq.testing.strict.late_writes import Holds, LateMarkers

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Context
    from walrusmq.broker.settings import Settings
    from walrusmq.testing.faults.injection import Handler, Watcher

TIMING = {
    "group.initial.rebalance.delay.ms": (Delay.FIRST_REBALANCE, 3000),
    "group.consumer.heartbeat.interval.ms": (Delay.HEARTBEATS, 5000),
    "group.share.heartbeat.interval.ms": (Delay.HEARTBEATS, 5000),
    "monitor.check.ms": (Delay.SEGMENTS, 1000),  # or retention would lag behind a short log.retention.check.interval.ms
}
"""Kafka's timing, and the delay that each value belongs to. A setting that the test or its container gives wins."""
READS = frozenset({"ListOffsets", "Fetch", "OffsetFetch", "ListTransactions"})
"""The requests with which the kit inspects a broker that runs in another process."""


class Strictness:
    """What the nodes of one broker or cluster share. It is their `Watcher` for all delays that need no node's state."""

    def __init__(self, delays: Set[Delay]) -> None:
        self.delays: set[Delay] = set()
        """The watchers keep this set, and look into it for each request."""
        self.given_settings: set[str] = set()
        """The names of those that the test, its project or its container gives. What they delay isn't our doing."""
        self.markers = Holds()
        self.replication = Holds()
        self._watchers: list[Watcher] = []
        self.choose(delays)

    def choose(self, delays: Set[Delay]) -> None:
        """Change the delays. Each running node must then get its new settings."""
        self.delays &= delays
        self.delays |= delays
        if delays and not self._watchers:
            from walrusmq.testing.strict.late_assignments import LateAssignments
            from walrusmq.testing.strict.late_metadata import LateMetadata
            from walrusmq.testing.strict.late_segments import seal_before_append
            from walrusmq.testing.strict.old_timestamps import note_old_timestamps

            self._topics = LateMetadata(self.delays)
            markers = LateMarkers(self.markers, self.delays)
            assignments = LateAssignments(self.delays, self.given_settings)
            self._watchers = [seal_before_append, note_old_timestamps, self._topics, assignments, markers]

    @property
    def settings(self) -> dict[str, int]:
        return {name: value for name, (delay, value) in TIMING.items() if delay in self.delays}

    def set_rules(self, settings: Settings) -> None:
        """Turn on those of Kafka's rules that the node must follow by itself."""
        settings.keeps_heartbeat_intervals = Delay.HEARTBEATS in self.delays
        settings.has_kafkas_share_defaults = Delay.SHARE_GROUPS in self.delays
        settings.has_kafkas_expiry = Delay.EXPIRY in self.delays
        settings.answers_acks_1_alone = Delay.REPLICATION in self.delays
        settings.seals_only_on_append = Delay.SEGMENTS in self.delays

    def show_topics(self, *names: str) -> None:
        """End the delays of these topics, or without a name of all topics."""
        if self._watchers:
            self._topics.show(*names)

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        if not self._watchers:
            return serve(request, context)

        for watcher in self._watchers:
            serve = partial(watcher, serve)
        if context.client_id == OWN_CLIENT_ID and api_name(request) in READS:
            serve = partial(self._serve_when_settled, serve)

        outcome = serve(request, context)
        return _in_one_step(outcome) if type(outcome) is CoroutineType else outcome

    async def _serve_when_settled(self, serve: Handler, request: Any, context: Context) -> Any:
        await self.markers.settle_async()
        await self.replication.settle_async()
        return serve(request, context)


async def _in_one_step(outcome: Any) -> Any:
    """A watcher's wait adds a coroutine to the handler's, but the node's guards await a handler only once."""
    while type(outcome) is CoroutineType:
        outcome = await outcome
    return outcome
