"""What the admin client asks, and what it makes of each answer, in virtual time."""

import asyncio
import hashlib
from datetime import UTC, datetime

import pytest
from support.clients.offline import elapsed_s, in_client_time
from support.external.broker_script import HOST, TOPIC_ID, hang_up
from support.external.plain_messages import plain, response
from support.external.scripted_cluster import ADDRESS, ScriptedCluster

from walrusmq.client import Acl, AclFilter, Admin, BrokerError, ClientError, TopicPartition
from walrusmq.client.admin import offset_queries
from walrusmq.client.admin.group_topics import subscribed_topics
from walrusmq.protocol.error_codes import ErrorCode as Code

T0, T1 = TopicPartition("t", 0), TopicPartition("t", 1)
REFUSED = {"error_code": Code.POLICY_VIOLATION}
EXPLAINED = REFUSED | {"error_message": "no"}
OK = {}

RULE = Acl.allow("ada", "read", topic="t", prefixed=True, host="10.0.0.1")
RESOURCE = {"resource_type": 2, "resource_name": "t", "pattern_type": 4}
ENTRY = {"principal": "User:ada", "host": "10.0.0.1", "operation": 3, "permission_type": 3}
FILTER = {"resource_type_filter": 2, "resource_name_filter": "t", "pattern_type_filter": 4} | {
    "principal_filter": "User:ada",
    "host_filter": "10.0.0.1",
    "operation": 3,
    "permission_type": 3,
}
ASSIGNMENT = b"\0\0" + b"\0\0\0\1\0\1t" + b"\0\0\0\1\0\0\0\1" + b"\0\0\0\0"
SUBSCRIPTION = b"\0\0" + b"\0\0\0\1\0\1t" + b"\0\0\0\0"
MEMBER = {"member_id": "m", "client_id": "c", "client_host": "h"}


@pytest.fixture
def cluster(monkeypatch):
    cluster = ScriptedCluster(monkeypatch)
    cluster.leaders = [1, 2]
    return cluster


def admin_client():
    return Admin(ADDRESS, request_timeout_ms=3000)


def answer(cluster, api, *fields):
    """None hangs up."""
    cluster.script(api, *(hang_up if each is None else lambda _, each=each: response(api, **each) for each in fields))


def sent(cluster, api):
    return [plain(each.request) for each in cluster.requests(api)]


async def outcome_of(call):
    """The result, or the text of the error."""
    try:
        async with admin_client() as admin:
            return await call(admin)
    except (ClientError, ValueError) as error:
        return str(error)


def of_t(key, name, *partitions):
    return {key: [{name: "t", "partitions": list(partitions)}]}


def alteration(kind, name):
    configs = [{"name": "a", "value": "1"}, {"name": "b", "config_operation": 1, "value": None}]
    return {"resources": [{"resource_type": kind, "resource_name": name, "configs": configs}]}


def described_configs(kind, name):
    resource = {"resource_type": kind, "resource_name": name, "configuration_keys": None}
    return {"resources": [resource], "include_documentation": True}


def configs(error):
    listed = [{"name": str(at), "value": "v", "config_source": at, "documentation": "d"} for at in (1, 5, 8)]
    return {"results": [{"configs": listed} | error]}


def quotas(error):
    entities = [[("client-id", "c"), ("user", "u")], [("ip", None)], [("user", None)], [("client-id", "c")]]
    entries = [
        {"entity": [{"entity_type": a, "entity_name": b} for a, b in each], "values": [{"key": "k", "value": 2.0}]}
        for each in entities
    ]
    return {"entries": entries} | error


def users(error):
    known = {"user": "b", "credential_infos": [{"mechanism": 2, "iterations": 5}, {"mechanism": 9, "iterations": 6}]}
    return {"results": [known, {"user": "a"}, {"user": "c"} | REFUSED]} | error


def positions(error, inner=OK):
    parts = [{"partition_index": 1, "start_offset": 0, "lag": 2, "in_flight": 1} | inner, {"start_offset": -1}]
    return {"groups": [of_t("topics", "topic_name", *parts) | error]}


