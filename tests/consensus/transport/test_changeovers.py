"""While the secret or TLS changes, nodes in neighbouring stages connect, and all others are refused."""

from itertools import product

import pytest
from support.consensus.transports import Node, identity
from support.waiting import until

from walrusmq.certificates import make_certificates
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.consensus.transport.secret import Secret
from walrusmq.consensus.transport.transport import Transport
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.tls import channel_binding
from walrusmq.runtime.tls.credential_files import TlsOptions
from walrusmq.runtime.tls.credentials import Credentials

SECRETS = [Secret("old"), Secret("new", Secret("old")), Secret("new")]


def tls_stages(folder):
    made = make_certificates(folder)
    options = {"key": str(made.node.key), "ca": str(made.ca), "client_auth": "required", "is_for_nodes": True}
    certificate = str(made.node.certificate)
    return [None, *(Credentials(TlsOptions(certificate, **options, allows_plaintext=each)) for each in (True, False))]


async def outcome_of(*ends):
    """Each end is a secret and credentials. The first dials the second."""
    dialer, acceptor = (
        Transport(identity(node_id), Address("127.0.0.1", 0), Node(node_id), secret=secret, credentials=credentials)
        for node_id, (secret, credentials) in enumerate(ends, 1)
    )
    try:
        connection = await dialer._dial(await acceptor.start(), Purpose.CONTROL, 2, 15_000)
        return "encrypted" if channel_binding(connection._transport) else "plain"
    except TransportError:
        return "refused"
    finally:
        await dialer.stop()
        await acceptor.stop()


@pytest.mark.parametrize(("own_secret", "other_secret"), list(product(range(3), repeat=2)))
async def test_only_neighbouring_stages_connect_and_use_tls_if_both_can(tmp_path, own_secret, other_secret):
    stages = tls_stages(tmp_path)
    for own, other in product(range(3), repeat=2):
        expected = "encrypted" if own and other else "plain"
        if 2 in (abs(own - other), abs(own_secret - other_secret)):
            expected = "refused"
        found = await outcome_of((SECRETS[own_secret], stages[own]), (SECRETS[other_secret], stages[other]))
        assert found == expected, (own, other)


async def test_a_changing_node_still_refuses_other_secrets_and_other_cas(tmp_path):
    changing = SECRETS[1], tls_stages(tmp_path / "own")[1]
    for stranger in (None, None), (Secret("third"), None), (SECRETS[1], tls_stages(tmp_path / "other")[1]):
        assert await outcome_of(stranger, changing) == await outcome_of(changing, stranger) == "refused"


@pytest.mark.parametrize("is_dialer", [True, False])
@pytest.mark.parametrize("peer_has_tls", [True, False])
async def test_a_node_that_begins_to_insist_on_tls_closes_only_connections_without_it(
    tmp_path, is_dialer, peer_has_tls
):
    stages = tls_stages(tmp_path)
    own, peer = (
        Transport(identity(node_id), Address("127.0.0.1", 0), Node(node_id), secret=SECRETS[0], credentials=credentials)
        for node_id, credentials in ((1, stages[1]), (2, stages[1] if peer_has_tls else None))
    )
    dialer, acceptor, acceptor_id = (own, peer, 2) if is_dialer else (peer, own, 1)
    try:
        dialed = await dialer._dial(await acceptor.start(), Purpose.CONTROL, acceptor_id, 15_000)
        await until(lambda: acceptor._acceptor.is_connected(3 - acceptor_id))
        (connection,) = [dialed] if is_dialer else own._acceptor.connections
        own.drop_plaintext()
        assert connection.is_closing != peer_has_tls
    finally:
        await own.stop()
        await peer.stop()
