"""Subscriptions for the tests of fetch sessions, which need no node."""

from walrusmq.broker.handlers.records.subscription import Subscription
from walrusmq.protocol.messages.fetch import FetchPartition
from walrusmq.runtime.timing.time_slicer import TimeSlicer


def wanted(index: int, offset: int = 0, topic: str = "t") -> tuple[str, FetchPartition]:
    return topic, FetchPartition(partition=index, fetch_offset=offset, partition_max_bytes=1 << 20)


def subscription_of(*entries: tuple[str, FetchPartition]) -> Subscription:
    subscription = Subscription(12, TimeSlicer())
    for topic, entry in entries:
        subscription.update(topic, entry)
    return subscription
