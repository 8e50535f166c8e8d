"""ListGroups: the groups that a node coordinates."""

from walrusmq.protocol.coverage import ListedShards
from walrusmq.protocol.messages.describe_cluster import FIRST_OWN_TAG
from walrusmq.protocol.primitives import Array, Bool, Int16, Int32, Int64, String
from walrusmq.protocol.schema import Request, field, message, struct

NOT_IDLE = -1
"""In place of an idle time: the group is in use, or it is unknown since when it isn't."""
NOT_STATED = -2
"""In place of an idle time: the broker wasn't asked for it, or doesn't know the question."""


@message(api_key=16, kind="request", versions="0-5", flexible="3+")
class ListGroupsRequest(Request["ListGroupsResponse"]):
    """Ask for groups in some states (KIP-518) and of some types (KIP-848); an empty filter matches all."""

    states_filter: list[str] = field(Array(String), "4+")
    types_filter: list[str] = field(Array(String), "5+")
    include_shards: bool = field(Bool, "3+", tag=FIRST_OWN_TAG, ignorable=True)
    """WalrusMQ only: say which shards the answer covers."""
    include_idle_times: bool = field(Bool, "3+", tag=FIRST_OWN_TAG + 1, ignorable=True)
    """WalrusMQ only: fill in each group's ``idle_ms``."""


@struct
class ListedGroup:
    """A group; its type is classic, consumer, share or streams."""

    group_id: str = field(String, "0+")
    protocol_type: str = field(String, "0+")
    group_state: str = field(String, "4+", ignorable=True)
    group_type: str = field(String, "5+", ignorable=True)
    idle_ms: int = field(Int64, "3+", tag=FIRST_OWN_TAG, default=NOT_STATED, ignorable=True)
    """WalrusMQ only: how long it has had no member and no commit."""


@message(api_key=16, kind="response", versions="0-5", flexible="3+")
class ListGroupsResponse:
    """The groups."""

    throttle_time_ms: int = field(Int32, "1+", ignorable=True)
    error_code: int = field(Int16, "0+")
    groups: list[ListedGroup] = field(Array(ListedGroup), "0+")
    shards: ListedShards = field(ListedShards, "3+", tag=FIRST_OWN_TAG, ignorable=True)
