"""The hello handshake: which peers are accepted, and which errors the others get."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.consensus.hellos import (
    CLUSTER,
    OTHER_CLUSTER,
    PREFIX_BYTES,
    SECRET,
    Acceptor,
    dialer,
    identity,
    meet,
    nonce,
)

from walrusmq.consensus.transport.errors import (
    HelloRefused,
    IdTaken,
    InvalidHello,
    NoCommonVersion,
    NotJoined,
    OtherCluster,
    OtherNode,
    SecretNeeded,
    StaleIncarnation,
    WrongSecret,
)
from walrusmq.consensus.transport.framing import read_response, request_frame, response_frame
from walrusmq.consensus.transport.hello import AcceptorHello, HelloIdentity, Peer
from walrusmq.consensus.transport.secret import Role, Secret
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import MalformedMessage
from walrusmq.protocol.messages.internal import HELLO_KEY, HELLO_PROOF_KEY, Purpose
from walrusmq.protocol.messages.internal.hello import HelloError, HelloRequest, HelloResponse
from walrusmq.protocol.messages.internal.hello_proof import HelloProofResponse
from walrusmq.runtime.network.address import Address


def refused(asks: object, answers: AcceptorHello) -> HelloRefused:
    """The dialer's error. If it was the acceptor that refused, it must have recorded the same error."""
    with pytest.raises(HelloRefused) as caught:
        meet(asks, answers)  # type: ignore[arg-type]
    if answers.refusal is not None:
        assert (type(answers.refusal), str(answers.refusal)) == (type(caught.value), str(caught.value))
        assert answers.peer is None
    return caught.value


@pytest.mark.parametrize("secret", [None, SECRET])
@pytest.mark.parametrize("purpose", [Purpose.CONTROL, Purpose.REPLICATION, Purpose.BULK, Purpose.STREAM])
def test_two_nodes_of_a_cluster_learn_who_the_other_is(secret: str | None, purpose: Purpose) -> None:
    asks = dialer(identity(1, incarnation=17), purpose=purpose, secret=secret)
    answers = Acceptor(identity(2, incarnation=5), secret=secret)
    seen_by_1, seen_by_2 = meet(asks, answers)
    assert seen_by_1 == Peer(2, 5, bytes([2]) * 16, purpose, 0, secret is not None, has_gate=True)
    assert seen_by_2 == Peer(1, 17, bytes([1]) * 16, purpose, 0, secret is not None)
    assert answers.admitted == [seen_by_2]


@pytest.mark.parametrize("secret", [None, SECRET])
def test_a_dialer_announces_its_address_if_it_knows_it(secret: str | None) -> None:
    asks = dialer(identity(1, reached_at=Address("fe80::1", 9091)), secret=secret)
    _, seen = meet(asks, Acceptor(secret=secret))
    assert seen.says_reached_at == Address("fe80::1", 9091)
    _, seen = meet(dialer(secret=secret), Acceptor(secret=secret))
    assert seen.says_reached_at is None


def test_an_overlong_host_name_is_refused() -> None:
    asks = dialer(identity(1, reached_at=Address("h" * 256, 9091)))
    assert isinstance(refused(asks, Acceptor()), InvalidHello)


def test_the_highest_common_version_is_chosen() -> None:
    asks = dialer(identity(1, min_version=1, max_version=7))
    assert [peer.version for peer in meet(asks, Acceptor(identity(2, min_version=3, max_version=5)))] == [5, 5]


@pytest.mark.parametrize(("mine", "theirs"), [((1, 2), (3, 4)), ((3, 4), (1, 2))])
def test_disjoint_version_ranges_are_reported(mine: tuple[int, int], theirs: tuple[int, int]) -> None:
    asks = dialer(identity(1, min_version=mine[0], max_version=mine[1]))
    error = refused(asks, Acceptor(identity(2, min_version=theirs[0], max_version=theirs[1])))
    assert isinstance(error, NoCommonVersion)
    assert f"node 2 speaks versions {theirs[0]} to {theirs[1]}" in str(error)
    assert f"node 1 {mine[0]} to {mine[1]}" in str(error)


def test_a_cluster_mismatch_names_both_clusters() -> None:
    error = refused(dialer(identity(1, cluster_id=OTHER_CLUSTER)), Acceptor())
    assert isinstance(error, OtherCluster)
    assert OTHER_CLUSTER in str(error)
    assert CLUSTER in str(error)


