"""For each API: a request, the rights that it needs, and Apache Kafka's error codes for a client without any.

The same checks run against WalrusMQ and against Kafka. Both see only anonymous clients. The administrator connects from
127.0.0.1 and may do everything. The client under test connects from `GUEST_HOST`.
"""

import asyncio
import copy
import dataclasses
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic
from support.waiting import PATIENCE_S

from walrusmq import Acl, AclFilter, Admin
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.primitives import Array
from walrusmq.protocol.records.batch import Producer
from walrusmq.protocol.records.header import TRANSACTIONAL
from walrusmq.protocol.schema import is_declared, schema_of

GUEST, GUEST_HOST = "User:ANONYMOUS", "127.0.0.2"
TOPIC, GROUP, CLUSTER, TRANSACTION = DENIALS = 29, 30, 31, 53
#: Kafka's own traffic needs rights until the administrator has its rules.
SETTINGS = {"authorizer": "standard", "allow_everyone_if_no_acl_found": "true"}
API_BY_NAME = {api.name: api for api in API_BY_KEY.values()}


def may(operation: str, **resource: Any) -> Acl:
    """A right of the guest; on the cluster unless a resource is named."""
    return Acl.allow(GUEST, operation, host=GUEST_HOST, **(resource or {"cluster": True}))


def may_not(operation: str, **resource: Any) -> Acl:
    return Acl.deny(GUEST, operation, host=GUEST_HOST, **(resource or {"cluster": True}))


@dataclasses.dataclass
class Case:
    api: str
    fields: dict[str, Any]
    """Fields that a version lacks are left out. A struct is a dict. A topic's id is added to its name."""
    codes: list[int] | Callable[[int], list[int]]
    """The errors in the response to a client without rights, sorted; perhaps by version."""
    needs: Sequence[Acl] = ()
    """The smallest set of rights that allows the request."""
    versions: range | None = None


def on_t(operation: str) -> list[Acl]:
    return [may(operation, topic="t")]


def on_g(operation: str) -> list[Acl]:
    return [may(operation, group="g")]


def on_x(operation: str) -> list[Acl]:
    return [may(operation, transactional_id="x")]


def topics(**fields: Any) -> list[dict[str, Any]]:
    return [{"name": "t", "topic": "t", **fields}]


def config(resource_type: int, name: str) -> dict[str, Any]:
    resource = {"resource_type": resource_type, "resource_name": name, "configuration_keys": None}
    return {"resources": [resource], "validate_only": True}


FIRST = [{"partition_index": 0, "partition": 0}]
PRODUCE = {"acks": 1, "timeout_ms": 5000, "topic_data": topics(partition_data=[{"records": batch_of(b"v")}])}
IN_TRANSACTION = batch_of(b"v", producer=Producer(7, 0, 0), flags=TRANSACTIONAL)
FETCH = {"topics": topics(partitions=[{"partition_max_bytes": 100}])}
ANY_RULE = {
    "resource_type_filter": 1, "resource_name_filter": "none", "pattern_type_filter": 1, "principal_filter": None,
    "host_filter": None, "operation": 1, "permission_type": 1,
}  # fmt: skip
RULE = {"resource_type": 2, "resource_name": "other", "principal": "User:x", "host": "*", "operation": 3}
MEMBER = {"group_id": "g", "member_id": "m", "generation_id": 1, "protocol_type": "consumer", "protocol_name": "range"}
SHARING = {"group_id": "g", "member_id": "m", "max_records": 1, "topics": topics(partitions=FIRST)}
TIMEOUT = {"timeout_ms": 5000}
IN_X = {"transactional_id": "x", "producer_id": 7}
ADDED = {"v3_and_below_transactional_id": "x", "v3_and_below_topics": topics(partitions=[0])}
MARKERS = {"markers": [{"producer_id": 7, "topics": topics(partition_indexes=[5])}]}
IN_QUEUE = {"group_id": "queue", "topics": [{"topic_name": "t", "partitions": FIRST}]}
NEW_TOPIC = {"name": "new", "num_partitions": 1, "replication_factor": 1}

