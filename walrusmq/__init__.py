"""WalrusMQ: a Kafka-compatible broker that you can ``pip install``, and asyncio clients for any Kafka broker.

In the repository, ``broker``, ``consensus``, ``metrics``, ``protocol`` and ``segments`` are top-level folders. Symbolic
links make them part of this package.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from walrusmq.client import Acl as Acl
    from walrusmq.client import AclFilter as AclFilter
    from walrusmq.client import Admin as Admin
    from walrusmq.client import Consumer as Consumer
    from walrusmq.client import Producer as Producer
    from walrusmq.client import Record as Record
    from walrusmq.client import ShareConsumer as ShareConsumer
    from walrusmq.client import ShareRecord as ShareRecord
    from walrusmq.client import TopicPartition as TopicPartition

__version__ = "0.4.0"

_NO_WINDOWS = "WalrusMQ doesn't run on Windows: use WSL 2 or a container."
__all__ = [
    "Acl",
    "AclFilter",
    "Admin",
    "Consumer",
    "Producer",
    "Record",
    "ShareConsumer",
    "ShareRecord",
    "TopicPartition",
]


def __getattr__(name: str) -> Any:
    """Import the clients when they are first used, so that the broker starts without them."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    import walrusmq.client

    return getattr(walrusmq.client, name)


def __dir__() -> list[str]:
    return [*globals(), *__all__]
