"""``kafka-acls``: lists, adds and removes access rules."""

import sys
from collections.abc import Iterable
from itertools import groupby, product
from typing import TYPE_CHECKING, NamedTuple

from walrusmq.cli.kafka_tools.clients import connect_admin
from walrusmq.cli.kafka_tools.flags import Flags, Refused, tool
from walrusmq.cli.kafka_tools.java import ToolError, explain, format_exception, print_line
from walrusmq.cli.output.terminal import at_stop_signals, interrupt
from walrusmq.cli.parsing.commands import Failed, can_ask
from walrusmq.client.errors import ClientError
from walrusmq.protocol.acls import CLUSTER_NAME, Acl, AclFilter, Operation, PatternType, Permission, ResourceType

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

FLAGS = {
    "--list": "Print rules.",
    "--add": "Add rules.",
    "--remove": "Remove rules. Without a principal, remove all rules of the resources.",
    "--topic NAME": "A topic, or * for all.",
    "--group NAME": "A group, or * for all.",
    "--cluster": "The cluster.",
    "--transactional-id NAME": "A transactional id, or * for all.",
    "--delegation-token ID": "A delegation token, or * for all.",
    "--user-principal NAME": "A user, as the owner of delegation tokens.",
    "--resource-pattern-type TYPE": "literal (the default) or prefixed. To list or remove, also any or match.",
    "--allow-principal User:NAME": "Who is allowed.",
    "--deny-principal User:NAME": "Who is denied.",
    "--allow-host ADDRESS": "From where they are allowed. Default: everywhere.",
    "--deny-host ADDRESS": "From where they are denied. Default: everywhere.",
    "--operation NAME": "An operation, such as Read or Write. Default: All.",
    "--producer": "The operations that a producer needs.",
    "--consumer": "The operations that a consumer needs.",
    "--idempotent": "With --producer, also IdempotentWrite on the cluster.",
    "--principal [User:NAME]": "List only the rules of this principal.",
    "--force": "Don't ask before removing.",
}
RESOURCE_FLAGS = {
    "--topic": ResourceType.TOPIC,
    "--group": ResourceType.GROUP,
    "--transactional-id": ResourceType.TRANSACTIONAL_ID,
    "--delegation-token": ResourceType.DELEGATION_TOKEN,
    "--user-principal": ResourceType.USER,
}
#: The operations that apply to each type of resource, besides All.
OPERATIONS = {
    ResourceType.TOPIC: "Read Write Create Describe Delete Alter DescribeConfigs AlterConfigs",
    ResourceType.GROUP: "Read Describe Delete DescribeConfigs AlterConfigs",
    ResourceType.CLUSTER: "Create ClusterAction DescribeConfigs AlterConfigs IdempotentWrite Alter Describe",
    ResourceType.TRANSACTIONAL_ID: "Describe Write TwoPhaseCommit",
    ResourceType.DELEGATION_TOKEN: "Describe",
    ResourceType.USER: "CreateTokens DescribeTokens",
}
#: The operations that each role needs, by the flag of the resource.
ROLES = {
    "--producer": {"--topic": "Write Describe Create", "--transactional-id": "Write Describe"},
    "--consumer": {"--topic": "Read Describe", "--group": "Read"},
}


class Resource(NamedTuple):
    """The first fields of an `Acl`."""

    resource_type: ResourceType
    name: str
    pattern_type: PatternType

    def __str__(self) -> str:
        fields = f"resourceType={self.resource_type.name}, name={self.name}, patternType={self.pattern_type.name}"
        return f"ResourcePattern({fields})"


class Entry(NamedTuple):
    """The other fields of an `Acl`."""

    principal: str
    host: str
    operation: Operation
    permission: Permission

    def __str__(self) -> str:
        action = f"operation={self.operation.name}, permissionType={self.permission.name}"
        return f"(principal={self.principal}, host={self.host}, {action})"


CLUSTER = Resource(ResourceType.CLUSTER, CLUSTER_NAME, PatternType.LITERAL)


@tool("kafka-acls", FLAGS)
async def kafka_acls(flags: Flags) -> None:
    """List, add or remove access rules, as Kafka's tool does."""
    actions = {"--list": _list, "--add": _add, "--remove": _remove}
    action = flags.choose(*actions)
    _check_usage(flags)

    try:
        async with connect_admin(flags) as admin:
            await actions[action](admin, flags)
    except (ClientError, ToolError) as error:
        print_line(f"Error while executing ACL command: {format_exception(error)}")
        raise Failed(explain(error)) from None


def _check_usage(flags: Flags) -> None:
    flags.require("--bootstrap-server")
    flags.forbid_with("--list", *ROLES, "--allow-principal", "--allow-host", "--deny-principal", "--deny-host")
    flags.allow_only_with("--principal", "--list")
    flags.allow_only_with("--idempotent", "--producer")
    flags.allow_only_with("--consumer", "--group")

    for role in ROLES:
        flags.forbid_with(role, "--operation", "--deny-principal", "--deny-host")
        flags.allow_only_with(role, "--topic")
    if "--producer" not in flags:
        flags.forbid_with("--consumer", "--cluster", "--transactional-id")

    # Without a principal, Kafka ignores these flags, and removes all rules of the resource.
    for flag in ("--operation", "--allow-host", "--deny-host", *ROLES) if "--list" not in flags else ():
        flags.allow_only_with(flag, "--allow-principal", "--deny-principal")