def committed(error, *codes):
    parts = [{"partition_index": at, "committed_offset": -at, "error_code": code} for at, code in enumerate(codes)]
    return {"groups": [of_t("topics", "name", *parts) | error]}


def transaction(error, state="Ongoing", start_ms=0):
    fields = {"transactional_id": "x", "transaction_state": state, "transaction_start_time_ms": start_ms}
    fields |= {"producer_id": 5, "producer_epoch": 6, "transaction_timeout_ms": 7}
    return {"transaction_states": [fields | of_t("topics", "topic", 1, 0) | error]}


def segments(error):
    fields = {"segment_id": 4, "leader_id": 2, "size_bytes": 9, "members": [2, 1], "is_stored": True}
    listed = [fields | {"end_offset": 0}, fields | {"first_offset": 7, "end_offset": -1}]
    return {"topics": [{"name": "t", "partitions": [{"partition_index": 1, "segments": listed}]} | error]}


def rebalances(error):
    fields = MEMBER | {"time_ms": 5, "reason": "r", "members": 2}
    return {"groups": [{"rebalances": [fields, fields | {"member_id": ""}]} | error]}


CONFIGS = {"1": ("1", "v", False, "d"), "5": ("5", "v", True, "d"), "8": ("8", "v", False, "d")}
CALLS = [
    (
        lambda admin: admin.create_topic("t", partitions=2, replication_factor=3, configs={"a": 1}),
        "CreateTopics",
        {
            "topics": [
                {"name": "t", "num_partitions": 2, "replication_factor": 3, "configs": [{"name": "a", "value": "1"}]}
            ],
            "timeout_ms": 3000,
        },
        lambda error: {"topics": [{"num_partitions": 2} | error]},
        None,
        "creating topic t",
    ),
    (
        lambda admin: admin.delete_topic("t"),
        "DeleteTopics",
        {"topics": [{"name": "t"}], "timeout_ms": 3000},
        lambda error: {"responses": [error]},
        None,
        "deleting topic t",
    ),
    (
        lambda admin: admin.add_partitions("t", 2),
        "CreatePartitions",
        {"topics": [{"name": "t", "count": 2, "assignments": None}], "timeout_ms": 3000},
        lambda error: {"results": [error]},
        None,
        "adding partitions to t",
    ),
    (
        lambda admin: admin.alter_replicas("t", 1),
        "AlterPartitionReassignments",
        of_t("topics", "name", {"replicas": []}, {"partition_index": 1, "replicas": []}) | {"copies": 1},
        lambda error: of_t("responses", "name", OK, error),
        None,
        "changing the copies of t",
    ),
    (
        lambda admin: admin.alter_configs("t", {"a": 1, "b": None}),
        "IncrementalAlterConfigs",
        alteration(2, "t"),
        lambda error: {"responses": [error]},
        None,
        "changing topic t",
    ),
    (
        lambda admin: admin.alter_group_configs("g", {"a": 1, "b": None}),
        "IncrementalAlterConfigs",
        alteration(32, "g"),
        lambda error: {"responses": [error]},
        None,
        "changing group g",
    ),
    (
        lambda admin: admin.describe_configs("t"),
        "DescribeConfigs",
        described_configs(2, "t"),
        configs,
        CONFIGS,
        "the settings of topic t",
    ),
    (
        lambda admin: admin.describe_group_configs("g"),
        "DescribeConfigs",
        described_configs(32, "g"),
        configs,
        CONFIGS,
        "the configs of group g",
    ),
    (
        lambda admin: admin.describe_segments("t"),
        "DescribeTopicPartitions",
        {"topics": [{"name": "t"}], "include_segments": True, "include_copies": True, "sealed_segment_limit": 10_000},
        lambda error: segments(error and REFUSED),
        [(1, 4, 2, 0, 0, 9, (2, 1)), (1, 4, 2, 7, None, 9, (2, 1))],
        "topic t",
    ),
    (
        lambda admin: admin.group_offsets("g"),
        "OffsetFetch",
        {"groups": [{"group_id": "g", "topics": None}]},
        lambda error: committed(error and REFUSED, 0, Code.UNKNOWN_TOPIC_OR_PARTITION),
        {T0: 0},
        "the offsets of group g",
    ),
    (
        lambda admin: admin.reset_group("g", {T1: 5}),
        "OffsetCommit",
        {"group_id": "g", "is_reset": True} | of_t("topics", "name", {"partition_index": 1, "committed_offset": 5}),
        lambda error: of_t("topics", "name", {"partition_index": 1} | (error and REFUSED)),
        None,
        "committing for group g in t-1",
    ),
    (
        lambda admin: admin.delete_group("g"),
        "DeleteGroups",
        {"groups_names": ["g"]},
        lambda error: {"results": [error]},
        None,
        "deleting group g",
    ),
    (
        lambda admin: admin.delete_group_offsets("g", "t"),
        "OffsetDelete",
        {"group_id": "g"} | of_t("topics", "name", {}, {"partition_index": 1}),
        lambda error: of_t("topics", "name", OK, error and REFUSED),
        None,
        "deleting offsets of group g in t",
    ),
    (
        lambda admin: admin.list_rebalances("g"),
        "DescribeGroups",
        {"groups": ["g"], "only_rebalances": True},
        rebalances,
        [(5, "r", "m", "c", "h", 2), (5, "r", None, "c", "h", 2)],
        "group g",
    ),
    (
        lambda admin: admin.share_group_offsets("g"),
        "DescribeShareGroupOffsets",
        {"groups": [{"group_id": "g", "topics": None, "include_in_flight": True}]},
        lambda error: positions(OK, error),
        {T0: (None, None, None), T1: (0, 2, 1)},
        "the offsets of share group g in t-1",
    ),
    (
        lambda admin: admin.reset_share_group("g", {T1: 5}),
        "AlterShareGroupOffsets",
        {"group_id": "g"} | of_t("topics", "topic_name", {"partition_index": 1, "start_offset": 5}),
        lambda error: of_t("responses", "topic_name", error),
        None,
        "resetting share group g in t-0",
    ),
    (
        lambda admin: admin.delete_share_group_offsets("g", "t", "t"),
        "DeleteShareGroupOffsets",
        {"group_id": "g", "topics": [{"topic_name": "t"}]},
        lambda error: {"responses": [{"topic_name": "t"} | error]},
        None,
        "deleting offsets of share group g in t",
    ),
    (
        lambda admin: admin.describe_transaction("x"),
        "DescribeTransactions",
        {"transactional_ids": ["x"], "is_direct": True},
        lambda error: transaction(error and REFUSED),
        ("x", "Ongoing", 5, 6, 7, 0, 1, (T0, T1)),
        "transactional id x",
    ),
    (
        lambda admin: admin.list_users(),
        "DescribeUserScramCredentials",
        {"users": None},
        users,
        {"a": {}, "b": {"SCRAM-SHA-512": 5, "9": 6}},
        "listing users",
    ),
    (
        lambda admin: admin.list_acls(AclFilter(*RULE)),
        "DescribeAcls",
        FILTER,
        lambda error: {"resources": [RESOURCE | {"acls": [ENTRY]}]} | error,
        [RULE],
        "listing ACLs",
    ),
    (
        lambda admin: admin.create_acls([RULE]),
        "CreateAcls",
        {"creations": [{"resource_type": 2, "resource_name": "t", "resource_pattern_type": 4} | ENTRY]},
        lambda error: {"results": [OK, error]},
        None,
        "adding ACLs",
    ),
    (
        lambda admin: admin.delete_acls([RULE]),
        "DeleteAcls",
        {"filters": [FILTER]},
        lambda error: {"filter_results": [{"matching_acls": [RESOURCE | ENTRY, RESOURCE | ENTRY | error]}]},
        [RULE],
        "removing ACLs",
    ),
    (
        lambda admin: admin.list_quotas(),
        "DescribeClientQuotas",
        {},
        quotas,
        [(None, "c", {"k": 2}), ("<default>", None, {"k": 2}), ("u", "c", {"k": 2})],
        "listing quotas",
    ),
    (
        lambda admin: admin.alter_quotas({"a": 2, "b": None}, user="<default>", client_id="c"),
        "AlterClientQuotas",
        {
            "entries": [
                {
                    "entity": [
                        {"entity_type": "user", "entity_name": None},
                        {"entity_type": "client-id", "entity_name": "c"},
                    ],
                    "ops": [{"key": "a", "value": 2}, {"key": "b", "remove": True}],
                }
            ]
        },
        lambda error: {"entries": [error]},
        None,
        "changing quotas",
    ),
]


