"""Which rules can be stored, in which order they change, and when a change is done."""

import pytest
from support.nodes.embedded import running_node

from walrusmq.broker.metadata.acls import ChangeAcls, saved_acl
from walrusmq.broker.security import acl_changes
from walrusmq.broker.security.acl_changes import MAX_ACL_LENGTH, add_acls, check_acl, remove_acls
from walrusmq.protocol.acls import CLUSTER_NAME, Acl, Operation, PatternType, Permission, ResourceType
from walrusmq.protocol.errors import InvalidRequest

USUAL = {
    "resource_type": ResourceType.TOPIC,
    "name": "t",
    "pattern_type": PatternType.LITERAL,
    "principal": "User:a",
    "host": "*",
    "operation": Operation.READ,
    "permission": Permission.ALLOW,
}
LONGEST_NAME = "t" * (MAX_ACL_LENGTH - len("User:a") - len("*"))


def rule(**fields):
    return Acl(**USUAL | fields)


@pytest.mark.parametrize(
    "fields",
    [
        {"resource_type": ResourceType.CLUSTER, "name": CLUSTER_NAME},
        {"pattern_type": PatternType.PREFIXED},
        {"name": LONGEST_NAME},
        {"host": "10.0.0.1"},
        {"host": "10.0.0.0/8"},
    ],
)
def test_a_rule_that_can_be_enforced_is_accepted(fields):
    assert check_acl(rule(**fields)) is None


@pytest.mark.parametrize(
    ("fields", "complaint"),
    [
        ({"resource_type": ResourceType.CLUSTER}, "the cluster's name"),
        ({"name": ""}, "can't be empty"),
        ({"pattern_type": PatternType.MATCH}, "LITERAL or PREFIXED"),
        ({"resource_type": ResourceType.ANY}, "ANY is for filters"),
        ({"operation": Operation.ANY}, "ANY is for filters"),
        ({"permission": Permission.ANY}, "ANY is for filters"),
        ({"name": LONGEST_NAME + "t"}, "characters together"),
        ({"principal": "a"}, "needs its type"),
        ({"host": ""}, "host must be"),
        ({"host": "10.0.0.0/99"}, "host must be"),
    ],
)
def test_any_other_rule_is_refused_with_the_reason(fields, complaint):
    with pytest.raises(InvalidRequest, match=complaint):
        check_acl(rule(**fields))


@pytest.mark.parametrize("denied", ["a", "z"])
async def test_a_denial_comes_first_and_goes_last_and_each_change_waits_for_the_other_nodes(
    tmp_path, monkeypatch, denied
):
    allowing = rule()
    denying = rule(name=denied, permission=Permission.DENY)
    steps = []
    monkeypatch.setattr(acl_changes, "ACLS_PER_COMMAND", 1)

    async def note_wait():
        steps.append("wait")

    def note_change(change):
        if isinstance(change.command, ChangeAcls):
            steps.extend([*change.command.added, *change.command.removed])

    async with running_node(tmp_path, fsync="never") as node:
        monkeypatch.setattr(node.services.proposer, "others_have_applied", note_wait)
        node.image.subscribe(note_change)

        await add_acls(node.services.proposer, [allowing, denying])
        assert steps == [saved_acl(denying), saved_acl(allowing), "wait"]

        steps.clear()
        await remove_acls(node.services.proposer, [denying, allowing])
        assert steps == [saved_acl(allowing), saved_acl(denying), "wait"]

        steps.clear()
        with pytest.raises(InvalidRequest):
            await add_acls(node.services.proposer, [rule(name="")])
        assert steps == []