def test_the_dialer_rejects_an_acceptor_from_another_cluster() -> None:
    assert isinstance(_answered(cluster_id=OTHER_CLUSTER, node_id=2, nonce=nonce(2)), OtherCluster)


def test_a_node_without_a_cluster_may_only_join() -> None:
    newcomer = HelloIdentity(None, -1, bytes([9]) * 16)
    _, seen = meet(dialer(newcomer, purpose=Purpose.JOIN, expected=-1), Acceptor())
    assert seen.node_id == -1
    assert isinstance(refused(dialer(identity(3, cluster_id=None)), Acceptor()), OtherCluster)
    assert isinstance(refused(dialer(newcomer), Acceptor()), InvalidHello)


def test_a_node_that_is_in_no_cluster_yet_says_so() -> None:
    error = refused(dialer(identity(1)), Acceptor(HelloIdentity(None, -1, bytes([9]) * 16)))
    assert isinstance(error, NotJoined)
    assert "hasn't joined any cluster yet" in str(error)


def test_a_node_that_returns_to_join_with_another_clusters_folder_is_refused() -> None:
    returned = identity(3, cluster_id=OTHER_CLUSTER)
    assert isinstance(refused(dialer(returned, purpose=Purpose.JOIN, expected=-1), Acceptor()), OtherCluster)


def test_both_sides_detect_the_wrong_node_at_an_address() -> None:
    error = refused(dialer(expected=3), Acceptor())
    assert isinstance(error, OtherNode)
    assert "node 2 listens here, not node 3" in str(error)
    assert isinstance(_answered(cluster_id=CLUSTER, node_id=4, nonce=nonce(2)), OtherNode)


def test_a_second_node_with_the_acceptors_id_is_refused() -> None:
    error = refused(dialer(identity(2, start_id=bytes(16))), Acceptor())
    assert isinstance(error, IdTaken)
    assert "node 2 is here" in str(error)


@pytest.mark.parametrize("error", [IdTaken("node 1 lives"), StaleIncarnation("node 1 has started anew")])
def test_a_refusal_by_the_transport_reaches_the_dialer(error: HelloRefused) -> None:
    def admit(peer: Peer) -> None:
        raise error

    for secret in (None, Secret(SECRET)):
        answers = AcceptorHello(identity(2), secret, nonce(2), admit)
        got = refused(dialer(secret=SECRET if secret else None), answers)
        assert (type(got), str(got)) == (type(error), str(error))


@pytest.mark.parametrize(("mine", "theirs"), [(SECRET, None), (None, SECRET)])
def test_a_secret_on_one_side_only_is_reported(mine: str | None, theirs: str | None) -> None:
    error = refused(dialer(secret=mine), Acceptor(secret=theirs))
    assert isinstance(error, SecretNeeded)
    one, other = ("node 1", "node 2") if mine else ("node 2", "node 1")
    assert f"{one} has a cluster.secret and {other} has none" in str(error)


def test_a_wrong_secret_is_refused_before_admission() -> None:
    answers = Acceptor(secret=SECRET)
    error = refused(dialer(secret=SECRET + "!"), answers)
    assert isinstance(error, WrongSecret)
    assert answers.admitted == []
    assert SECRET not in str(error)


def test_the_dialer_rejects_an_acceptor_that_does_not_know_the_secret() -> None:
    asks = dialer(secret=SECRET)
    answers = Acceptor(secret=SECRET)
    proof_frame = asks.received(answers.received(asks.start()[PREFIX_BYTES:])[PREFIX_BYTES:])
    assert proof_frame is not None
    forged = codec(HelloProofResponse, 0).encode(HelloProofResponse(proof=bytes(PROOF_BYTES)))
    with pytest.raises(WrongSecret):
        asks.received(response_frame(2, forged)[PREFIX_BYTES:])
    assert asks.peer is None


def test_a_reflected_proof_is_rejected() -> None:
    asks, answers = dialer(secret=SECRET), Acceptor(secret=SECRET)
    proof_frame = asks.received(answers.received(asks.start()[PREFIX_BYTES:])[PREFIX_BYTES:])
    assert proof_frame is not None
    reflected = codec(HelloProofResponse, 0).encode(HelloProofResponse(proof=proof_frame[-PROOF_BYTES - 1 : -1]))
    with pytest.raises(WrongSecret):
        asks.received(response_frame(2, reflected)[PREFIX_BYTES:])