@pytest.mark.parametrize(("call", "api", "asked", "fields", "result", "what"), CALLS, ids=[row[-1] for row in CALLS])
@in_client_time
async def test_a_call_is_sent_again_after_a_hang_up_and_gives_its_result_or_the_refusal(
    cluster, call, api, asked, fields, result, what
):
    answer(cluster, api, None, fields(OK), fields(EXPLAINED))
    cluster.max_versions["OffsetCommit"] = 9

    async with admin_client() as admin:
        assert await call(admin) == result
        with pytest.raises(BrokerError, match=f"^{what}: POLICY_VIOLATION") as raised:
            await call(admin)

    assert ("no" in str(raised.value).split()[-1]) == ("error_message" in str(fields(EXPLAINED)))
    assert (sent(cluster, api), cluster.open_ports()) == ([asked] * 3, [])


@pytest.mark.parametrize(
    ("call", "text"),
    [
        (lambda admin: admin.describe_topics("u"), "topic u: UNKNOWN_TOPIC_OR_PARTITION"),
        (lambda admin: admin.describe_topics("x" * 40_000), "INVALID_TOPIC_EXCEPTION"),
        (lambda admin: admin.describe_segments("u"), "topic u: UNKNOWN_TOPIC_OR_PARTITION"),
        (lambda admin: admin.find_offsets("t", partitions=[2]), "t has 2 partitions, numbered from 0"),
        (lambda admin: admin.find_offsets("t", -1), "-1 is neither"),
        (lambda admin: admin.reset_group("g", "earliest"), "name the topics to reset"),
        (lambda admin: admin.reset_group("g", {("a b", 0): 1}), "topic a b: INVALID_TOPIC_EXCEPTION"),
        (lambda admin: admin.reset_share_group("g", {T0: -1}), "-1"),
        (lambda admin: admin.delete_group_offsets("g"), "name the topics whose"),
        (lambda admin: admin.delete_share_group_offsets("g"), "name the topics to forget"),
        (lambda admin: admin.set_user("a", ""), "can't be empty"),
        (lambda admin: admin.set_user("a", "p", iterations=4095), "not 4095"),
        (lambda admin: admin.set_user("a", "p", iterations=16385), "not 16385"),
        (lambda admin: admin.list_clients(topic=""), "1 to 1000 characters"),
        (lambda admin: admin.list_clients(user="u" * 1001), "1 to 1000 characters"),
        *((lambda admin, n=n: admin.alter_replicas("t", n), f"not {n!r}") for n in (0, True, 32768, "3")),
    ],
)
@in_client_time
async def test_a_call_that_cannot_work_is_refused_before_it_is_sent(cluster, call, text):
    assert text in await outcome_of(call)
    assert elapsed_s() == 0


