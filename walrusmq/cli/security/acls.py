"""``walrusmq acls``: list, add and remove access rules."""

import json
import re
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from itertools import chain, permutations, product
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from walrusmq.cli.connecting.bootstrap import bootstrap_option, destructive_bootstrap_option
from walrusmq.cli.output.tables import show_table
from walrusmq.cli.parsing.commands import Failed, Group, confirm, json_option, listed, tell
from walrusmq.client.servers import Servers
from walrusmq.protocol.acls import (
    ALL_USERS,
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

type Function = Callable[..., Any]
type Names = tuple[str, ...]
TOPIC_NAMES = re.compile(r"\*|[a-zA-Z0-9._-]{1,249}")


class Role(NamedTuple):
    """A kind of client that needs one operation on two resources. No rule says which two belong together."""

    operation: Operation
    options: dict[ResourceType, str]
    """For each of the two, the option that selects only its rules."""


CONSUMER = Role(Operation.READ, {ResourceType.GROUP: "-o read", ResourceType.TOPIC: "-o read,describe"})
TRANSACTIONAL_PRODUCER = Role(
    Operation.WRITE, {ResourceType.TRANSACTIONAL_ID: "-o write,describe", ResourceType.TOPIC: "--producer"}
)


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


def _names_option(name: str, parameter: str, meaning: str, metavar: str = "NAME") -> Callable[[Function], Function]:
    meaning += " May be repeated."
    return click.option(name, parameter, multiple=True, metavar=metavar, callback=_none_empty, help=meaning)


subject_options = _with(
    _names_option("--principal", "principals", "Such as alice or User:alice. '*' is every user.", metavar="USER"),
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
    principals: Names,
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
    if principals:
        concerned = {ALL_USERS, *map(full_principal, principals)}
        rules = [rule for rule in rules if rule.principal in concerned]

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
@click.option("-y", "--yes", is_flag=True, help="Don't ask for confirmation, and remove shared rules too.")
@json_option
@destructive_bootstrap_option
async def remove(yes: bool, as_json: bool, bootstrap: Servers, **given: Any) -> None:
    """Remove the rules that `add` makes with these options. If you name no operations, all rules of the user or
    resource are removed.

    --consumer and --producer are refused if the user's other clients may need one of those rules.
    """
    is_exact = given["operations"] or given["producer"] or given["consumer"]
    filters = [AclFilter(*rule) for rule in _rules(**given)] if is_exact else _filters(**given)

    async with _admin(bootstrap) as admin:
        found = await _matching(admin, filters)
        if not found:
            raise Failed("there is no such rule: see `walrusmq acls list`")

        if not yes:
            _refuse_unmatched(found, given)
            await _refuse_shared_rules(admin, found, given)
        if not (is_exact or yes):
            if not as_json:
                _show(found, as_json)
            confirm(f"Remove {counted(len(found), 'rule')}?")
        removed = await admin.delete_acls(found)

    _show(removed, as_json, f"Removed {counted(len(removed), 'rule')}:")


def _refuse_unmatched(found: Sequence[Acl], given: Mapping[str, Any]) -> None:
    """Raise Failed if one of several names has no rule. It may be misspelt, so that the rule that was meant stays."""
    unmatched = set(map(full_principal, given["principals"])) - {rule.principal for rule in found}
    resources = _resources(given["topics"], given["groups"], given["transactional_ids"], given["cluster"])
    unmatched |= {name for _, name in set(resources) - {(rule.resource_type, rule.name) for rule in found}}
    if unmatched:
        raise Failed(f"there is no such rule for {listed(unmatched)}: leave that out, or add --yes to remove the rest")


async def _refuse_shared_rules(admin: Admin, found: Sequence[Acl], given: Mapping[str, Any]) -> None:
    """Raise Failed if the user keeps half of what a client needs, such as a group, but would lose the other half."""
    roles = [CONSUMER] if given["consumer"] else []
    if given["producer"] and given["transactional_ids"]:
        roles.append(TRANSACTIONAL_PRODUCER)

    removed = set(found)
    for principal, role in product(map(full_principal, given["principals"]), roles):
        rules = await admin.list_acls(AclFilter(principal=principal, permission=Permission.ALLOW))
        granting = [rule for rule in rules if rule.operation in (role.operation, Operation.ALL)]

        for kept_type, lost_type in permutations(role.options):
            kept = {rule.name for rule in granting if rule.resource_type is kept_type and rule not in removed}
            lost = {rule.name for rule in granting if rule.resource_type is lost_type and rule in removed}
            if kept and lost:
                raise Failed(
                    f"{principal} also has the {_word(kept_type)} {listed(kept)}, whose clients may need the "
                    f"{_word(lost_type)} {listed(lost)}. To remove only the {_word(kept_type)} that you have named, "
                    f"use {role.options[kept_type]} with --{_word(kept_type)} alone. To remove both, add --yes"
                )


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
    principals: Names,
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

    if not principals or not resources:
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
    permission = Permission.DENY if deny else Permission.ALLOW
    for principal in map(full_principal, principals):
        for topic, writer_id in _pairs(topics if producer else (), transactional_ids or [None]):
            rules += Acl.producer(principal, topic=topic, transactional_id=writer_id, prefixed=prefixed, host=host)
        for topic, group in _pairs(topics if consumer else (), groups):
            rules += Acl.consumer(principal, topic=topic, group=group, prefixed=prefixed, host=host)
        for (kind, name), operation in product(resources, operations):
            rules.append(Acl(kind, name, _pattern_type(kind, prefixed), principal, host, operation, permission))

    ruled = {rule.resource_type for rule in rules}
    for kind, _ in resources:
        if kind not in ruled:
            raise click.UsageError(f"nothing here is about --{_word(kind)}: add --operation, or leave it out")

    return sorted(set(rules))


def _pairs[T](topics: Names, others: Sequence[T]) -> Iterable[tuple[str, T]]:
    """Pairs in which each name occurs. A rule is about one resource, so all combinations would give no more rules."""
    return chain(product(topics, others[:1]), product(topics[:1], others))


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


def _filters(*, principals: Names, prefixed: bool, deny: bool, host: str | None, **given: Any) -> list[AclFilter]:
    """The filters for all rules of a user or resource. Raises UsageError."""
    resources = _resources(given["topics"], given["groups"], given["transactional_ids"], given["cluster"])
    if not principals and not resources:
        raise click.UsageError("name a --principal, or a --topic, --group, --transactional-id or --cluster")
    common = AclFilter(
        pattern_type=PatternType.PREFIXED if prefixed else PatternType.ANY,
        host=host,
        permission=Permission.DENY if deny else Permission.ANY,
    )
    filters = [
        common._replace(resource_type=kind, name=name, pattern_type=_pattern_type(kind, prefixed))
        for kind, name in resources
    ] or [common]
    return [each._replace(principal=full_principal(name)) for each, name in product(filters, principals)] or filters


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
