"""The requests about ACLs and quotas. `Admin` documents them."""

from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from walrusmq.client.errors import check
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.acls import Acl as Acl
from walrusmq.protocol.acls import AclFilter as AclFilter
from walrusmq.protocol.messages import alter_client_quotas
from walrusmq.protocol.messages.create_acls import AclCreation, CreateAclsRequest
from walrusmq.protocol.messages.delete_acls import DeleteAclsFilter, DeleteAclsRequest
from walrusmq.protocol.messages.describe_acls import DescribeAclsRequest
from walrusmq.protocol.messages.describe_client_quotas import DescribeClientQuotasRequest, EntityData

DEFAULT = "<default>"
"""The name of the default quota, for users or client ids that have no quota of their own.

Kafka's tools use this name.
"""
ALL_RULES = AclFilter()


class Quota(NamedTuple):
    """The limits for a user, a client id, or one client id of a user.

    Args:
        user: The user's name, or None if the quota applies regardless of the user.
        client_id: The client id, or None if the quota applies regardless of the client id.
        limits: The limits under Kafka's names, such as ``producer_byte_rate``.
    """

    user: str | None
    client_id: str | None
    limits: dict[str, float]


async def list_acls(cluster: Cluster, matching: AclFilter = ALL_RULES) -> list[Acl]:
    """See `Admin.list_acls`."""
    response = await _ask(cluster, "listing ACLs", DescribeAclsRequest(**_filter_fields(matching)))
    check(response.error_code, "listing ACLs", response.error_message)
    return sorted(_rule(resource, rule) for resource in response.resources for rule in resource.acls)


async def create_acls(cluster: Cluster, rules: Iterable[Acl]) -> None:
    """See `Admin.create_acls`."""
    creations = [
        AclCreation(
            resource_type=rule.resource_type,
            resource_name=rule.name,
            resource_pattern_type=rule.pattern_type,
            principal=rule.principal,
            host=rule.host,
            operation=rule.operation,
            permission_type=rule.permission,
        )
        for rule in rules
    ]
    for result in (await _ask(cluster, "adding ACLs", CreateAclsRequest(creations=creations))).results:
        check(result.error_code, "adding ACLs", result.error_message)


async def delete_acls(cluster: Cluster, rules: Iterable[Acl | AclFilter]) -> list[Acl]:
    """See `Admin.delete_acls`."""
    request = DeleteAclsRequest(filters=[DeleteAclsFilter(**_filter_fields(AclFilter(*rule))) for rule in rules])
    results = (await _ask(cluster, "removing ACLs", request)).filter_results
    removed = [match for result in results for match in result.matching_acls]
    for result in (*results, *removed):
        check(result.error_code, "removing ACLs", result.error_message)
    return sorted({_rule(matching, matching) for matching in removed})


async def list_quotas(cluster: Cluster) -> list[Quota]:
    """See `Admin.list_quotas`."""
    response = await _ask(cluster, "listing quotas", DescribeClientQuotasRequest())
    check(response.error_code, "listing quotas", response.error_message)

    quotas = []
    for entry in response.entries or ():
        names = {part.entity_type: part.entity_name or DEFAULT for part in entry.entity}
        if "user" in names or "client-id" in names:
            limits = {quota.key: quota.value for quota in entry.values}
            quotas.append(Quota(names.get("user"), names.get("client-id"), limits))
    return sorted(quotas, key=lambda quota: (quota.user or "", quota.client_id or ""))


async def alter_quotas(
    cluster: Cluster, limits: Mapping[str, float | None], *, user: str | None = None, client_id: str | None = None
) -> None:
    """See `Admin.alter_quotas`."""
    entity = [
        EntityData(entity_type=kind, entity_name=None if name == DEFAULT else name)
        for kind, name in (("user", user), ("client-id", client_id))
        if name is not None
    ]
    changes = [
        alter_client_quotas.OpData(key=key, value=float(value or 0), remove=value is None)
        for key, value in limits.items()
    ]
    entry = alter_client_quotas.EntryData(entity=entity, ops=changes)
    response = await _ask(cluster, "changing quotas", alter_client_quotas.AlterClientQuotasRequest(entries=[entry]))
    for result in response.entries:
        check(result.error_code, "changing quotas", result.error_message)


async def _ask(cluster: Cluster, what: str, request: Any) -> Any:
    """Ask any node, and another one if the connection is lost. All these requests can be repeated."""
    return await cluster.retry(what, lambda: cluster.ask(request))


def _filter_fields(wanted: AclFilter) -> dict[str, Any]:
    return {
        "resource_type_filter": wanted.resource_type,
        "resource_name_filter": wanted.name,
        "pattern_type_filter": wanted.pattern_type,
        "principal_filter": wanted.principal,
        "host_filter": wanted.host,
        "operation": wanted.operation,
        "permission_type": wanted.permission,
    }


def _rule(resource: Any, entry: Any) -> Acl:
    return Acl.of_numbers(
        resource.resource_type,
        resource.resource_name,
        resource.pattern_type,
        entry.principal,
        entry.host,
        entry.operation,
        entry.permission_type,
    )