@in_client_time
async def test_topics_are_listed_in_order_without_internal_ones_and_none_is_created(cluster):
    parts = [{"partition_index": at, "leader_id": 2, "leader_epoch": 3, "replica_nodes": [2, 1]} for at in (1, 0)]
    topics = [{"name": name, "is_internal": name == "i", "topic_id": TOPIC_ID, "partitions": parts} for name in "bia"]
    nodes = [{"node_id": 1, "host": HOST, "port": 1}]
    answer(cluster, "Metadata", {"topics": topics, "brokers": nodes, "cluster_id": "c", "controller_id": 1})

    async with admin_client() as admin:
        assert await admin.list_topics() == [each.name for each in await admin.describe_topics()] == ["a", "b"]
        described = await admin.describe_topics("i", "a")
        assert described[0] == ("i", TOPIC_ID, True, ((0, 2, 3, (2, 1), ()), (1, 2, 3, (2, 1), ())))
        assert await admin.describe_cluster() == ("c", 1, ((1, HOST, 1, None),))

    asked = [(each.request.topics, each.request.allow_auto_topic_creation) for each in cluster.requests("Metadata")]
    assert asked[1:3] == [(None, False)] * 2


@in_client_time
async def test_a_change_goes_to_the_controller_if_told_so_and_a_creation_waits_for_all_leaders(cluster):
    cluster.controller_id, cluster.leaders = 2, [1]
    codes = (Code.NOT_CONTROLLER, Code.THROTTLING_QUOTA_EXCEEDED, 0)
    answer(cluster, "CreateTopics", *({"topics": [{"error_code": each, "num_partitions": 2}]} for each in codes))
    for at_s, leaders in [(0.5, [1, -1]), (1.5, [1, 0])]:
        asyncio.get_running_loop().call_later(at_s, setattr, cluster, "leaders", leaders)

    assert await outcome_of(lambda admin: admin.create_topic("t")) is None
    assert (cluster.nodes_asked("CreateTopics"), 1.5 <= elapsed_s() < 2.6) == ([1, 2, 2], True)
    assert sent(cluster, "CreateTopics")[0]["topics"] == [{"name": "t", "num_partitions": -1, "replication_factor": -1}]