def test_a_dialer_with_a_secret_rejects_an_acceptor_that_asks_for_no_proof() -> None:
    answered = _answered(secret=SECRET, cluster_id=CLUSTER, node_id=2, nonce=nonce(2))
    assert isinstance(answered, SecretNeeded)
    assert "this node has a cluster.secret and node 2 has none" in str(answered)


def test_a_reflected_nonce_is_rejected() -> None:
    assert isinstance(_answered(cluster_id=CLUSTER, node_id=2, nonce=nonce(1)), InvalidHello)


def test_a_hello_and_proof_cannot_be_replayed_on_another_connection() -> None:
    asks, answers = dialer(secret=SECRET), Acceptor(secret=SECRET, number=2)
    hello = asks.start()
    proof = asks.received(answers.received(hello[PREFIX_BYTES:])[PREFIX_BYTES:])
    assert proof is not None
    replayed_to = Acceptor(secret=SECRET, number=3)
    replayed_to.received(hello[PREFIX_BYTES:])
    replayed_to.received(proof[PREFIX_BYTES:])
    assert isinstance(replayed_to.refusal, WrongSecret)
    assert replayed_to.admitted == []


PROOF_BYTES = 32
CHANGES = {
    "purpose": {"purpose": int(Purpose.BULK)},
    "node id": {"node_id": 3},
    "incarnation": {"incarnation": 9},
    "expected node": {"expected_node_id": -1},
    "version range": {"max_version": 7},
    "start": {"start_id": bytes(16)},
}


@pytest.mark.parametrize("what", CHANGES)
def test_tampering_with_the_hello_breaks_the_proof(what: str) -> None:
    asks, answers = dialer(secret=SECRET), Acceptor(secret=SECRET)
    hello, _ = codec(HelloRequest, 0).decode(asks.start()[PREFIX_BYTES + 11 :])
    for name, value in CHANGES[what].items():
        setattr(hello, name, value)
    changed = request_frame(HELLO_KEY, 0, 1, codec(HelloRequest, 0).encode(hello))
    proof = asks.received(answers.received(changed[PREFIX_BYTES:])[PREFIX_BYTES:])
    assert proof is not None
    answers.received(proof[PREFIX_BYTES:])
    assert isinstance(answers.refusal, WrongSecret)


def test_tampering_with_the_response_breaks_the_proof() -> None:
    asks, answers = dialer(secret=SECRET), Acceptor(secret=SECRET)
    answer_bytes = answers.received(asks.start()[PREFIX_BYTES:])
    _, body = read_response(answer_bytes[PREFIX_BYTES:])
    answer, _ = codec(HelloResponse, 0).decode(answer_bytes[PREFIX_BYTES + body :])
    answer.incarnation += 1
    changed = response_frame(1, codec(HelloResponse, 0).encode(answer))
    proof = asks.received(changed[PREFIX_BYTES:])
    assert proof is not None
    answers.received(proof[PREFIX_BYTES:])
    assert isinstance(answers.refusal, WrongSecret)


@pytest.mark.parametrize(
    "changes",
    [
        {"purpose": 9},
        {"nonce": b""},
        {"nonce": bytes(31)},
        {"node_id": -1},
        {"node_id": -2},
        {"incarnation": -1},
    ],
)
def test_invalid_field_values_are_refused(changes: dict[str, object]) -> None:
    values = {"cluster_id": CLUSTER, "node_id": 1, "nonce": nonce(1)}
    hello = HelloRequest(**(values | changes))  # type: ignore[arg-type]
    answers = Acceptor()
    answers.received(request_frame(HELLO_KEY, 0, 1, codec(HelloRequest, 0).encode(hello))[PREFIX_BYTES:])
    assert isinstance(answers.refusal, InvalidHello)


@pytest.mark.parametrize("key", [HELLO_PROOF_KEY, 10_002, 20_000, -1])
def test_any_request_before_the_hello_is_malformed(key: int) -> None:
    with pytest.raises(MalformedMessage, match=f"API {key} where a hello was expected"):
        Acceptor().received(request_frame(key, 0, 1, b"")[PREFIX_BYTES:])


@pytest.mark.parametrize("key", [0, 18, 9_999])
def test_a_client_request_is_identified_in_the_error(key: int) -> None:
    with pytest.raises(MalformedMessage, match=f"API {key} is for clients"):
        Acceptor().received(request_frame(key, 0, 1, b"")[PREFIX_BYTES:])


