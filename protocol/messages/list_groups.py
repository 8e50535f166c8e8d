"""ListGroups: the groups that a node coordinates."""

from walrusmq.protocol.coverage import ListedShards
from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, Int16, Int32, String
from walrusmq.protocol.schema import Request, field, message, struct


@message(api_key=16, kind="request", versions="0-5", flexible="3+")
class ListGroupsRequest(Request["ListGroupsResponse"]):
    """Ask for groups in some states (KIP-518) and of some types (KIP-848); an empty filter matches all."""

    states_filter: list[str] = field(Array(String), "4+")
    types_filter: list[str] = field(Array(String), "5+")
    include_shards: bool = field(Bool, "3+", tag=FIRST_OWN_TAG, ignorable=True)
    """WalrusMQ only: say which shards the answer covers."""


@struct
class ListedGroup:
    """A group; its type is classic, consumer, share or streams."""

    group_id: str = field(String, "0+")
    protocol_type: str = field(String, "0+")
    group_state: str = field(String, "4+", ignorable=True)
    group_type: str = field(String, "5+", ignorable=True)


@message(api_key=16, kind="response", versions="0-5", flexible="3+")
class ListGroupsResponse:
    """The groups."""

    throttle_time_ms: int = field(Int32, "1+", ignorable=True)
    error_code: int = field(Int16, "0+")
    groups: list[ListedGroup] = field(Array(ListedGroup), "0+")
    shards: ListedShards = field(ListedShards, "3+", tag=FIRST_OWN_TAG, ignorable=True)
