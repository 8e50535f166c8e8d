"""The requests for delegation tokens get the answers of a Kafka 4.4 without a token secret."""

import pytest
from support.metadata.handler_fakes import FakeNode, answer
from support.nodes.embedded import Wire, running_node

from walrusmq.broker.handlers.create_delegation_token import create_delegation_token
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.create_delegation_token import CreatableRenewers, CreateDelegationTokenRequest
from walrusmq.protocol.messages.describe_delegation_token import DescribeDelegationTokenRequest
from walrusmq.protocol.messages.expire_delegation_token import ExpireDelegationTokenRequest
from walrusmq.protocol.messages.renew_delegation_token import RenewDelegationTokenRequest


@pytest.mark.parametrize(
    ("name", "code", "time_ms"),
    [
        ("ANONYMOUS", ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, -1),
        ("alice", ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED, 0),
    ],
)
async def test_each_request_is_refused(tmp_path, name, code, time_ms):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        await wire.ask(DescribeDelegationTokenRequest(), 1)
        for connection in node.listener.connections:
            connection.admit(f"User:{name}")

        own = await wire.ask(CreateDelegationTokenRequest(), 1)
        assert (own.error_code, own.principal_name, own.expiry_timestamp_ms) == (code, name, time_ms)

        request = CreateDelegationTokenRequest(owner_principal_type="User", owner_principal_name="carl")
        for_other = await wire.ask(request, 3)
        assert (for_other.principal_name, for_other.token_requester_principal_name) == ("carl", name)

        renewers = [CreatableRenewers(principal_type="Group", principal_name="all")]
        for_group = await wire.ask(CreateDelegationTokenRequest(renewers=renewers), 2)
        assert for_group.error_code == (ErrorCode.INVALID_PRINCIPAL_TYPE if name == "alice" else code)

        for request in (RenewDelegationTokenRequest(hmac=b"x"), ExpireDelegationTokenRequest(hmac=b"x")):
            response = await wire.ask(request, 2)
            assert (response.error_code, response.expiry_timestamp_ms) == (code, time_ms)
        assert (await wire.ask(DescribeDelegationTokenRequest(owners=None), 3)).error_code == code


@pytest.mark.parametrize(
    ("version", "owner", "named", "requester"),
    [
        (2, (None, None), ("User", "ada"), ("", "")),
        (3, (None, None), ("User", "ada"), ("User", "ada")),
        (3, ("Group", ""), ("User", "ada"), ("User", "ada")),
        (3, ("Group", "all"), ("Group", "all"), ("User", "ada")),
        (3, (None, "carl"), ("", "carl"), ("User", "ada")),
    ],
)
def test_a_refusal_names_the_owner_and_the_requester_with_their_types(version, owner, named, requester):
    request = CreateDelegationTokenRequest(renewers=[CreatableRenewers(principal_type="User", principal_name="bob")])
    if version >= 3:
        request.owner_principal_type, request.owner_principal_name = owner

    response = answer(create_delegation_token, request, FakeNode(), version, principal="User:ada")

    assert response.error_code == ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED
    assert (response.principal_type, response.principal_name) == named
    assert (response.token_requester_principal_type, response.token_requester_principal_name) == requester
