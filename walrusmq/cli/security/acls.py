"""``walrusmq acls``: list, add and remove access rules."""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from itertools import product
from typing import TYPE_CHECKING, Any

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option, destructive_bootstrap_option
from walrusmq.cli.output.tables import show_table
from walrusmq.cli.parsing.commands import Failed, Group, confirm, json_option, tell
from walrusmq.client.network.servers import Servers
from walrusmq.protocol.acls import (
    CLUSTER_NAME,
    USER_PREFIX,
    WILDCARD,
    Acl,
    AclFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
    full_principal,
)
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client.admin.admin import Admin

Function = Callable[..., Any]
Names = tuple[str, ...]
TOPIC_NAMES = re.compile(r"\*|[a-zA-Z0-9._-]{1,249}")


@click.group("acls", cls=Group)
def acls() -> None:
    """List, add and remove the rules that say who may do what."""


def _operations(_: click.Context, __: click.Parameter, texts: Sequence[str]) -> list[Operation]:
    try:
        return [Operation.parse(word.strip()) for text in texts for word in text.split(",")]
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def _not_empty(_: click.Context, __: click.Parameter, text: str | None) -> str | None:
    """Reject an empty value, so that an unset shell variable can't widen a rule or a filter for removal."""
    if text is not None and not text.strip():
        raise click.BadParameter("it can't be empty")
    return text


def _none_empty(context: click.Context, option: click.Parameter, texts: Names) -> Names:
    for text in texts:
        _not_empty(context, option, text)
    return tuple(dict.fromkeys(texts))


def _with(*options: Callable[[Function], Function]) -> Callable[[Function], Function]:
    def add(function: Function) -> Function:
        for option in reversed(options):
            function = option(function)
        return function

    return add


def _text_option(name: str, metavar: str, meaning: str) -> Callable[[Function], Function]:
    return click.option(name, metavar=metavar, callback=_not_empty, help=meaning)


def _names_option(name: str, parameter: str, meaning: str) -> Callable[[Function], Function]:
    meaning += " May be repeated."
    return click.option(name, parameter, multiple=True, metavar="NAME", callback=_none_empty, help=meaning)


subject_options = _with(
    _text_option("--principal", "USER", "Such as alice or User:alice. '*' is every user."),
    _names_option("--topic", "topics", "A topic. '*' is every topic."),
    _names_option("--group", "groups", "A consumer group."),
    _names_option("--transactional-id", "transactional_ids", "A transactional id."),
    click.option("--cluster", is_flag=True, help="The cluster itself."),
)
rule_options = _with(
    subject_options,
    click.option("--prefixed", is_flag=True, help="Treat each resource name as a prefix."),
    click.option(
        "-o", "--operation", "operations", multiple=True, callback=_operations, metavar="NAME,...",
        help="Such as read, write, create, delete, alter, describe, describe-configs, alter-configs or all.",
    ),
    click.option("--producer", is_flag=True, help="What a producer needs on --topic and --transactional-id."),
    click.option("--consumer", is_flag=True, help="What a consumer needs on --topic and --group."),
    click.option("--deny", is_flag=True, help="A rule that denies the operations. It wins over any that allows them."),
    _text_option("--host", "ADDRESS", "Only for clients at this IP address, or in a range such as 10.0.0.0/8."),
)  # fmt: skip


@acls.command("list")
@subject_options
@json_option
@bootstrap_option
async def list_acls(
    principal: str | None,
    topics: Names,
    groups: Names,
    transactional_ids: Names,
    cluster: bool,
    as_json: bool,
    bootstrap: Servers,
) -> None:
    """List all rules, or those that apply to a user or a resource."""
    resources = _resources(topics, groups, transactional_ids, cluster)
    filters = [AclFilter(*resource, PatternType.MATCH) for resource in resources] or [AclFilter()]
    async with _admin(bootstrap) as admin:
        rules = await _matching(admin, filters)
    if principal is not None:
        rules = [rule for rule in rules if rule.principal in (full_principal(principal), full_principal(WILDCARD))]

    if rules or as_json:
        _show(rules, as_json)
    else:
        tell("There are no such rules. Add some: `walrusmq acls add --help`", err=True)


