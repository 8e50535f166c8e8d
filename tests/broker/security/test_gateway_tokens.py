"""A gateway's token names its client once, to one node, on one connection."""

from types import SimpleNamespace

import pytest

from walrusmq.broker.security.gateway_tokens import ANY_NODE, Client, GatewayTokens
from walrusmq.protocol.errors import ClusterAuthorizationFailed
from walrusmq.protocol.messages.internal.identify_client import IdentifyClientRequest

ADA = Client("User:ada", "10.0.0.1")


async def test_another_node_learns_the_client_once_and_only_with_its_own_token():
    tokens = GatewayTokens()
    token = tokens.issue(2, b"binding", ADA)

    async def identify(node_id, binding):
        request = IdentifyClientRequest(token=token, binding=binding)
        response = await tokens.peer_handlers()[IdentifyClientRequest](request, SimpleNamespace(node_id=node_id))
        return response.principal, response.host

    for wrong in ((3, b"binding"), (2, b"other"), (2, b"")):
        with pytest.raises(ClusterAuthorizationFailed):
            await identify(*wrong)

    assert await identify(2, b"binding") == ADA
    with pytest.raises(ClusterAuthorizationFailed):
        await identify(2, b"binding")


def test_a_token_for_any_node_is_bound_to_its_connection_and_can_be_withdrawn():
    tokens = GatewayTokens()
    used, unused = (tokens.issue(ANY_NODE, b"binding", ADA) for _ in range(2))

    assert [tokens.redeem(used, 7, binding) for binding in (b"other", b"binding", b"binding")] == [None, ADA, None]
    assert [tokens.withdraw(token) for token in (used, unused)] == [False, True]
    assert tokens.redeem(unused, 7, b"binding") is None