CASES = [
    Case("Produce", PRODUCE, [TOPIC], on_t("write")),
    Case(
        "Produce",
        {**PRODUCE, "transactional_id": "x", "topic_data": topics(partition_data=[{"records": IN_TRANSACTION}])},
        [TRANSACTION],
        on_x("write") + on_t("write"),
    ),
    Case("Fetch", FETCH, [TOPIC], on_t("read")),
    Case(
        "ListOffsets", {"replica_id": -1, "topics": topics(partitions=[{"timestamp": -1}])}, [TOPIC], on_t("describe")
    ),
    Case("Metadata", {"topics": topics()}, [TOPIC], on_t("describe")),
    Case(
        "Metadata",
        {"topics": [{"name": "auto"}]},
        [TOPIC],
        [may(each, topic="auto") for each in ("describe", "create")],
    ),
    Case("OffsetCommit", {"group_id": "g", "topics": topics(partitions=FIRST)}, [GROUP], on_g("read") + on_t("read")),
    Case(
        "OffsetFetch",
        {
            "group_id": "g",
            "topics": topics(partition_indexes=[0]),
            "groups": [{"group_id": "g", "topics": topics(partition_indexes=[0])}],
        },
        [GROUP],
        on_g("describe") + on_t("describe"),
    ),
    Case("FindCoordinator", {"key": "g", "coordinator_keys": ["g"]}, [GROUP], on_g("describe")),
    Case(
        "FindCoordinator",
        {"key": "x", "coordinator_keys": ["x"], "key_type": 1},
        [TRANSACTION],
        on_x("describe"),
        range(1, 7),
    ),
    Case("JoinGroup", {**MEMBER, "session_timeout_ms": 1, "protocols": [{"name": "range"}]}, [GROUP], on_g("read")),
    Case("Heartbeat", MEMBER, [GROUP], on_g("read")),
    Case("LeaveGroup", {**MEMBER, "members": [{"member_id": "m"}]}, [GROUP], on_g("read")),
    Case("SyncGroup", MEMBER, [GROUP], on_g("read")),
    Case("DescribeGroups", {"groups": ["g"]}, [GROUP], on_g("describe")),
    Case("ListGroups", {}, []),
    *(Case(f"{verb}DelegationToken", {}, [64]) for verb in ("Create", "Renew", "Expire", "Describe")),
    Case("ApiVersions", {"client_software_name": "a", "client_software_version": "1"}, []),
    Case(
        "CreateTopics", {"topics": [NEW_TOPIC], "validate_only": True, **TIMEOUT}, [TOPIC], [may("create", topic="new")]
    ),
    Case("CreateTopics", {"topics": [NEW_TOPIC], "validate_only": True, **TIMEOUT}, [TOPIC], [may("create")]),
    Case(
        "DeleteTopics",
        {"topics": [{"name": "doomed"}], "topic_names": ["doomed"], **TIMEOUT},
        [TOPIC],
        [may("delete", topic="doomed")],
    ),
    Case("DeleteTopics", {"topics": [{"name": "none"}], "topic_names": ["none"], **TIMEOUT}, [TOPIC], [may("delete")]),
    Case("DeleteRecords", {"topics": topics(partitions=FIRST), **TIMEOUT}, [TOPIC], on_t("delete")),
    Case("InitProducerId", {"transactional_id": None}, [CLUSTER], on_t("write")),
    Case("InitProducerId", {"transactional_id": None}, [CLUSTER], [may("idempotent_write")]),
    Case("InitProducerId", {"transactional_id": "x", "transaction_timeout_ms": 5000}, [TRANSACTION], on_x("write")),
    Case("OffsetForLeaderEpoch", {"topics": topics(partitions=FIRST)}, [TOPIC], on_t("describe")),
    Case("OffsetForLeaderEpoch", {"topics": topics(partitions=FIRST)}, [TOPIC], [may("cluster_action")]),
    Case("AddPartitionsToTxn", ADDED, [TRANSACTION], on_x("write") + on_t("write"), range(4)),
    Case("AddPartitionsToTxn", {"transactions": [IN_X]}, [CLUSTER], [may("cluster_action")], range(4, 6)),
    Case("AddOffsetsToTxn", {**IN_X, "group_id": "g"}, [TRANSACTION], on_x("write") + on_g("read")),
    Case("EndTxn", IN_X, [TRANSACTION], on_x("write")),
    Case("WriteTxnMarkers", MARKERS, [CLUSTER], [may("alter")]),
    Case("WriteTxnMarkers", MARKERS, [CLUSTER], [may("cluster_action")]),
    Case(
        "TxnOffsetCommit",
        {**IN_X, "group_id": "g", "topics": topics(partitions=FIRST)},
        [TRANSACTION],
        on_x("write") + on_g("read") + on_t("read"),
    ),
    Case("DescribeTransactions", {"transactional_ids": ["x"]}, [TRANSACTION], on_x("describe")),
    Case("ListTransactions", {}, []),
    Case("DescribeAcls", ANY_RULE, [CLUSTER], [may("describe")]),
    Case("CreateAcls", {"creations": [{**RULE, "permission_type": 3}]}, [CLUSTER], [may("alter")]),
    Case("DeleteAcls", {"filters": [ANY_RULE]}, [CLUSTER], [may("alter")]),
    Case("DescribeConfigs", config(2, "t"), [TOPIC], on_t("describe_configs")),
    Case("DescribeConfigs", config(4, "1"), [CLUSTER], [may("describe_configs")]),
    Case("DescribeConfigs", config(32, "g"), [GROUP], on_g("describe_configs")),
    Case("DescribeConfigs", config(16, "m"), [CLUSTER], [may("describe_configs")]),
    Case("IncrementalAlterConfigs", config(16, "m"), [CLUSTER], [may("alter_configs")]),
    Case("AlterConfigs", config(2, "t"), [TOPIC], on_t("alter_configs")),
    Case("AlterConfigs", config(4, ""), [CLUSTER], [may("alter_configs")]),
    Case("IncrementalAlterConfigs", config(2, "t"), [TOPIC], on_t("alter_configs")),
    Case("IncrementalAlterConfigs", config(4, ""), [CLUSTER], [may("alter_configs")]),
    Case("IncrementalAlterConfigs", config(32, "g"), [GROUP], on_g("alter_configs")),
    Case("AlterReplicaLogDirs", {"dirs": [{"path": "/", "topics": topics(partitions=[0])}]}, [CLUSTER], [may("alter")]),
    Case("DescribeLogDirs", {"topics": None}, lambda version: [CLUSTER] * (version >= 3), [may("describe")]),
    Case(
        "CreatePartitions",
        {"topics": topics(count=2, assignments=None), "validate_only": True, **TIMEOUT},
        [TOPIC],
        on_t("alter"),
    ),
    Case("DeleteGroups", {"groups_names": ["g"]}, [GROUP], on_g("delete")),
    Case(
        "ElectLeaders",
        {"topic_partitions": topics(partitions=[0])},
        lambda version: [CLUSTER] * (1 + (version >= 1)),
        [may("alter")],
    ),
    Case(
        "AlterPartitionReassignments",
        {"topics": topics(partitions=[{"replicas": None}])},
        [CLUSTER] * 2,
        [may("alter")],
    ),
    Case("ListPartitionReassignments", {}, [CLUSTER], [may("describe")]),
    Case(
        "OffsetDelete",
        {"group_id": "kept", "topics": topics(partitions=FIRST)},
        [GROUP],
        [may("delete", group="kept"), *on_t("read")],
    ),
    Case("DescribeClientQuotas", {}, [CLUSTER], [may("describe_configs")]),
    Case(
        "AlterClientQuotas",
        {"entries": [{"entity": [{"entity_type": "user", "entity_name": "x"}]}], "validate_only": True},
        [CLUSTER],
        [may("alter_configs")],
    ),
    Case("AlterUserScramCredentials", {"deletions": [{"name": "x", "mechanism": 1}]}, [CLUSTER], [may("alter")]),
    Case("DescribeUserScramCredentials", {"users": [{"name": "x"}]}, [CLUSTER] * 2, [may("describe")]),
    Case(
        "DescribeQuorum",
        {"topics": [{"topic_name": "__cluster_metadata", "partitions": FIRST}]},
        [CLUSTER],
        [may("describe")],
    ),
    Case("DescribeCluster", {}, []),
    Case("DescribeProducers", {"topics": topics(partition_indexes=[0])}, [TOPIC], on_t("read")),
    Case("UnregisterBroker", {"broker_id": 99}, [CLUSTER], [may("alter")]),
    Case("ConsumerGroupHeartbeat", {"group_id": "g", "member_id": "m", "member_epoch": 5}, [GROUP], on_g("read")),
    Case("ConsumerGroupDescribe", {"group_ids": ["g"]}, [GROUP], on_g("describe")),
    Case("ShareFetch", SHARING, [GROUP], on_g("read") + on_t("read")),
    Case("ShareAcknowledge", {**SHARING, "share_session_epoch": 77}, [GROUP], on_g("read")),
    Case("ListConfigResources", {}, [CLUSTER], [may("describe_configs")]),
    Case("DescribeTopicPartitions", {"topics": topics()}, [TOPIC], on_t("describe")),
    Case(
        "ShareGroupHeartbeat",
        {"group_id": "g", "member_id": "m", "member_epoch": 5, "subscribed_topic_names": ["t"]},
        [GROUP],
        on_g("read") + on_t("describe"),
    ),
    Case("ShareGroupDescribe", {"group_ids": ["g"]}, [GROUP], on_g("describe")),
    Case(
        "DescribeShareGroupOffsets",
        {"groups": [{"group_id": "g", "topics": [{"topic_name": "t", "partitions": [0]}]}]},
        [GROUP],
        on_g("describe") + on_t("describe"),
    ),
    Case("AlterShareGroupOffsets", IN_QUEUE, [GROUP], [may("read", group="queue"), *on_t("read")]),
    Case("DeleteShareGroupOffsets", IN_QUEUE, [GROUP], [may("delete", group="queue"), *on_t("read")]),
    Case("RemoveRaftVoter", {"cluster_id": None, "voter_id": 99}, [CLUSTER], [may("alter")]),
]