@in_client_time
async def test_any_request_goes_to_the_node_and_has_the_version_that_the_caller_names(cluster):
    answer(cluster, "DescribeClientQuotas", OK)
    async with admin_client() as admin:
        await admin.list_quotas()
        request = cluster.asked[-1].request
        for target in [{"node": 2}, {"leader": T1}, {"coordinator": "g"}, {}]:
            await admin.ask(request, version=0, **target)

    asked = [(each.node_id, each.version) for each in cluster.requests("DescribeClientQuotas")]
    assert [*asked[1:4], asked[4][1]] == [(2, 0), (2, 0), (1, 0), 0]


@in_client_time
async def test_copies_are_set_for_two_hundred_partitions_at_once_and_kafka_is_named(cluster):
    cluster.leaders = [1] * 201
    parts = [of_t("responses", "name", {"error_code": code}) for code in (0, Code.INVALID_REPLICA_ASSIGNMENT)]
    answer(cluster, "AlterPartitionReassignments", {"error_code": Code.NOT_CONTROLLER}, *parts)

    assert "that needs WalrusMQ" in await outcome_of(lambda admin: admin.alter_replicas("t", "auto"))
    requests = [each.request for each in cluster.requests("AlterPartitionReassignments")]
    assert [(each.copies, len(each.topics[0].partitions)) for each in requests] == [(0, 200), (0, 200), (0, 1)]


def list_offsets(cluster, *codes):
    """A partition has the offsets from 3 to 10 and its number, none later than 5 ms. The codes are used up."""

    def find(request):
        parts = []
        for part in request.topics[0].partitions:
            offset = {-2: 3, -1: 10 + part.partition_index, 0: 0}.get(part.timestamp, -1)
            code = left.pop(0) if left else 0
            if code == "hang up":
                return None
            if code != "omit":
                parts.append({"partition_index": part.partition_index, "offset": offset, "error_code": code})
        return response("ListOffsets", **of_t("topics", "name", *parts))

    left = list(codes)
    cluster.answers["ListOffsets"] = find


