"""The handshake of two nodes, without I/O. Frames go in and out, and the result is a Peer.

    dialer                                       acceptor
    Hello: who I am, whom I want, a nonce   →
                                            ←    who I am, the version to use, a nonce
    HelloProof: HMAC over both bodies       →                                   (with a secret only)
                                            ←    HMAC over both bodies

The dialer proves first. Each side generates its own nonce, so that a recorded hello can't be replayed.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

from walrusmq.consensus.transport.errors import (
    HelloRefused,
    IdTaken,
    InvalidHello,
    NoCommonVersion,
    NotJoined,
    OtherCluster,
    OtherNode,
    SecretNeeded,
    ShunnedCluster,
    WrongSecret,
    hello_refused,
)
from walrusmq.consensus.transport.framing import (
    REQUEST_HEADER_BYTES,
    read_request,
    read_response,
    request_frame,
    response_frame,
)
from walrusmq.consensus.transport.secret import NONCE_BYTES, Role, Secret
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.protocol.messages.internal import FIRST_VERSION, HELLO_KEY, HELLO_PROOF_KEY, LAST_VERSION, Purpose
from walrusmq.protocol.messages.internal.hello import HelloError, HelloRequest, HelloResponse
from walrusmq.protocol.messages.internal.hello_proof import HelloProofRequest, HelloProofResponse
from walrusmq.runtime.network.address import MAX_HOST_LENGTH, Address

HELLO_VERSION = 0
NO_NODE = -1
_HELLO_ID = 1
_PROOF_ID = 2


@dataclass(frozen=True, slots=True)
class HelloIdentity:
    """Who a node says it is. Until it has joined, ``node_id`` is -1 and ``cluster_id`` is None.

    ``incarnation`` is 0 before the node has registered; ``start_id``, 16 bytes, is generated at each start of the
    process; ``reached_at`` is where others reach it, if it knows. A node that hasn't joined refuses to talk to
    the cluster ``shunned_cluster_id``.
    """

    cluster_id: str | None
    node_id: int
    start_id: bytes
    incarnation: int = 0
    min_version: int = FIRST_VERSION
    max_version: int = LAST_VERSION
    reached_at: Address | None = None
    shunned_cluster_id: str | None = None

    def __str__(self) -> str:
        return "a node without an id" if self.node_id == NO_NODE else f"node {self.node_id}"


@dataclass(frozen=True, slots=True)
class Peer:
    """The other node of a connection, after the hello."""

    node_id: int
    incarnation: int
    start_id: bytes
    purpose: Purpose
    version: int
    is_proven: bool
    says_reached_at: Address | None = None
    """The address that the peer claims to have. It wasn't checked."""
    has_gate: bool = False
    """See `HelloResponse`. Only the dialer learns this."""


