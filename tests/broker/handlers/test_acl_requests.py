"""The ACL requests on a node with an authorizer: each entry gets its own outcome."""

import pytest
from support.nodes.embedded import Wire, running_node

from walrusmq import Acl, AclFilter, Admin
from walrusmq.broker.security.acl_changes import add_acls
from walrusmq.protocol.acls import Operation, PatternType, Permission, ResourceType
from walrusmq.protocol.errors import ErrorCode, RequestTimedOut
from walrusmq.protocol.messages.create_acls import AclCreation, CreateAclsRequest
from walrusmq.protocol.messages.delete_acls import DeleteAclsFilter, DeleteAclsRequest
from walrusmq.protocol.messages.describe_acls import DescribeAclsRequest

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
    assert all(bool(result.error_message) == bool(result.error_code) for result in response.results)
    return [result.error_code for result in response.results]


def of(principal, operation=ANY):
    anything = {"resource_type_filter": ANY, "resource_name_filter": None, "host_filter": None, "permission_type": ANY}
    return DeleteAclsFilter(principal_filter=principal, operation=operation, **anything)


async def delete(wire, *filters):
    """For each filter, its error code or the principals of the removed rules."""
    response = await wire.ask(DeleteAclsRequest(filters=list(filters)), 3)
    assert all(bool(each.error_message) == bool(each.error_code) for each in response.filter_results)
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


async def test_each_field_of_a_filter_selects_and_each_field_of_a_rule_comes_back(node):
    usual = Acl.allow("a", "read", topic="t")
    differences = {
        "resource_type": ResourceType.GROUP,
        "name": "u",
        "pattern_type": PatternType.PREFIXED,
        "principal": "User:b",
        "host": "10.0.0.1",
        "operation": Operation.WRITE,
        "permission": Permission.DENY,
    }
    others = [usual._replace(**{field: value}) for field, value in differences.items()]
    async with Admin(node.bootstrap_servers) as admin:
        await admin.create_acls([usual, *others])
        assert sorted(await admin.list_acls()) == sorted([usual, *others])

        for (field, value), rule in zip(differences.items(), others, strict=True):
            assert await admin.list_acls(AclFilter(**{field: value})) == [rule]
            assert await admin.delete_acls([AclFilter(**{field: value})]) == [rule]
        assert list(node.image.acls.rules) == [usual]


async def test_an_operation_that_only_the_client_knows_matches_nothing(wire):
    await create(wire, "User:a")
    anything = dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))
    request = DescribeAclsRequest(resource_type_filter=ANY, operation=UNDEFINED, permission_type=ANY, **anything)

    response = await wire.ask(request, 3)
    assert (response.error_code, response.resources) == (OK, [])


async def test_a_node_that_lags_deletes_the_rules_that_it_has_yet_to_learn(node, wire, monkeypatch):
    proposer = node.services.proposer
    propose = proposer.propose

    async def catch_up_and_propose(*command):
        monkeypatch.setattr(proposer, "propose", propose)
        await add_acls(proposer, [Acl.allow("late", "read", topic="t")])
        return await proposer.propose(*command)

    monkeypatch.setattr(proposer, "propose", catch_up_and_propose)
    assert await delete(wire, of(None)) == [["User:late"]]


async def test_a_change_that_fails_is_reported_for_each_entry(node, wire, monkeypatch):
    async def time_out(*_):
        raise RequestTimedOut("no majority")

    with monkeypatch.context() as patch:
        patch.setattr(node.services.proposer, "propose", time_out)
        assert await create(wire, "User:a", "untyped") == [ErrorCode.REQUEST_TIMED_OUT, INVALID]
        assert await delete(wire, of("User:a"), of("User:b")) == [ErrorCode.REQUEST_TIMED_OUT] * 2