def test_nothing_is_served_between_hello_and_proof() -> None:
    asks, answers = dialer(secret=SECRET), Acceptor(secret=SECRET)
    hello = asks.start()[PREFIX_BYTES:]
    answers.received(hello)
    for frame in (hello, request_frame(10_002, 0, 1, b"\0")[PREFIX_BYTES:]):
        with pytest.raises(MalformedMessage):
            answers.received(frame)
    assert answers.peer is None


def test_an_unknown_error_code_is_still_a_refusal() -> None:
    answer = HelloResponse(error_code=99, error_message="the moon is full")
    asks = dialer()
    asks.start()
    with pytest.raises(HelloRefused, match="the moon is full"):
        asks.received(response_frame(1, codec(HelloResponse, 0).encode(answer))[PREFIX_BYTES:])
    assert HelloError(99) is HelloError.UNKNOWN


def test_text_from_a_peer_is_sanitised_and_truncated_in_errors() -> None:
    error = refused(dialer(identity(1, cluster_id="x\ny\x1b[2J" + "z" * 2000)), Acceptor())
    assert str(error).isprintable()
    assert len(str(error)) <= 500


def test_str_and_repr_hide_the_secret() -> None:
    secret = Secret(SECRET)
    assert SECRET not in f"{secret} {secret!r} {[secret]}"


def test_a_proof_is_bound_to_one_role_and_one_pair_of_hellos() -> None:
    secret = Secret(SECRET)
    proof = secret.prove(Role.DIALER, b"hello", b"answer")
    assert secret.is_proven(proof, Role.DIALER, b"hello", b"answer")
    assert not secret.is_proven(proof, Role.ACCEPTOR, b"hello", b"answer")
    assert not secret.is_proven(proof, Role.DIALER, b"helloa", b"nswer")
    assert not Secret(SECRET + " ").is_proven(proof, Role.DIALER, b"hello", b"answer")
    assert not secret.is_proven(proof[:-1], Role.DIALER, b"hello", b"answer")


@given(st.lists(st.binary(min_size=5, max_size=120), min_size=1, max_size=3), st.booleans())
def test_random_bytes_never_get_past_an_acceptor(frames: list[bytes], has_secret: bool) -> None:
    answers = Acceptor(secret=SECRET if has_secret else None)
    for frame in frames:
        try:
            answers.received(memoryview(frame))
        except MalformedMessage:
            break
    assert answers.peer is None


@given(st.lists(st.binary(min_size=5, max_size=120), min_size=1, max_size=3))
def test_random_bytes_never_get_past_a_dialer(frames: list[bytes]) -> None:
    asks = dialer(secret=SECRET)
    asks.start()
    for frame in frames:
        try:
            asks.received(memoryview(frame))
        except MalformedMessage, HelloRefused:
            break
    assert asks.peer is None


@given(st.integers(0, 1 << 16), st.integers(0, 7), st.booleans())
def test_a_flipped_bit_in_the_signed_bytes_fails_authentication(place: int, bit: int, in_proof: bool) -> None:
    asks, answers = dialer(secret=SECRET), Acceptor(secret=SECRET)
    frames = [bytearray(asks.start()[PREFIX_BYTES:])]
    other = dialer(secret=SECRET)
    witness = Acceptor(secret=SECRET)
    proof = other.received(witness.received(other.start()[PREFIX_BYTES:])[PREFIX_BYTES:])
    assert proof is not None
    frames.append(bytearray(proof[PREFIX_BYTES:]))
    changed = frames[in_proof]
    spot = place % len(changed)
    changed[spot] ^= 1 << bit
    try:
        for frame in frames:
            answers.received(bytes(frame))
    except MalformedMessage:
        pass
    # the proof doesn't cover the header's correlation id and client id
    assert answers.peer is None or spot < 11
    assert answers.peer is None or answers.peer == replace(answers.peer, node_id=1)


def _answered(secret: str | None = None, **fields: object) -> HelloRefused:
    """The error that node 1 raises when it dials node 2 and gets a response with these fields."""
    asks = dialer(secret=secret)
    asks.start()
    with pytest.raises(HelloRefused) as caught:
        asks.received(response_frame(1, codec(HelloResponse, 0).encode(HelloResponse(**fields)))[PREFIX_BYTES:])  # type: ignore[arg-type]
    return caught.value