@pytest.mark.parametrize(
    ("at", "codes", "outcome", "asked"),
    [
        ("earliest", [], {T0: 3, T1: 3}, [[-2, -2]]),
        (datetime(1960, 1, 1, tzinfo=UTC), [], {T0: 0, T1: 0}, [[0, 0]]),
        (datetime.fromtimestamp(2, UTC), [0, 0, 6], {T0: 10, T1: 11}, [[2000, 2000], [-1, -1], [2000], [-1]]),
        ("latest", [0, Code.NOT_LEADER_OR_FOLLOWER], {T0: 10, T1: 11}, [[-1, -1], [-1]]),
        (0, ["hang up"], {T0: 0, T1: 0}, [[0, 0]] * 2),
        ("latest", [6, 29], "finding an offset of t-1: TOPIC_AUTHORIZATION_FAILED", [[-1, -1]]),
        ("latest", [29, 6], "finding an offset of t-0: TOPIC_AUTHORIZATION_FAILED", [[-1, -1]]),
        ("latest", ["omit"], "finding an offset of t-0: UNKNOWN_SERVER_ERROR", [[-1, -1]]),
    ],
)
@in_client_time
async def test_only_the_offsets_that_are_missing_are_asked_for_again(cluster, at, codes, outcome, asked):
    cluster.leaders = [2, 2]
    list_offsets(cluster, *codes)

    found = await outcome_of(lambda admin: admin.find_offsets("t", at, isolation_level="read_committed"))
    assert found.startswith(outcome) if isinstance(outcome, str) else found == outcome

    requests = [each.request for each in cluster.requests("ListOffsets")]
    assert [[part.timestamp for part in each.topics[0].partitions] for each in requests] == asked
    assert {(each.replica_id, each.isolation_level) for each in requests} == {(-1, 1)}
    assert len(cluster.requests("Metadata")) == 2 + (len(asked) > 1)


@in_client_time
async def test_bounds_and_gaps_come_from_nodes_that_tell_them_and_a_missing_leader_is_named(cluster):
    list_offsets(cluster)
    newer = segments(OK)
    newer["topics"][0]["partitions"][0] |= {"has_gap_lists": True, "gap_firsts": [2], "gap_ends": [4]}
    answer(cluster, "DescribeTopicPartitions", newer, segments(OK), segments(REFUSED))

    async with admin_client() as admin:
        assert await offset_queries.find_bounds(admin, [T0, T1]) == {T0: range(3, 10), T1: range(3, 11)}
        assert [await offset_queries.find_gaps(admin, ["t"]) for _ in range(3)] == [{T1: [(2, 4)]}, {}, {}]

    assert sent(cluster, "DescribeTopicPartitions")[0] == {
        "topics": [{"name": "t"}],
        "include_segments": True,
        "sealed_segment_limit": 0,
        "include_gaps": True,
    }
    cluster.leaders = [1, -1]
    assert await outcome_of(lambda admin: admin.find_offsets("t", partitions=[0])) == {T0: 10}
    assert "t-1: LEADER_NOT_AVAILABLE" in await outcome_of(lambda admin: admin.find_offsets("t"))


@pytest.mark.parametrize(
    ("live", "answers", "text", "sizes"),
    [
        (False, [Code.REBALANCE_IN_PROGRESS, 0], "None", [2, 2]),
        (False, [Code.UNKNOWN_MEMBER_ID], "stop the group's members first", [2]),
        (True, [0], "None", [0, 2]),
        (True, [-2], "needs WalrusMQ 0.6", [0]),
        (True, [0, -2], "the group has moved", [0, 2]),
        (True, [0, Code.POLICY_VIOLATION], "resetting group g: POLICY_VIOLATION", [0, 2]),
    ],
)
@in_client_time
async def test_a_live_reset_first_asks_whether_the_broker_has_it(cluster, live, answers, text, sizes):
    def fields(code):
        if live:
            return OK if code == -2 else {"live_error_code": code}
        return of_t("topics", "name", *({"partition_index": at, "error_code": code} for at in (0, 1)))

    list_offsets(cluster)
    cluster.max_versions["OffsetCommit"] = 9
    answer(cluster, "OffsetCommit", *map(fields, answers))
    assert text in str(await outcome_of(lambda admin: admin.reset_group("g", "latest", "t", live=live)))

    requests = [each.request for each in cluster.requests("OffsetCommit")]
    offsets = [[part.committed_offset for topic in each.topics for part in topic.partitions] for each in requests]
    assert offsets == [[10, 11][:size] for size in sizes]
    assert {(each.group_id, each.is_reset, each.is_live) for each in requests} == {("g", True, live)}