class Cluster:
    """A broker as its administrator and its guest see it. It has the topics ``t`` and ``doomed``."""

    def __init__(self, admin: Admin) -> None:
        self.admin = admin
        self.topic_ids: dict[str, bytes] = {}

    async def grant(self, *rules: Acl) -> None:
        """Replace the guest's rules."""
        await self.admin.delete_acls([AclFilter(host=GUEST_HOST)])
        await self.admin.create_acls(rules)
        async with asyncio.timeout(PATIENCE_S):  # Kafka answers before its broker knows
            while set(await self.admin.list_acls(AclFilter(host=GUEST_HOST))) != set(rules):  # noqa: ASYNC110
                await asyncio.sleep(0.01)

    async def ask(self, wire: Wire, api: str, version: int | None = None, **fields: Any) -> Any:
        """Send a request that is given as in a `Case`."""
        version = API_BY_NAME[api].max_version if version is None else version
        return await wire.ask(self.build(API_BY_NAME[api].request, fields, version), version)

    def build(self, cls: Any, values: dict[str, Any], version: int) -> Any:
        fields = {field.name: field for field in schema_of(cls).fields if version in field.versions}
        name = values.get("name") or values.get("topic")
        if name in self.topic_ids and not fields.keys() & {"name", "topic"}:
            values = {"topic_id": self.topic_ids[name], **values}
        built = {key: copy.copy(value) for key, value in values.items() if key in fields}
        for key, value in built.items():
            kind = fields[key].type
            if value and isinstance(kind, Array) and is_declared(kind.element):
                built[key] = [self.build(kind.element, each, version) for each in value]
        return cls(**built)