@acls.command(
    "add",
    examples="""
    walrusmq acls add --principal shop --producer --topic orders
    walrusmq acls add --principal billing --consumer --topic orders --group billing
    walrusmq acls add --principal '*' --deny --operation delete --topic audit- --prefixed
    """,
)
@rule_options
@json_option
@bootstrap_option
async def add(as_json: bool, bootstrap: Servers, **given: Any) -> None:
    """Allow or deny operations."""
    rules = _rules(**given)
    for rule in rules:
        if why := _why_useless(rule):
            raise click.UsageError(f"this rule would never apply: {why}")
    async with _admin(bootstrap) as admin:
        await admin.create_acls(rules)
    _show(rules, as_json, f"Added {counted(len(rules), 'rule')}:")


@acls.command(
    "remove",
    examples="""
    walrusmq acls remove --principal shop --producer --topic orders
    walrusmq acls remove --principal shop --yes
    """,
)
@rule_options
@click.option("-y", "--yes", is_flag=True, help="Don't ask for confirmation.")
@json_option
@destructive_bootstrap_option
async def remove(yes: bool, as_json: bool, bootstrap: Servers, **given: Any) -> None:
    """Remove the rules that `add` makes with these options. If you name no operations, all rules of the user or
    resource are removed.

    --consumer and --producer also remove the topic's rules, which the user's other groups and producers may need.
    """
    is_exact = given["operations"] or given["producer"] or given["consumer"]
    filters = [AclFilter(*rule) for rule in _rules(**given)] if is_exact else _filters(**given)

    async with _admin(bootstrap) as admin:
        found = await _matching(admin, filters)
        if not found:
            raise Failed("there is no such rule: see `walrusmq acls list`")

        if not (is_exact or yes):
            if not as_json:
                _show(found, as_json)
            confirm(f"Remove {counted(len(found), 'rule')}?")
        removed = await admin.delete_acls(found)

    _show(removed, as_json, f"Removed {counted(len(removed), 'rule')}:")


async def _matching(admin: Admin, filters: Sequence[AclFilter]) -> list[Acl]:
    """A rule that matches several filters comes once."""
    return list(dict.fromkeys([rule for wanted in filters for rule in await admin.list_acls(wanted)]))


def _resources(topics: Names, groups: Names, transactional_ids: Names, cluster: bool) -> list[tuple[ResourceType, str]]:
    names = {
        ResourceType.TOPIC: topics,
        ResourceType.GROUP: groups,
        ResourceType.TRANSACTIONAL_ID: transactional_ids,
        ResourceType.CLUSTER: (CLUSTER_NAME,) if cluster else (),
    }
    return [(kind, name) for kind, of_kind in names.items() for name in of_kind]


def _rules(
    *,
    principal: str | None,
    topics: Names,
    groups: Names,
    transactional_ids: Names,
    cluster: bool,
    prefixed: bool,
    operations: list[Operation],
    producer: bool,
    consumer: bool,
    deny: bool,
    host: str | None,
) -> list[Acl]:
    """The rules that the options describe. Raises UsageError."""
    resources = _resources(topics, groups, transactional_ids, cluster)
    host = host or WILDCARD

    if principal is None or not resources:
        raise click.UsageError(
            "a rule needs --principal, and one of --topic, --group, --transactional-id and --cluster"
        )
    if prefixed and WILDCARD in (*topics, *groups, *transactional_ids):
        raise click.UsageError("'*' already stands for all names: leave out --prefixed")
    if not (operations or producer or consumer):
        raise click.UsageError("say what the rule is about: --operation, --producer or --consumer")
    if deny and (producer or consumer):
        raise click.UsageError("--deny takes --operation: --producer and --consumer only allow")
    if ((producer or consumer) and not topics) or (consumer and not groups):
        raise click.UsageError("--producer needs --topic, and --consumer needs --topic and --group")

    rules = []
    for topic, writer_id in product(topics if producer else (), transactional_ids or [None]):
        rules += Acl.producer(principal, topic=topic, transactional_id=writer_id, prefixed=prefixed, host=host)
    for topic, group in product(topics if consumer else (), groups):
        rules += Acl.consumer(principal, topic=topic, group=group, prefixed=prefixed, host=host)

    permission = Permission.DENY if deny else Permission.ALLOW
    for kind, name in resources:
        pattern = _pattern_type(kind, prefixed)
        rules += [
            Acl(kind, name, pattern, full_principal(principal), host, operation, permission) for operation in operations
        ]
        if not any(rule.resource_type is kind for rule in rules):
            raise click.UsageError(f"nothing here is about --{_word(kind)}: add --operation, or leave it out")

    return sorted(set(rules))


