"""Sends and reads records through the test kit's `Broker` or `Cluster`."""

from walrusmq.testing import Broker, Cluster


def send_each(kit: Broker | Cluster, topic: str, *values: object) -> None:
    """Send each value as text, in a batch of its own."""
    for value in values:
        kit.send(topic, str(value))


def values_in(kit: Broker | Cluster, topic: str) -> list[bytes | None]:
    return [record.value for record in kit.records(topic)]
