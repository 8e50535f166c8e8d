"""The APIs between nodes on ``internal.listen``, by their keys. These begin at 10000. 10017 and 10018 are retired.

They are framed like Kafka's flexible versions, with request header 2 and response header 1. Responses may come in any
order, and are matched by correlation id. The internal port serves only these APIs, and client ports never do.

The hello negotiates one version per connection, and all other APIs use it. When any API changes, that shared version
goes up. Hello and HelloProof stay at 0, so that any two nodes can tell each other that they are incompatible.
"""

from enum import IntEnum
from functools import cached_property
from importlib import import_module
from typing import Any

from walrusmq.protocol.messages import FIRST_INTERNAL_KEY, Api


class Purpose(IntEnum):
    """The purpose of a connection between nodes. Each has its own connection, so bulk data can't delay heartbeats."""

    CONTROL = 0
    """Raft, heartbeats, fences, commands on their way to the controller."""
    REPLICATION = 1
    """Forwarded batches and share-group state. These wait for followers, so they must not block `STREAM`."""
    BULK = 2
    """Snapshots, forwarded reads, repair."""
    JOIN = 3
    """A node that isn't a member yet asks to become one; it may have no id."""
    STREAM = 4
    """Batches for followers, and the closing of replicated segments."""


FIRST_VERSION = 0
LAST_VERSION = 0
"""The versions that this node speaks with others."""


EVERY_PURPOSE = frozenset(Purpose)


class InternalApi(Api):
    """An API between nodes, and the connections on which it is served.

    An API with ``is_urgent`` is exempt from the limit on pending requests, because nodes' sessions depend on it.
    """

    def __init__(
        self,
        key: int,
        name: str,
        min_version: int,
        max_version: int,
        purposes: frozenset[Purpose],
        *,
        is_urgent: bool = False,
    ) -> None:
        assert key >= FIRST_INTERNAL_KEY
        super().__init__(key, name, min_version, max_version)
        self.purposes = purposes
        self.is_urgent = is_urgent

    @cached_property
    def purpose(self) -> Purpose:
        """The default connection for a request."""
        return min(self.purposes)

    def _module(self) -> Any:
        words = "".join(f"_{letter.lower()}" if letter.isupper() else letter for letter in self.name)
        return import_module(f"{__name__}.{words.removeprefix('_')}")


INTERNAL_API_BY_KEY: dict[int, InternalApi] = {
    api.key: api
    for api in (
        InternalApi(10000, "Hello", 0, 0, EVERY_PURPOSE),
        InternalApi(10001, "HelloProof", 0, 0, EVERY_PURPOSE),
        InternalApi(10002, "Ping", 0, LAST_VERSION, EVERY_PURPOSE),
        InternalApi(10003, "RaftMessages", 0, LAST_VERSION, frozenset({Purpose.CONTROL, Purpose.BULK})),
        InternalApi(10004, "NodeHeartbeat", 0, LAST_VERSION, frozenset({Purpose.CONTROL}), is_urgent=True),
        InternalApi(10005, "ForwardPropose", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10006, "JoinCluster", 0, LAST_VERSION, frozenset({Purpose.CONTROL, Purpose.JOIN})),
        InternalApi(10007, "DescribeNode", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10008, "RemoveNode", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10009, "AwaitApplied", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10010, "DescribeMembers", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10011, "Relay", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10012, "OfferSegment", 0, LAST_VERSION, frozenset({Purpose.REPLICATION})),
        InternalApi(10013, "HandOverBatches", 0, LAST_VERSION, frozenset({Purpose.REPLICATION})),
        InternalApi(10014, "ReadSegment", 0, LAST_VERSION, frozenset({Purpose.BULK})),
        InternalApi(10015, "FindTimestamp", 0, LAST_VERSION, frozenset({Purpose.BULK})),
        InternalApi(10016, "RollOver", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10019, "DescribeActivity", 0, LAST_VERSION, frozenset({Purpose.BULK})),
        InternalApi(10020, "DescribeRecordTimes", 0, LAST_VERSION, frozenset({Purpose.BULK})),
        InternalApi(10021, "ReadCopy", 0, LAST_VERSION, frozenset({Purpose.BULK})),
        InternalApi(10022, "StreamBatches", 0, LAST_VERSION, frozenset({Purpose.STREAM})),
        InternalApi(10023, "CloseSegments", 0, LAST_VERSION, frozenset({Purpose.STREAM})),
        InternalApi(10024, "WatchWatermarks", 0, LAST_VERSION, frozenset({Purpose.STREAM})),
        InternalApi(10110, "LastUpload", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10111, "StoreRecords", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10040, "ProbeNode", 0, LAST_VERSION, frozenset({Purpose.CONTROL}), is_urgent=True),
        InternalApi(10060, "IdentifyClient", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10030, "HoldSegment", 0, LAST_VERSION, frozenset({Purpose.BULK})),
        InternalApi(10050, "IssueTickets", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10051, "WriteMarkers", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10052, "ClaimTransactions", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10080, "ChangeShareStates", 0, LAST_VERSION, frozenset({Purpose.REPLICATION})),
        InternalApi(10081, "VoidShareStates", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10082, "DescribeEnds", 0, LAST_VERSION, frozenset({Purpose.CONTROL})),
        InternalApi(10100, "DescribeClients", 0, LAST_VERSION, frozenset({Purpose.BULK})),
        InternalApi(10090, "AskRegistry", 0, LAST_VERSION, frozenset({Purpose.BULK})),
    )
}
HELLO_KEY = 10000
HELLO_PROOF_KEY = 10001
PING_KEY = 10002
RAFT_MESSAGES_KEY = 10003
RELAY_KEY = 10011
STREAM_KEY = 10022