@asynccontextmanager
async def prepared(address: tuple[str, int]) -> AsyncIterator[Cluster]:
    """Give the administrator all rights, which leaves the guest with none."""
    everything: list[dict[str, Any]] = [{"topic": "*"}, {"group": "*"}, {"transactional_id": "*"}, {"cluster": True}]
    async with Admin("{}:{}".format(*address)) as admin, Wire(*await asyncio.open_connection(*address)) as wire:
        await admin.create_acls(Acl.allow(GUEST, "all", host="127.0.0.1", **each) for each in everything)
        cluster = Cluster(admin)
        for name in ("t", "doomed"):
            cluster.topic_ids[name] = await create_topic(wire, name)
        await admin.add_partitions("doomed", 2)  # it waits until the topics can be used
        await admin.reset_group("kept", "earliest", "t")
        yield cluster


async def guest(address: Any) -> Wire:
    try:
        return Wire(*await asyncio.open_connection(*address, local_addr=(GUEST_HOST, 0), limit=1 << 27))
    except OSError:
        pytest.skip(f"this machine has no address {GUEST_HOST}")


def errors(message: Any) -> list[int]:
    """All error codes in a response, sorted."""
    return sorted(filter(None, _codes(message)))


def _codes(message: Any) -> Iterator[int]:
    for field in schema_of(type(message)).fields:
        value = getattr(message, field.name)
        if field.name in ("error_code", "partition_error_code"):
            yield value
        elif isinstance(field.type, Array) and is_declared(field.type.element):
            for each in value or ():
                yield from _codes(each)