@pytest.mark.parametrize(
    ("call", "api", "answers", "text"),
    [
        ("group_offsets", "OffsetFetch", [committed(OK, 88), committed(OK, 0)], "0): 0}"),
        ("group_offsets", "OffsetFetch", [committed(OK, 88, 29)], "the offset of group g in t-1: TOPIC_AUTH"),
        ("share_group_offsets", "DescribeShareGroupOffsets", [positions(REFUSED)], "share group g: POLICY"),
        ("list_rebalances", "DescribeGroups", [{"groups": [{"error_code": Code.GROUP_ID_NOT_FOUND}]}], "[]"),
        ("describe_transaction", "DescribeTransactions", [transaction(OK, "Empty")], "started_ms=None"),
        ("describe_transaction", "DescribeTransactions", [transaction(OK, start_ms=-1)], "started_ms=None"),
        ("abort_transaction", "DescribeTransactions", [transaction(OK, "PrepareCommit")], "False"),
        ("abort_transaction", "DescribeTransactions", [transaction(OK)], "True"),
        ("delete_user", "AlterUserScramCredentials", [{"results": [{"error_code": 91}]}], "no such user"),
        ("delete_user", "AlterUserScramCredentials", [{"results": [OK]}, {"results": [{"error_code": 91}]}], "None"),
        ("delete_user", "AlterUserScramCredentials", [{"results": [REFUSED]}], "deleting user g: POLICY"),
    ],
)
@in_client_time
async def test_an_unusual_answer_is_retried_tolerated_or_raised(cluster, call, api, answers, text):
    answer(cluster, api, *answers)
    assert text in str(await outcome_of(lambda admin: getattr(admin, call)("g")))

    fences = [(each["transactional_id"], each["transaction_timeout_ms"]) for each in sent(cluster, "InitProducerId")]
    assert fences == [("g", 7)] * (text == "True")


@in_client_time
async def test_a_user_gets_both_credentials_without_sending_the_password_and_loses_both(cluster, monkeypatch):
    async def here(function, *arguments):
        return function(*arguments)

    monkeypatch.setattr(asyncio, "to_thread", here)
    answer(cluster, "AlterUserScramCredentials", {"results": [OK]})
    async with admin_client() as admin:
        await admin.set_user("ada", "secret")
        await admin.delete_user("ada")

    *changes, first, second = sent(cluster, "AlterUserScramCredentials")
    for change, (mechanism, name) in zip(changes, [(1, "sha256"), (2, "sha512")], strict=True):
        salt = change["upsertions"][0]["salt"]
        fields = {"name": "ada", "mechanism": mechanism, "iterations": 4096, "salt": salt}
        assert change["upsertions"] == [fields | {"salted_password": hashlib.pbkdf2_hmac(name, b"secret", salt, 4096)}]
    assert first["deletions"] + second["deletions"] == [{"name": "ada", "mechanism": at} for at in (2, 1)]


def newer_group(state="Stable", **member):
    assignment = of_t("topic_partitions", "topic_name", 1, 0)
    members = [MEMBER | {"assignment": assignment} | member]
    return {"groups": [{"group_id": "g", "group_state": state, "assignor_name": "a", "members": members}]}


def classic_group(protocol_type="consumer", state="Stable", **member):
    members = [MEMBER | {"group_instance_id": "i"} | member]
    fields = {"group_id": "g", "group_state": state, "protocol_data": "a", "members": members}
    return {"groups": [fields | {"protocol_type": protocol_type}]}


NOT_FOUND = {"groups": [{"error_code": Code.GROUP_ID_NOT_FOUND}]}