class DialerHello:
    """The dialing side. ``start`` gives the first frame, ``received`` takes the responses; then ``peer`` is set."""

    def __init__(
        self, identity: HelloIdentity, purpose: Purpose, expected_node_id: int, secret: Secret | None, nonce: bytes
    ) -> None:
        """An ``expected_node_id`` of -1 accepts any node. ``nonce`` is 32 bytes that were never used before."""
        assert len(nonce) == NONCE_BYTES
        self.peer: Peer | None = None
        self._identity = identity
        self._purpose = purpose
        self._expected_node_id = expected_node_id
        self._secret = secret
        self._nonce = nonce
        self._channel = b""
        self._hello = b""
        self._answer_body = b""
        self._answer: HelloResponse | None = None
        self._shared = secret

    def bind(self, channel: bytes) -> None:
        """Make the proofs valid only on a connection with this `channel_binding`."""
        self._channel = channel

    @property
    def _requires_proof(self) -> bool:
        secret = self._secret
        is_joining = self._identity.cluster_id is None
        return secret is not None and (secret.is_required or (secret.needs_same_user and is_joining))

    def start(self) -> bytes:
        """The frame that opens the connection."""
        me = self._identity
        request = HelloRequest(
            min_version=me.min_version,
            max_version=me.max_version,
            cluster_id=me.cluster_id,
            node_id=me.node_id,
            incarnation=me.incarnation,
            start_id=me.start_id,
            expected_node_id=self._expected_node_id,
            purpose=self._purpose,
            has_secret=self._requires_proof,
            has_made_secret=self._secret is not None and self._secret.path is not None,
            nonce=self._nonce,
            listen_host=None if me.reached_at is None else me.reached_at.host,
            listen_port=0 if me.reached_at is None else me.reached_at.port,
        )

        self._hello = codec(HelloRequest, HELLO_VERSION).encode(request)
        return request_frame(HELLO_KEY, HELLO_VERSION, _HELLO_ID, self._hello)

    def received(self, frame: Any) -> bytes | None:
        """Handle a response. Returns the next frame, if there is one. Raises HelloRefused, MalformedMessage."""
        correlation_id, body = read_response(frame)
        if self._answer is None:
            return self._hello_answered(correlation_id, frame[body:])
        self._proof_answered(correlation_id, frame[body:])
        return None

    def _hello_answered(self, correlation_id: int, body: Any) -> bytes | None:
        _expect(correlation_id, _HELLO_ID)
        response = _decode(HelloResponse, body)
        if response.error_code != HelloError.NONE:
            raise hello_refused(response.error_code, response.error_message)
        self._check(response)

        self._answer = response
        self._answer_body = bytes(body)
        if self._secret is None or not response.needs_proof:
            self._finish_hello(is_proven=False)
            return None

        self._shared = self._secret.of_acceptor(
            response.secret_path,
            bytes(response.secret_fingerprint),
            self._nonce,
            is_joining=self._identity.cluster_id is None,
        ).bound_to(b"")
        key = self._shared.bound_to(self._channel)
        proof = HelloProofRequest(proof=key.prove(Role.DIALER, self._hello, self._answer_body))
        body = codec(HelloProofRequest, HELLO_VERSION).encode(proof)
        return request_frame(HELLO_PROOF_KEY, HELLO_VERSION, _PROOF_ID, body)

    def _check(self, answer: HelloResponse) -> None:
        me = self._identity
        who = f"node {answer.node_id}"
        if me.cluster_id is not None and answer.cluster_id != me.cluster_id:
            raise OtherCluster(f"{who} there belongs to cluster {answer.cluster_id}, this node to {me.cluster_id}")
        if me.cluster_id is None and me.shunned_cluster_id is not None and answer.cluster_id == me.shunned_cluster_id:
            raise ShunnedCluster(f"{who} there belongs to cluster {answer.cluster_id}")
        if self._expected_node_id not in (NO_NODE, answer.node_id):
            raise OtherNode(f"{who} listens there, not node {self._expected_node_id}: check its address")

        if self._requires_proof and not answer.needs_proof:
            raise SecretNeeded(f"this node has a cluster.secret and {who} has none: set the same one on all nodes")
        if self._secret is None and answer.needs_proof:
            raise SecretNeeded(f"{who} has a cluster.secret and this node has none: set the same one on all nodes")

        if not me.min_version <= answer.version <= me.max_version:
            raise NoCommonVersion(_ranges(me, answer))
        if len(answer.nonce) != NONCE_BYTES or answer.nonce == self._nonce:
            raise InvalidHello("the response has an invalid nonce")

    def _proof_answered(self, correlation_id: int, body: Any) -> None:
        _expect(correlation_id, _PROOF_ID)
        assert self._secret is not None
        assert self._shared is not None
        assert self._answer is not None
        if self.peer is not None:
            raise MalformedMessage("an unexpected response")

        response = _decode(HelloProofResponse, body)
        if response.error_code != HelloError.NONE:
            raise hello_refused(response.error_code, response.error_message)

        key = self._shared.bound_to(self._channel)
        me = self._identity
        is_proven = key.is_proven(response.proof, Role.ACCEPTOR, self._hello, self._answer_body)
        if not is_proven and self._requires_proof:
            raise WrongSecret("the other node has a different cluster.secret: it may belong to another cluster")

        if is_proven and self._answer.secret_path and (me.cluster_id is None or self._answer.node_id < me.node_id):
            self._secret.adopt(self._shared)
        self._finish_hello(is_proven=is_proven)

    def _finish_hello(self, *, is_proven: bool) -> None:
        response = self._answer
        assert response is not None
        if self._secret is not None:
            self._secret.record_hello(response.node_id, Role.ACCEPTOR, is_proven=is_proven)
        self.peer = Peer(
            node_id=response.node_id,
            incarnation=response.incarnation,
            start_id=response.start_id,
            purpose=self._purpose,
            version=response.version,
            is_proven=is_proven,
            has_gate=response.has_gate,
        )