def versions_of(case: Case) -> range:
    api = API_BY_NAME[case.api]
    return case.versions or range(api.min_version, api.max_version + 1)


async def differences(cluster: Cluster, wire: Wire) -> list[str]:
    """The cases in which a broker's responses differ from this module's table."""
    found = []
    await cluster.grant()
    for case in CASES:
        for version in versions_of(case):
            expected = case.codes(version) if callable(case.codes) else case.codes
            if (codes := errors(await cluster.ask(wire, case.api, version, **case.fields))) != expected:
                found.append(f"{case.api} v{version} without rights: {codes}, not {expected}")
    for case in (case for case in CASES if case.needs):
        fewer = [[rule for rule in case.needs if rule != missing] for missing in case.needs if len(case.needs) > 1]
        for rules in (*fewer, case.needs):
            await cluster.grant(*rules)
            codes = errors(await cluster.ask(wire, case.api, versions_of(case)[-1], **case.fields))
            if bool(set(codes) & set(DENIALS)) == (rules is case.needs):
                found.append(f"{case.api} with {rules}: {codes}")
    return found


NAMES = ("t", "te", "team-a", "team-b", "other")
PATTERNS: list[tuple[list[Acl], set[str]]] = [
    ([may("describe", topic="te")], {"te"}),
    ([may("describe", topic="te", prefixed=True)], {"te", "team-a", "team-b"}),
    ([may("describe", topic="*")], set(NAMES)),
    ([may("describe", topic="*", prefixed=True)], set()),
    ([may("describe", group="*")], set()),
    ([may("all", topic="*"), may_not("describe", topic="team-", prefixed=True)], {"t", "te", "other"}),
    ([may("all", topic="team-a"), may_not("all", topic="*")], set()),
    ([may("all", topic="t", prefixed=True), may_not("all", topic="te")], {"t", "team-a", "team-b"}),
    ([may("read", topic="t"), may("write", topic="te"), may("create", topic="other")], {"t", "te"}),
    ([may("delete", topic="t"), may("alter", topic="te"), may("alter_configs", topic="other")], {"t", "te"}),
    ([may("read", topic="t"), may_not("read", topic="t")], {"t"}),
    ([may("describe", topic="t")._replace(principal="User:*")], {"t"}),
    ([may("describe", topic="t")._replace(principal="User:other")], set()),
    ([may("all", topic="t"), may_not("all", topic="t")._replace(principal="User:*")], set()),
]
"""Rules, and which of `NAMES` they let the guest describe."""


async def described(cluster: Cluster, wire: Wire, rules: list[Acl]) -> set[str]:
    await cluster.grant(*rules)
    named = [{"name": name} for name in NAMES]
    response = await cluster.ask(wire, "Metadata", topics=named, allow_auto_topic_creation=False)
    return {topic.name for topic in response.topics if topic.error_code != TOPIC}
