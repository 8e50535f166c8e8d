"""While the secret or TLS changes, nodes in neighbouring stages connect, and all others are refused."""

from __future__ import annotations

from itertools import product

import pytest
from support.consensus.transports import Node, identity

from walrusmq.certificates import make_certificates
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.consensus.transport.secret import Secret
from walrusmq.consensus.transport.transport import Transport
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.tls import channel_binding
from walrusmq.runtime.tls.credentials import Credentials, TlsOptions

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
