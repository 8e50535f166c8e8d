"""Clients for Kafka's protocol: `Producer`, `Consumer`, `ShareConsumer` and `Admin`.

They work with any broker since Kafka 3.0. Share groups need Kafka 4.2.
`SchemaSerializer` and `SchemaDeserializer` connect them to a schema registry.

Each client has a package: ``producer``, ``consumer``, ``share``, ``admin`` and ``registry``. They reach the brokers
through ``network``. The modules beside those packages are shared by several clients. `raw_batches` and
`bulk_producer` serve our own commands.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from walrusmq.client.access import Acl as Acl
    from walrusmq.client.access import AclFilter as AclFilter
    from walrusmq.client.admin.admin import Admin as Admin
    from walrusmq.client.consumer.consumer import Consumer as Consumer
    from walrusmq.client.errors import BrokerError as BrokerError
    from walrusmq.client.errors import BufferFull as BufferFull
    from walrusmq.client.errors import ClientError as ClientError
    from walrusmq.client.errors import Closed as Closed
    from walrusmq.client.errors import ConnectError as ConnectError
    from walrusmq.client.errors import Fenced as Fenced
    from walrusmq.client.errors import NotAcknowledged as NotAcknowledged
    from walrusmq.client.errors import OutcomeUnknown as OutcomeUnknown
    from walrusmq.client.errors import SchemaUnavailable as SchemaUnavailable
    from walrusmq.client.errors import Timeout as Timeout
    from walrusmq.client.errors import TransactionAborted as TransactionAborted
    from walrusmq.client.errors import TransactionTimedOut as TransactionTimedOut
    from walrusmq.client.errors import Unreadable as Unreadable
    from walrusmq.client.errors import WrongHandler as WrongHandler
    from walrusmq.client.metadata import TopicPartition as TopicPartition
    from walrusmq.client.producer.batch import Delivery as Delivery
    from walrusmq.client.producer.batch import RecordMetadata as RecordMetadata
    from walrusmq.client.producer.producer import Producer as Producer
    from walrusmq.client.records import Record as Record
    from walrusmq.client.registry.registry import RegistryError as RegistryError
    from walrusmq.client.registry.registry import SchemaRegistry as SchemaRegistry
    from walrusmq.client.registry.serializers import Digits as Digits
    from walrusmq.client.registry.serializers import SchemaDeserializer as SchemaDeserializer
    from walrusmq.client.registry.serializers import SchemaSerializer as SchemaSerializer
    from walrusmq.client.share.consumer import ShareConsumer as ShareConsumer
    from walrusmq.client.share.records import ShareRecord as ShareRecord

MODULES = {
    "Acl": "access",
    "AclFilter": "access",
    "Admin": "admin.admin",
    "BrokerError": "errors",
    "BufferFull": "errors",
    "ClientError": "errors",
    "Closed": "errors",
    "ConnectError": "errors",
    "Consumer": "consumer.consumer",
    "Delivery": "producer.batch",
    "Digits": "registry.serializers",
    "Fenced": "errors",
    "NotAcknowledged": "errors",
    "OutcomeUnknown": "errors",
    "Producer": "producer.producer",
    "Record": "records",
    "RecordMetadata": "producer.batch",
    "RegistryError": "registry.registry",
    "SchemaDeserializer": "registry.serializers",
    "SchemaRegistry": "registry.registry",
    "SchemaSerializer": "registry.serializers",
    "SchemaUnavailable": "errors",
    "ShareConsumer": "share.consumer",
    "ShareRecord": "share.records",
    "Timeout": "errors",
    "TopicPartition": "metadata",
    "TransactionAborted": "errors",
    "TransactionTimedOut": "errors",
    "Unreadable": "errors",
    "WrongHandler": "errors",
}
"""The module of each public name. It is imported on first use."""

__all__ = [
    "Acl",
    "AclFilter",
    "Admin",
    "BrokerError",
    "BufferFull",
    "ClientError",
    "Closed",
    "ConnectError",
    "Consumer",
    "Delivery",
    "Digits",
    "Fenced",
    "NotAcknowledged",
    "OutcomeUnknown",
    "Producer",
    "Record",
    "RecordMetadata",
    "RegistryError",
    "SchemaDeserializer",
    "SchemaRegistry",
    "SchemaSerializer",
    "SchemaUnavailable",
    "ShareConsumer",
    "ShareRecord",
    "Timeout",
    "TopicPartition",
    "TransactionAborted",
    "TransactionTimedOut",
    "Unreadable",
    "WrongHandler",
]


def __getattr__(name: str) -> Any:
    if name not in MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{MODULES[name]}"), name)


def __dir__() -> list[str]:
    return [*globals(), *MODULES]