class AcceptorHello:
    """The accepting side. ``received`` takes frames and returns responses; then ``peer`` or ``refusal`` is set.

    After a refusal, the caller sends the response and closes the connection.
    """

    def __init__(
        self, identity: HelloIdentity, secret: Secret | None, nonce: bytes, admit: Callable[[Peer], None]
    ) -> None:
        """``admit`` is called last, once the peer is authenticated. It may raise HelloRefused."""
        assert len(nonce) == NONCE_BYTES
        self.peer: Peer | None = None
        self.refusal: HelloRefused | None = None

        self._identity = identity
        self._secret = secret
        self._nonce = nonce
        self._admit = admit

        self._channel = b""
        self._hello = b""
        self._answer_body = b""
        self._candidate: Peer | None = None
        self._is_member = False
        self._greeted_with: Secret | None = None

    def bind(self, channel: bytes) -> None:
        """Make the proofs valid only on a connection with this `channel_binding`."""
        self._channel = channel

    def received(self, frame: Any) -> bytes:
        """Handle a request. Returns the response. Raises MalformedMessage if it isn't a hello."""
        start = read_request(frame)
        expected = HELLO_KEY if self._candidate is None else HELLO_PROOF_KEY
        if self.peer is not None or self.refusal is not None or start.api_key != expected:
            raise MalformedMessage(f"API {start.api_key} where a hello was expected")
        if start.api_version != HELLO_VERSION:
            raise MalformedMessage(f"version {start.api_version} of the hello isn't known")
        body = frame[start.body :]
        response = self._greet(body) if self._candidate is None else self._verify(body)
        return response_frame(start.correlation_id, response)

    def _greet(self, body: Any) -> bytes:
        me = self._identity
        hello = _decode(HelloRequest, body)
        secret = self._secret
        self._is_member = hello.cluster_id is not None
        needs_proof = secret is not None and (hello.has_secret or hello.has_made_secret or not self._is_exempt)

        response = HelloResponse(
            min_version=me.min_version,
            max_version=me.max_version,
            cluster_id=me.cluster_id,
            node_id=me.node_id,
            incarnation=me.incarnation,
            start_id=me.start_id,
            needs_proof=needs_proof,
            nonce=self._nonce,
            has_gate=True,
        )

        self._greeted_with = secret and secret.bound_to(self._channel)
        if secret is not None and secret.path is not None and hello.has_made_secret:
            response.secret_path = secret.path
            response.secret_fingerprint = secret.fingerprint(bytes(hello.nonce))

        try:
            candidate = self._check(hello)
            response.version = candidate.version
            if not needs_proof:
                self._let_in(candidate)
        except HelloRefused as refusal:
            self.refusal = refusal
            response.error_code = refusal.code
            response.error_message = str(refusal)
        else:
            self._candidate = candidate

        self._hello = bytes(body)
        self._answer_body = codec(HelloResponse, HELLO_VERSION).encode(response)
        return self._answer_body

    @property
    def _is_exempt(self) -> bool:
        return self._secret is None or self._secret.exempts(is_member=self._is_member)

    def _let_in(self, peer: Peer) -> None:
        self._admit(peer)
        self.peer = peer
        if self._secret is not None and self._is_member:
            self._secret.record_hello(peer.node_id, Role.DIALER, is_proven=peer.is_proven)

    def _lacks_made_secret(self) -> str:
        return (
            f"{self._identity} is protected, and has made a cluster.secret, which is in its data folder. Start the "
            "other node in this version, as the same user, and protected too, for example with SASL in its listeners. "
            "Or give it the content of that file as cluster.secret"
        )

    def _check(self, hello: HelloRequest) -> Peer:
        """Validate the hello as far as possible without the proof, and return its peer. Raises HelloRefused."""
        me = self._identity
        purpose = _purpose(hello)
        version = min(hello.max_version, me.max_version)
        if version < max(hello.min_version, me.min_version):
            raise NoCommonVersion(_ranges(me, hello))

        who = "a joining node" if purpose is Purpose.JOIN else f"node {hello.node_id}"
        if me.cluster_id is None:
            raise NotJoined(f"{me} here hasn't joined any cluster yet")
        if hello.cluster_id != me.cluster_id and (hello.cluster_id is not None or purpose is not Purpose.JOIN):
            raise OtherCluster(
                f"{who} belongs to cluster {hello.cluster_id}, {me} here to {me.cluster_id}: if {me} has lost its "
                "data folder, start it again with an empty one, and with join"
            )

        if hello.expected_node_id not in (NO_NODE, me.node_id):
            raise OtherNode(f"{me} listens here, not node {hello.expected_node_id}: check its address")
        if hello.node_id == me.node_id and me.node_id != NO_NODE:
            raise IdTaken(f"{me} is here: another node uses its id, or its address is configured for another node")

        lacks_secret = not (hello.has_secret or hello.has_made_secret or self._is_exempt)
        if lacks_secret and self._secret is not None and self._secret.path is not None:
            raise SecretNeeded(self._lacks_made_secret())
        if lacks_secret or (hello.has_secret and self._secret is None):
            with_one, without = (who, me) if hello.has_secret else (me, who)
            raise SecretNeeded(f"{with_one} has a cluster.secret and {without} has none: set the same one on all nodes")

        reported = Address(hello.listen_host or "", hello.listen_port)
        says_reached_at = reported if reported.is_possible else None
        return Peer(
            node_id=hello.node_id,
            incarnation=hello.incarnation,
            start_id=hello.start_id,
            purpose=purpose,
            version=version,
            is_proven=False,
            says_reached_at=says_reached_at,
        )

    def _verify(self, body: Any) -> bytes:
        assert self._secret is not None
        assert self._candidate is not None
        request = _decode(HelloProofRequest, body)
        response = HelloProofResponse()

        # This node may have adopted another secret since it answered the hello. The dialer may have read the old secret
        # or the new secret from the file, so both are accepted.
        accepted = filter(None, (self._secret, self._secret.previous))
        keys = filter(None, (self._greeted_with, *(secret.bound_to(self._channel) for secret in accepted)))
        proven = (key for key in keys if key.is_proven(request.proof, Role.DIALER, self._hello, self._answer_body))
        key = next(proven, None)

        try:
            if key is None and not self._is_exempt:
                differs = f"the cluster.secret of node {self._candidate.node_id} doesn't match that of {self._identity}"
                raise WrongSecret(differs if self._secret.path is None else self._lacks_made_secret())
            self._let_in(replace(self._candidate, is_proven=key is not None))
            if key is not None:
                response.proof = key.prove(Role.ACCEPTOR, self._hello, self._answer_body)
        except HelloRefused as refusal:
            self.refusal = refusal
            response.error_code = refusal.code
            response.error_message = str(refusal)

        return codec(HelloProofResponse, HELLO_VERSION).encode(response)


