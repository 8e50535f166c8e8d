"""CreateAcls and DeleteAcls on a node with an authorizer: each entry gets its own outcome."""

import pytest
from support.nodes.embedded import Wire, running_node

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.create_acls import AclCreation, CreateAclsRequest
from walrusmq.protocol.messages.delete_acls import DeleteAclsFilter, DeleteAclsRequest

ANY, TOPIC, READ, ALLOW, UNDEFINED = 1, 2, 3, 3, 99
OK, INVALID = ErrorCode.NONE, ErrorCode.INVALID_REQUEST


@pytest.fixture
async def node(tmp_path):
    settings = {"authorizer": "standard", "super_users": "User:ANONYMOUS", "fsync": "never"}
    async with running_node(tmp_path, **settings) as node:
        yield node


@pytest.fixture
async def wire(node):
    async with await Wire.to(node) as wire:
        yield wire


async def create(wire, *principals):
    """Let each principal read a topic, and return the error codes."""
    usual = {"resource_type": TOPIC, "resource_name": "t", "host": "*", "operation": READ, "permission_type": ALLOW}
    creations = [AclCreation(principal=principal, **usual) for principal in principals]
    response = await wire.ask(CreateAclsRequest(creations=creations), 3)
    return [result.error_code for result in response.results]


def of(principal, operation=ANY):
    anything = {"resource_type_filter": ANY, "resource_name_filter": None, "host_filter": None, "permission_type": ANY}
    return DeleteAclsFilter(principal_filter=principal, operation=operation, **anything)


async def delete(wire, *filters):
    """For each filter, its error code or the principals of the removed rules."""
    response = await wire.ask(DeleteAclsRequest(filters=list(filters)), 3)
    return [
        each.error_code or sorted(rule.principal for rule in each.matching_acls) for each in response.filter_results
    ]


def principals(node):
    return sorted(rule.principal for rule in node.image.acls.rules)


async def test_an_invalid_entry_does_not_hold_up_the_others(node, wire):
    assert await create(wire, "User:a", "untyped", "User:b", "User:c") == [OK, INVALID, OK, OK]
    assert principals(node) == ["User:a", "User:b", "User:c"]

    outcomes = await delete(wire, of("User:a"), of("User:c", UNDEFINED), of("User:b"))
    assert outcomes == [["User:a"], INVALID, ["User:b"]]
    assert principals(node) == ["User:c"]


async def test_a_request_over_the_limit_changes_nothing(node, wire, monkeypatch):
    for handler in ("create_acls", "delete_acls"):
        monkeypatch.setattr(f"walrusmq.broker.handlers.{handler}.MAX_CHANGED_ACLS", 2)

    assert await create(wire, "User:a", "User:b", "User:c") == [ErrorCode.POLICY_VIOLATION] * 3
    assert principals(node) == []
    assert await create(wire, "User:a", "User:b") + await create(wire, "User:c") == [OK] * 3

    assert await delete(wire, of("User:a"), of("User:b"), of("User:c")) == [INVALID] * 3
    assert await delete(wire, of("User:c")) == [["User:c"]]
    assert await delete(wire, of(None)) == [["User:a", "User:b"]]