def _why_useless(rule: Acl) -> str | None:
    """Explain why a rule can never match, or return None if it can.

    Brokers accept such rules, as Kafka does. But a deny rule that never matches would be an unnoticed security gap.
    """
    from walrusmq.broker.security.authorizer import OPERATIONS, network_of

    kind, _, user = rule.principal.partition(":")
    if f"{kind}:" != USER_PREFIX:
        meant = user if kind.lower() == "user" else rule.principal
        return f"each principal begins with {USER_PREFIX}, as in {USER_PREFIX}{meant}"

    for text in (user, rule.name):
        if not text or text != text.strip() or not text.isprintable():
            return f"{text!r} is empty, has a control character, or begins or ends with a space"
    if rule.name != WILDCARD and rule.name.endswith(WILDCARD):
        return "only a whole name can be '*'. For all names with one beginning, give that and --prefixed"

    is_subject = rule.name.endswith((".proto", ".json", "/"))  # The registry keeps imported files under their paths.
    if rule.resource_type is ResourceType.TOPIC and not TOPIC_NAMES.fullmatch(rule.name) and not is_subject:
        return "a topic's name has 1 to 249 letters, digits, dots, underscores or hyphens"

    if rule.host != WILDCARD and network_of(rule.host) is None:
        return "--host must be an IP address, or a range such as 10.0.0.0/8"

    possible = OPERATIONS[rule.resource_type]
    if rule.resource_type is ResourceType.CLUSTER:
        possible += (Operation.DELETE,)  # DELETE on the cluster allows deleting any topic
    if rule.operation not in (*possible, Operation.ALL):
        return f"the operations for --{_word(rule.resource_type)} are {', '.join(map(_word, possible))} and all"
    return None


def _filters(*, principal: str | None, prefixed: bool, deny: bool, host: str | None, **given: Any) -> list[AclFilter]:
    """The filters for all rules of a user or resource. Raises UsageError."""
    resources = _resources(given["topics"], given["groups"], given["transactional_ids"], given["cluster"])
    if principal is None and not resources:
        raise click.UsageError("name a --principal, or a --topic, --group, --transactional-id or --cluster")
    common = AclFilter(
        pattern_type=PatternType.PREFIXED if prefixed else PatternType.ANY,
        principal=principal and full_principal(principal),
        host=host,
        permission=Permission.DENY if deny else Permission.ANY,
    )
    return [
        common._replace(resource_type=kind, name=name, pattern_type=_pattern_type(kind, prefixed))
        for kind, name in resources
    ] or [common]


def _pattern_type(kind: ResourceType, prefixed: bool) -> PatternType:
    return PatternType.PREFIXED if prefixed and kind is not ResourceType.CLUSTER else PatternType.LITERAL


@asynccontextmanager
async def _admin(bootstrap: Servers) -> AsyncIterator[Admin]:
    from walrusmq.client.admin.admin import Admin
    from walrusmq.client.errors import BrokerError
    from walrusmq.protocol.error_codes import ErrorCode

    try:
        async with Admin(bootstrap) as admin:
            yield admin
    except BrokerError as error:
        if error.code != ErrorCode.SECURITY_DISABLED:
            raise
        raise Failed("this broker has no authorizer: start it with --authorizer standard and --super-users") from None


def _word(member: ResourceType | PatternType | Operation | Permission) -> str:
    return member.name.lower().replace("_", "-")


def _show(rules: Sequence[Acl], as_json: bool, heading: str = "") -> None:
    rows = [
        {
            "principal": rule.principal,
            "permission": _word(rule.permission),
            "operation": _word(rule.operation),
            "resource": _word(rule.resource_type),
            "name": rule.name,
            "pattern": _word(rule.pattern_type),
            "host": rule.host,
        }
        for rule in sorted(rules, key=lambda rule: (rule.principal, rule))
    ]

    if as_json:
        click.echo(json.dumps(rows, indent=2))
        return

    if heading:
        tell(heading)
    if rows:
        show_table([key.upper() for key in rows[0]], [list(row.values()) for row in rows], key_columns=3)