@pytest.mark.parametrize(
    ("classic", "consumer", "share", "protocol", "instance", "partitions"),
    [
        (classic_group(member_assignment=ASSIGNMENT), None, None, "classic", "i", (T1,)),
        (classic_group("connect", member_assignment=ASSIGNMENT), None, None, "classic", "i", ()),
        (classic_group(member_assignment=ASSIGNMENT[:9]), None, None, "classic", "i", ()),
        (classic_group(state="Dead"), newer_group(instance_id="i"), None, "consumer", "i", (T0, T1)),
        (NOT_FOUND, NOT_FOUND, newer_group(), "share", None, (T0, T1)),
        (NOT_FOUND, None, NOT_FOUND, None, None, None),
    ],
)
@in_client_time
async def test_a_group_is_looked_for_under_each_protocol_that_the_broker_offers(
    cluster, classic, consumer, share, protocol, instance, partitions
):
    for api, fields in [
        ("DescribeGroups", classic),
        ("ConsumerGroupDescribe", consumer),
        ("ShareGroupDescribe", share),
    ]:
        if fields:
            answer(cluster, api, fields)

    found = await outcome_of(lambda admin: admin.describe_group("g"))
    if protocol:
        assert (found, found.protocol) == (("g", "Stable", "a", 1, (("m", instance, "c", "h", partitions),)), protocol)
    else:
        assert found.startswith("group g: GROUP_ID_NOT_FOUND")
    assert sent(cluster, "DescribeGroups") == [{"groups": ["g"], "is_direct": True}]


@pytest.mark.parametrize(
    ("protocol", "fields", "topics"),
    [
        (None, classic_group(member_metadata=SUBSCRIPTION), {"t"}),
        ("classic", classic_group(), None),
        ("classic", classic_group("connect"), set()),
        ("consumer", newer_group("Assigning", subscribed_topic_names=["u"]), {"u"}),
        ("consumer", newer_group("Assigning", subscribed_topic_regex="t.*"), None),
        (
            "consumer",
            newer_group(subscribed_topic_regex="t.*", target_assignment=of_t("topic_partitions", "topic_name")),
            {"t"},
        ),
        ("share", newer_group(), None),
    ],
)
@in_client_time
async def test_a_groups_topics_are_unknown_while_its_members_do_not_tell(cluster, protocol, fields, topics):
    answer(cluster, "ConsumerGroupDescribe" if protocol in ("consumer", "share") else "DescribeGroups", fields)
    assert await outcome_of(lambda admin: subscribed_topics(admin, "g", protocol)) == topics


@in_client_time
async def test_clients_are_listed_page_by_page_and_a_hidden_node_is_asked_through_another(cluster):
    def describe(request):
        if request.include_details:
            states = enumerate(["down", "dead", "live", "draining"])
            return response("DescribeCluster", details=[{"node_id": at, "state": state} for at, state in states])

        query = request.clients
        fields = {"address": "a", "principal": "p", "client_id": "c", "age_ms": 1, "idle_ms": 2, "has_more": True}
        fields |= {"writes": [{"name": "t", "acks": 1, "is_idempotent": True}], "reads": ["r"], "groups": ["g"]}
        fields |= {"software": "s", "software_version": "v"} if query.after > 0 else {}
        return response("DescribeCluster", clients={"node_id": query.node_id, "connections": [fields], "next_after": 4})

    cluster.answers["DescribeCluster"] = describe
    found = await outcome_of(lambda admin: admin.list_clients(topic="t", group="g" * 1000, user="u"))
    rest = (1, 2, (("t", 1, True, False),), ("r",), ("g",), True)
    assert found == [(node, "a", "p", "c", *made, *rest) for node in (2, 3) for made in [(None, None), ("s", "v")]]

    queries = [(each.node_id, each.request.clients) for each in cluster.requests("DescribeCluster")[1:]]
    assert {node for node, query in queries if query.node_id == 2} == {2}
    assert {(query.topic, len(query.group), query.principal) for _, query in queries} == {("t", 1000, "User:u")}

    for fields, text in [(OK, "needs WalrusMQ 0.6"), (REFUSED, "POLICY_VIOLATION")]:
        answer(cluster, "DescribeCluster", fields)
        assert text in await outcome_of(lambda admin: admin.list_clients())
        assert text in await outcome_of(lambda admin: admin.list_clients(node=1))