async def _list(admin: Admin, flags: Flags) -> None:
    principals = _parse_principals(filter(None, flags.texts("--principal")))
    filters = [AclFilter(*resource) for resource in _parse_resources(flags)] or [AclFilter()]
    rules = sorted({rule for wanted in filters for rule in await admin.list_acls(wanted)})

    if not principals:
        _print_rules(rules)
    for principal in principals:
        print_line(f"ACLs for principal `{principal}`")
        _print_rules(rule for rule in rules if rule.principal == principal)


def _print_rules(rules: Iterable[Acl]) -> None:
    for resource, its_rules in groupby(rules, lambda rule: Resource(*rule[:3])):
        entries = _format_entries(Entry(*rule[3:]) for rule in its_rules)
        print_line(f"Current ACLs for resource `{resource}`:\n{entries}\n")


async def _add(admin: Admin, flags: Flags) -> None:
    if _parse_pattern_type(flags) not in (PatternType.LITERAL, PatternType.PREFIXED):
        raise Refused("with --add, --resource-pattern-type must be literal or prefixed")
    flags.allow_only_with("--add", "--allow-principal", "--deny-principal")

    for resource, entries in _parse_rules(flags).items():
        present = {Entry(*rule[3:]) for rule in await admin.list_acls(AclFilter(*resource))}
        for entry in sorted(entries & present):
            print_line(f"Acl (pattern={resource}, entry={entry}) already exists.")

        if new := sorted(entries - present):
            print_line(f"Adding ACLs for resource `{resource}`: \n {_format_entries(new)}\n")
            await admin.create_acls([Acl._make((*resource, *entry)) for entry in new])


async def _remove(admin: Admin, flags: Flags) -> None:
    is_forced = flags.has("--force")
    for resource, entries in _parse_rules(flags).items():
        if entries:
            what = f"remove ACLs: \n {_format_entries(sorted(entries))}\n from"
            filters = [AclFilter._make((*resource, *entry)) for entry in entries]
        else:
            what = "delete all ACLs for"
            filters = [AclFilter(*resource)]

        if is_forced or _confirm(f"Are you sure you want to {what} resource filter `{resource}`? (y/n)"):
            await admin.delete_acls(filters)
        else:
            flags.has_failed = True


def _confirm(question: str) -> bool:
    print_line(question)
    if not can_ask():
        raise ToolError("can't ask you to confirm, since the input isn't a terminal: add --force")

    with at_stop_signals(interrupt):  # reading blocks the event loop
        return sys.stdin.readline().strip().lower() == "y"


def _parse_rules(flags: Flags) -> dict[Resource, set[Entry]]:
    """The entries that the flags name for each resource."""
    operations: dict[Resource, list[str]] = {}
    for role in filter(flags.has, ROLES):
        for flag, names in ROLES[role].items():
            for resource in _parse_named(flags, flag):
                operations.setdefault(resource, []).extend(names.split())
    if flags.has("--idempotent"):
        operations[CLUSTER] = ["IdempotentWrite"]

    if not operations:
        operations = dict.fromkeys(_parse_resources(flags), flags.texts("--operation") or ["All"])
    if not operations:
        raise Refused("name a resource, such as --topic NAME, --group NAME or --cluster")

    return {
        resource: _parse_entries(flags, [_parse_operation(name, resource.resource_type) for name in names])
        for resource, names in operations.items()
    }


def _parse_entries(flags: Flags, operations: list[Operation]) -> set[Entry]:
    entries: set[Entry] = set()
    for permission in (Permission.ALLOW, Permission.DENY):
        prefix = f"--{permission.name.lower()}"
        if principals := _parse_principals(flags.texts(f"{prefix}-principal")):
            hosts = [host.strip() for host in flags.texts(f"{prefix}-host")] or ["*"]
            entries.update(Entry(*fields, permission) for fields in product(principals, hosts, operations))
    return entries


def _parse_operation(name: str, resource_type: ResourceType) -> Operation:
    known = [*OPERATIONS[resource_type].split(), "All"]
    if name.strip().replace("_", "").lower() not in map(str.lower, known):
        raise Refused(f"--operation {name} doesn't apply to a {resource_type.name.lower()}: use {', '.join(known)}")
    return Operation.parse(name.strip())


def _parse_principals(texts: Iterable[str]) -> list[str]:
    principals = list(dict.fromkeys(text.strip() for text in texts))
    for principal in principals:
        if ":" not in principal:
            raise ToolError(f"expected a string in format principalType:principalName but got {principal}")
    return principals


def _parse_resources(flags: Flags) -> list[Resource]:
    resources = [resource for flag in RESOURCE_FLAGS for resource in _parse_named(flags, flag)]
    if _parse_pattern_type(flags) is PatternType.LITERAL and flags.has("--cluster"):
        resources.append(CLUSTER)
    return resources


def _parse_named(flags: Flags, flag: str) -> list[Resource]:
    return [Resource(RESOURCE_FLAGS[flag], name.strip(), _parse_pattern_type(flags)) for name in flags.texts(flag)]


def _parse_pattern_type(flags: Flags) -> PatternType:
    text = flags.text("--resource-pattern-type")
    if text is not None and text.upper() not in PatternType.__members__:
        raise Refused(f"--resource-pattern-type must be literal, prefixed, any or match, not {text!r}")
    return PatternType.LITERAL if text is None else PatternType[text.upper()]


def _format_entries(entries: Iterable[Entry]) -> str:
    return "\n".join(f"\t{entry}" for entry in entries)
