"""WalrusMQ: a Kafka-compatible broker that you can ``pip install``, and asyncio clients for any Kafka broker.

In the repository, ``broker``, ``consensus``, ``metrics``, ``protocol`` and ``segments`` are top-level folders. The
build maps them into this package, and an editable install links them into it. In a checkout that was never installed,
``_checkout`` finds them.
"""

import os as _os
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

__version__ = "0.15.0"

if not _os.path.isdir(_os.path.join(__path__[0], "protocol")):
    from walrusmq import _checkout

    if _os.path.isdir(_os.path.join(_checkout.ROOT, "protocol")):  # a ZIP file or frozen program has no such folder
        _checkout.add_folders(__path__)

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
