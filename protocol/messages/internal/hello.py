"""Hello: the first request on a connection between nodes, in which each says who it is.

Version 0 stays readable forever, so that two nodes can detect that they are incompatible.
"""

from enum import IntEnum

from walrusmq.protocol.primitives import Bool, Bytes, ErrorText, Int8, Int16, Int32, Int64, String, Uint16, Uuid
from walrusmq.protocol.schema import Request, field, message


class HelloError(IntEnum):
    """Why a hello, or its proof, was refused."""

    NONE = 0
    OTHER_CLUSTER = 1
    WRONG_SECRET = 2
    SECRET_NEEDED = 3
    VERSIONS_DO_NOT_MEET = 4
    OTHER_NODE = 5
    ID_TAKEN = 6
    STALE_INCARNATION = 7
    INVALID = 8
    """The fields are invalid."""
    TOO_MANY = 9
    """Too many nodes are joining."""
    NOT_JOINED = 10
    """The other node isn't in a cluster yet."""
    UNKNOWN = -1
    """Any error that only newer versions know."""

    @classmethod
    def _missing_(cls, value: object) -> HelloError:
        return cls.UNKNOWN


@message(api_key=10000, kind="request", versions="0", flexible="0+")
class HelloRequest(Request["HelloResponse"]):
    """The connecting node identifies itself, and the node that it wants to reach.

    - ``node_id`` is -1 and ``cluster_id`` is null before the sender has joined a cluster.
    - ``expected_node_id`` is -1 if any node will do.
    - ``start_id`` is generated at each start of the process. ``incarnation`` is 0 before the node has registered.
    - ``listen_host`` and ``listen_port`` are the sender's internal address, if it knows that.
    - ``has_secret`` means that the sender requires authentication with HelloProof.
    - ``has_made_secret`` means that it can authenticate with a generated secret, which it may read from the receiver's
      file.
    """

    min_version: int = field(Int16, "0+")
    max_version: int = field(Int16, "0+")
    cluster_id: str | None = field(String, "0+", nullable="0+", default=None)
    node_id: int = field(Int32, "0+", default=-1)
    incarnation: int = field(Int64, "0+")
    start_id: bytes = field(Uuid, "0+")
    expected_node_id: int = field(Int32, "0+", default=-1)
    purpose: int = field(Int8, "0+")
    has_secret: bool = field(Bool, "0+")
    nonce: bytes = field(Bytes, "0+")
    listen_host: str | None = field(String, "0+", tag=0, nullable="0+", default=None)
    listen_port: int = field(Uint16, "0+", tag=1)
    has_made_secret: bool = field(Bool, "0+", tag=2)


@message(api_key=10000, kind="response", versions="0", flexible="0+")
class HelloResponse:
    """The accepting node identifies itself. With ``needs_proof``, the next request must be a HelloProof.

    ``version`` is the negotiated protocol version. After an error, only the range of versions is meaningful. If the
    node has generated its own secret, ``secret_path`` is that secret's file, and ``secret_fingerprint`` is its
    fingerprint. ``has_gate`` is set from 0.14.0 on: such a node serves nothing below feature level 10.
    """

    error_code: int = field(Int16, "0+")
    error_message: str | None = field(ErrorText, "0+", nullable="0+", default=None)
    min_version: int = field(Int16, "0+")
    max_version: int = field(Int16, "0+")
    version: int = field(Int16, "0+")
    cluster_id: str | None = field(String, "0+", nullable="0+", default=None)
    node_id: int = field(Int32, "0+", default=-1)
    incarnation: int = field(Int64, "0+")
    start_id: bytes = field(Uuid, "0+")
    needs_proof: bool = field(Bool, "0+")
    nonce: bytes = field(Bytes, "0+")
    secret_path: str | None = field(String, "0+", tag=0, nullable="0+", default=None)
    secret_fingerprint: bytes = field(Bytes, "0+", tag=1)
    has_gate: bool = field(Bool, "0+", tag=2)
