"""The admin client. Begin with ``admin``; ``descriptions`` has the values that it returns."""

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from walrusmq.client.access import Acl as Acl
    from walrusmq.client.access import AclFilter as AclFilter
    from walrusmq.client.access import Quota as Quota
    from walrusmq.client.admin.admin import Admin as Admin
    from walrusmq.client.admin.descriptions import ClientDescription as ClientDescription
    from walrusmq.client.admin.descriptions import ClusterDescription as ClusterDescription
    from walrusmq.client.admin.descriptions import Config as Config
    from walrusmq.client.admin.descriptions import DeletedRecords as DeletedRecords
    from walrusmq.client.admin.descriptions import GroupDescription as GroupDescription
    from walrusmq.client.admin.descriptions import MemberDescription as MemberDescription
    from walrusmq.client.admin.descriptions import PartitionDescription as PartitionDescription
    from walrusmq.client.admin.descriptions import Rebalance as Rebalance
    from walrusmq.client.admin.descriptions import RestorableTopic as RestorableTopic
    from walrusmq.client.admin.descriptions import RestorePoints as RestorePoints
    from walrusmq.client.admin.descriptions import SharePosition as SharePosition
    from walrusmq.client.admin.descriptions import TopicDescription as TopicDescription
    from walrusmq.client.admin.descriptions import TransactionDescription as TransactionDescription
    from walrusmq.client.admin.descriptions import Writing as Writing
    from walrusmq.client.errors import BrokerError as BrokerError
    from walrusmq.client.metadata import TopicPartition as TopicPartition
    from walrusmq.client.offsets.lookups import Segment as Segment

MODULES = {
    "Acl": "access",
    "AclFilter": "access",
    "Admin": "admin.admin",
    "BrokerError": "errors",
    "ClientDescription": "admin.descriptions",
    "ClusterDescription": "admin.descriptions",
    "Config": "admin.descriptions",
    "DeletedRecords": "admin.descriptions",
    "GroupDescription": "admin.descriptions",
    "MemberDescription": "admin.descriptions",
    "PartitionDescription": "admin.descriptions",
    "Quota": "access",
    "Rebalance": "admin.descriptions",
    "RestorableTopic": "admin.descriptions",
    "RestorePoints": "admin.descriptions",
    "Segment": "offsets.lookups",
    "SharePosition": "admin.descriptions",
    "TopicDescription": "admin.descriptions",
    "TopicPartition": "metadata",
    "TransactionDescription": "admin.descriptions",
    "Writing": "admin.descriptions",
}
"""The module of each public name, within ``walrusmq.client``. It is imported on first use."""

__all__ = [
    "Acl",
    "AclFilter",
    "Admin",
    "BrokerError",
    "ClientDescription",
    "ClusterDescription",
    "Config",
    "DeletedRecords",
    "GroupDescription",
    "MemberDescription",
    "PartitionDescription",
    "Quota",
    "Rebalance",
    "RestorableTopic",
    "RestorePoints",
    "Segment",
    "SharePosition",
    "TopicDescription",
    "TopicPartition",
    "TransactionDescription",
    "Writing",
]


def __getattr__(name: str) -> Any:
    if name not in MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"walrusmq.client.{MODULES[name]}"), name)