def read_hello(frame: bytes) -> HelloRequest:
    """The hello in a connection's first frame, unchecked. Raises MalformedMessage."""
    if len(frame) < REQUEST_HEADER_BYTES or (start := read_request(frame)).api_key != HELLO_KEY:
        raise MalformedMessage("a hello was expected")
    return _decode(HelloRequest, frame[start.body :])


def _purpose(hello: HelloRequest) -> Purpose:
    """What the connection is for. Raises InvalidHello for invalid fields."""
    try:
        purpose = Purpose(hello.purpose)
    except ValueError:
        raise InvalidHello(f"purpose {hello.purpose} isn't known") from None
    if len(hello.nonce) != NONCE_BYTES:
        raise InvalidHello(f"a nonce of {len(hello.nonce)} bytes")
    if len(hello.listen_host or "") > MAX_HOST_LENGTH:
        raise InvalidHello("the host name is too long")
    if hello.incarnation < 0 or hello.node_id < (NO_NODE if purpose is Purpose.JOIN else 0):
        raise InvalidHello(f"node {hello.node_id}, incarnation {hello.incarnation}")
    return purpose


def _decode[T](cls: type[T], body: Any) -> T:
    message, end = codec(cls, HELLO_VERSION).decode(body)
    if end != len(body):
        raise MalformedMessage(f"{len(body) - end} bytes follow a {cls.__name__}")
    return message


def _expect(correlation_id: int, expected: int) -> None:
    if correlation_id != expected:
        raise MalformedMessage(f"an answer to request {correlation_id}, which wasn't sent")


def _ranges(me: HelloIdentity, other: HelloRequest | HelloResponse) -> str:
    return (
        f"{me} speaks versions {me.min_version} to {me.max_version} between nodes, node {other.node_id}"
        f" {other.min_version} to {other.max_version}: upgrade the older one"
    )
