"""What Kafka's console tools show and change beyond `Admin`, such as epochs and IP quotas. This isn't public API.

The tools print whatever Kafka has, so some functions return parts of responses as they are. All raise a ClientError.
"""

import asyncio
import secrets
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from walrusmq.client.admin.admin import Admin
from walrusmq.client.admin.descriptions import (
    PartitionDescription,
    TopicDescription,
    described_partition,
    described_topic,
)
from walrusmq.client.admin.topic_reports import Setting, settings_in, settings_request
from walrusmq.client.configs import TOPIC, alter_request
from walrusmq.client.errors import BrokerError, ConnectError, check
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.offsets.committed import deletion_request
from walrusmq.client.offsets.lookups import CONSUMER
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages import alter_user_scram_credentials as credentials
from walrusmq.protocol.messages.alter_client_quotas import AlterClientQuotasRequest, EntryData, OpData
from walrusmq.protocol.messages.consumer_group_describe import ConsumerGroupDescribeRequest
from walrusmq.protocol.messages.describe_client_quotas import ComponentData, DescribeClientQuotasRequest, EntityData
from walrusmq.protocol.messages.describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from walrusmq.protocol.messages.describe_topic_partitions import DescribeTopicPartitionsRequest, TopicRequest
from walrusmq.protocol.messages.describe_user_scram_credentials import DescribeUserScramCredentialsRequest, UserName
from walrusmq.protocol.messages.list_config_resources import ListConfigResourcesRequest
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.messages.list_partition_reassignments import ListPartitionReassignmentsRequest
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.protocol.messages.offset_fetch import OffsetFetchRequest, OffsetFetchRequestGroup
from walrusmq.protocol.schema import Request
from walrusmq.protocol.scram import SCRAM_MECHANISMS, SINGLE_SALT_BYTES
from walrusmq.protocol.topic_pages import pages
from walrusmq.protocol.topic_partition import by_topic

PATIENCE_S = 30.0
"""How long a request is retried. Scripts call a tool to wait until a broker has started."""
PASSING_CODES = (
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_CONTROLLER,
    ErrorCode.NOT_COORDINATOR,
)
#: The ways to match a name in DescribeClientQuotas.
EXACT_NAME, DEFAULT_NAME, ANY_NAME = range(3)

type QuotaEntity = Mapping[str, str | None]
"""A name for each entity type. It is empty for the default entity, and None for all entities."""


class EligibleLeaders(NamedTuple):
    """A partition, and the replicas that may lead it though not in sync (KIP-966). None if the broker can't tell."""

    found: PartitionDescription
    eligible: list[int] | None = None
    last_eligible: list[int] | None = None


async def ask[R](admin: Admin, what: str, request: Request[R], results: str | None = None, **route: Any) -> R:
    """Send a request, with retries. Raises the error of the response, or of an entry in its field ``results``.

    ``route`` says which node to ask, as in `Admin.ask`.
    """
    backoff = RequestBackoff(PATIENCE_S)
    while True:
        try:
            response = await admin.ask(request, **route)
            for result in (response, *(getattr(response, results) if results else ())):
                check(getattr(result, "error_code", 0), what, getattr(result, "error_message", None))
            return response
        except (ConnectError, BrokerError) as error:
            if isinstance(error, BrokerError) and error.code not in PASSING_CODES:
                raise
            if "coordinator" in route:
                admin._cluster.forget_coordinator(route["coordinator"])
            await backoff.wait(what, error)


async def list_all_topics(admin: Admin) -> dict[str, TopicDescription]:
    """All topics by name, in the broker's order. Unlike `Admin`, it includes the internal ones."""
    what = "listing topics"
    backoff = RequestBackoff(PATIENCE_S)
    while True:
        response = await ask(admin, what, MetadataRequest(topics=None, allow_auto_topic_creation=False))
        if response.brokers:
            return {topic.name or "": described_topic(topic) for topic in response.topics}
        await backoff.wait(what, ConnectError(ConnectError.OTHER, "", "the cluster is starting, or lacks a majority"))


