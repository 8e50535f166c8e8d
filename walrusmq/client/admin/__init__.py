"""The admin client. Begin with ``admin``; ``descriptions`` has the values that it returns."""

from typing import TYPE_CHECKING

from walrusmq._moved import forward_classes

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin as Admin
    from walrusmq.client.admin.descriptions import ClientDescription as ClientDescription
    from walrusmq.client.admin.descriptions import ClusterDescription as ClusterDescription
    from walrusmq.client.admin.descriptions import Config as Config
    from walrusmq.client.admin.descriptions import GroupDescription as GroupDescription
    from walrusmq.client.admin.descriptions import MemberDescription as MemberDescription
    from walrusmq.client.admin.descriptions import PartitionDescription as PartitionDescription
    from walrusmq.client.admin.descriptions import Rebalance as Rebalance
    from walrusmq.client.admin.descriptions import SharePosition as SharePosition
    from walrusmq.client.admin.descriptions import TopicDescription as TopicDescription
    from walrusmq.client.admin.descriptions import TransactionDescription as TransactionDescription
    from walrusmq.client.admin.descriptions import Writing as Writing
    from walrusmq.client.offsets.lookups import Segment as Segment

__getattr__ = forward_classes(__name__, "admin")