async def describe_partitions(
    admin: Admin, topics: Iterable[str], page_size: int | None
) -> dict[str, list[EligibleLeaders]]:
    """The partitions of each topic. That needs Kafka 3.8."""
    request = DescribeTopicPartitionsRequest(topics=[TopicRequest(name=name) for name in topics])
    request.response_partition_limit = page_size or request.response_partition_limit

    found: dict[str, list[EligibleLeaders]] = {}
    async for topic in pages(request, lambda page: ask(admin, "describing topics", page)):
        check(topic.error_code, f"topic {topic.name}")
        found.setdefault(topic.name or "", []).extend(
            EligibleLeaders(described_partition(part), part.eligible_leader_replicas or [], part.last_known_elr or [])
            for part in topic.partitions
        )
    return found


async def list_reassignments(admin: Admin) -> dict[tuple[str, int], Any]:
    """The reassignments under way. Empty if the user may not see them, or the broker can't list them."""
    try:
        response = await admin.ask(ListPartitionReassignmentsRequest())
    except ConnectError as error:
        if error.reason != ConnectError.VERSION:
            raise
        return {}

    # A cluster with ZooKeeper answers only on its controller.
    if response.error_code not in (ErrorCode.CLUSTER_AUTHORIZATION_FAILED, ErrorCode.NOT_CONTROLLER):
        check(response.error_code, "listing reassignments", response.error_message)
    return {(topic.name, move.partition_index): move for topic in response.topics for move in topic.partitions}


async def list_offsets(
    admin: Admin, partitions: Iterable[TopicPartition], timestamp: int, **route: Any
) -> dict[TopicPartition, int | BrokerError]:
    """One leader's answers. -1 means that there is no such offset, where `Admin.find_offsets` gives the end."""
    request = ListOffsetsRequest(replica_id=CONSUMER)
    for name, numbers in by_topic(partitions).items():
        asked = [ListOffsetsPartition(partition_index=number, timestamp=timestamp) for number in numbers]
        request.topics.append(ListOffsetsTopic(name=name, partitions=asked))

    return {
        TopicPartition(topic.name, result.partition_index): (
            BrokerError(result.error_code, "finding its offset") if result.error_code else result.offset
        )
        for topic in (await ask(admin, "finding offsets", request, **route)).topics
        for result in topic.partitions
    }


async def describe_topic_settings(admin: Admin, topics: Iterable[str]) -> dict[str, list[Setting] | BrokerError]:
    """The settings of each topic, or its refusal."""
    what = "describing settings"
    resources = [
        DescribeConfigsResource(resource_type=TOPIC, resource_name=name, configuration_keys=None) for name in topics
    ]
    return {
        result.resource_name: (
            BrokerError(result.error_code, what, result.error_message) if result.error_code else settings_in(result)
        )
        for result in (await ask(admin, what, DescribeConfigsRequest(resources=resources))).results
    }


async def describe_settings(admin: Admin, what: str, kind: int, name: str, node: int | None) -> list[Setting]:
    """The settings of any kind of resource."""
    return settings_in((await ask(admin, what, settings_request(kind, name), "results", node=node)).results[0])


async def alter_settings(
    admin: Admin, kind: int, name: str, changes: Mapping[str, str | None], node: int | None
) -> None:
    """Change the settings of any kind of resource. None resets one."""
    await ask(admin, "changing settings", alter_request(kind, name, changes), "responses", node=node)


async def list_resources(admin: Admin, what: str, kind: int) -> list[str]:
    """The names of the resources of one kind that have settings."""
    response = await ask(admin, what, ListConfigResourcesRequest(resource_types=[kind]), version=1)
    return [resource.resource_name for resource in response.config_resources]


async def find_quotas(admin: Admin, entity: QuotaEntity) -> list[tuple[QuotaEntity, dict[str, float]]]:
    """The entities that match, each with its limits."""
    request = DescribeClientQuotasRequest(strict=True)
    for kind, name in entity.items():
        match_type = {None: ANY_NAME, "": DEFAULT_NAME}.get(name, EXACT_NAME)
        request.components.append(ComponentData(entity_type=kind, match_type=match_type, match=name or None))

    found: list[tuple[QuotaEntity, dict[str, float]]] = []
    for entry in (await ask(admin, "describing quotas", request)).entries or ():
        names = {part.entity_type: part.entity_name or "" for part in entry.entity}
        found.append((names, {quota.key: quota.value for quota in entry.values}))
    return found


async def alter_quotas(admin: Admin, entity: QuotaEntity, limits: Mapping[str, float | None]) -> None:
    """Set the limits of any entity. None removes one."""
    entry = EntryData(
        entity=[EntityData(entity_type=kind, entity_name=name or None) for kind, name in entity.items()],
        ops=[OpData(key=key, value=value or 0, remove=value is None) for key, value in limits.items()],
    )
    await ask(admin, "changing quotas", AlterClientQuotasRequest(entries=[entry]), "entries")


async def describe_users(admin: Admin, user: str | None) -> dict[str, dict[str | None, int]]:
    """Like `Admin.list_users`, but for one user too, and in the broker's order."""
    request = DescribeUserScramCredentialsRequest(users=None if user is None else [UserName(name=user)])
    names = {int(mechanism): name for name, mechanism in SCRAM_MECHANISMS.items()}

    users = {}
    for result in (await ask(admin, "describing users", request)).results:
        if result.error_code != ErrorCode.RESOURCE_NOT_FOUND:
            check(result.error_code, f"describing user {result.user}", result.error_message)
            users[result.user] = {names.get(info.mechanism): info.iterations for info in result.credential_infos}
    return users


async def alter_credentials(admin: Admin, user: str, changes: Mapping[str, tuple[int, str] | None]) -> None:
    """Set the iterations and the password of single mechanisms, or delete them. `Admin.set_user` changes both."""
    request = credentials.AlterUserScramCredentialsRequest()
    for name, change in changes.items():
        mechanism = SCRAM_MECHANISMS[name]
        if change is None:
            request.deletions.append(credentials.ScramCredentialDeletion(name=user, mechanism=mechanism))
            continue

        iterations, password = change
        salt = secrets.token_bytes(SINGLE_SALT_BYTES)
        salted = await asyncio.to_thread(mechanism.hash_password, password, salt, iterations)
        upsertion = credentials.ScramCredentialUpsertion(
            name=user, mechanism=mechanism, iterations=iterations, salt=salt, salted_password=salted
        )
        request.upsertions.append(upsertion)

    await ask(admin, f"changing user {user}", request, "results")


async def fetch_full_description(admin: Admin, group: str) -> Any:
    """The description of a group of KIP-848, which has the epochs and the target assignment."""
    request = ConsumerGroupDescribeRequest(group_ids=[group])
    return (await ask(admin, f"describing group {group}", request, "groups", coordinator=group)).groups[0]


async def fetch_leader_epochs(admin: Admin, group: str) -> dict[TopicPartition, int]:
    """The epochs that a group has committed with its offsets."""
    request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id=group, topics=None)])
    response = await ask(admin, f"fetching the offsets of group {group}", request, "groups", coordinator=group)
    return {
        TopicPartition(topic.name, found.partition_index): found.committed_leader_epoch
        for topic in response.groups[0].topics
        for found in topic.partitions
        if found.committed_leader_epoch >= 0
    }


async def delete_offsets(
    admin: Admin, group: str, partitions: Iterable[TopicPartition]
) -> dict[TopicPartition, BrokerError]:
    """Delete offsets, and return the error of each partition that keeps its offset. Raises the group's error."""
    what = f"deleting offsets of group {group}"
    return {
        TopicPartition(topic.name, result.partition_index): BrokerError(result.error_code, what)
        for topic in (await ask(admin, what, deletion_request(group, partitions), coordinator=group)).topics
        for result in topic.partitions
        if result.error_code
    }
