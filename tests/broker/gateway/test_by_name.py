"""Which node gets a request about a group, a transaction or a node, and what the client hears if that node is down."""

import asyncio

import pytest
from support.nodes.scripted_gateway import HANG_UP, ScriptedGateway, now_ms, response_to, with_scripted_nodes

from walrusmq.broker.gateway.by_name import MAX_LISTING_ROUNDS
from walrusmq.broker.metadata.commands import ResourceType
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.server.handling import CLOSE_CONNECTION
from walrusmq.protocol.coverage import ListedShards
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages import API_BY_KEY, offset_commit, offset_fetch, txn_offset_commit
from walrusmq.protocol.messages import add_partitions_to_txn as adding
from walrusmq.protocol.messages import alter_replica_log_dirs as moving
from walrusmq.protocol.messages.describe_configs import DescribeConfigsResource
from walrusmq.protocol.messages.describe_log_dirs import DescribeLogDirsResult
from walrusmq.protocol.messages.describe_share_group_offsets import DescribeShareGroupOffsetsRequestGroup
from walrusmq.protocol.messages.list_groups import ListedGroup
from walrusmq.protocol.messages.list_transactions import TransactionState
from walrusmq.protocol.schema import schema_of

APIS = {api.name: api for api in API_BY_KEY.values()}
OF_MEMBERS = ["JoinGroup", "Heartbeat", "ConsumerGroupHeartbeat", "ShareGroupHeartbeat"]
OF_GROUPS = [
    *OF_MEMBERS,
    "SyncGroup",
    "LeaveGroup",
    "OffsetDelete",
    "AlterShareGroupOffsets",
    "DeleteShareGroupOffsets",
]
TOPIC_ID = b"t" * 16


def new(api, **fields):
    return APIS[api].request(**fields)


def adding_request():
    return new("AddPartitionsToTxn", transactions=[adding.AddPartitionsToTxnTransaction(transactional_id="a")])


def offsets_of(*groups):
    return new("OffsetFetch", groups=[offset_fetch.OffsetFetchRequestGroup(group_id=name) for name in groups])


@pytest.fixture
def gateway():
    """The groups a, b and c are on the nodes 2, 3 and 1. The transactional ids a, b and c are on 3, 1 and 2."""
    gateway = ScriptedGateway()
    gateway.create(OFFSETS_TOPIC, 1, 2, 3)
    gateway.create(TRANSACTIONS_TOPIC, 2, 3, 1)
    return gateway


WITH_ONE_CODE = [
    *[(new(api, group_id="a"), None, OFFSETS_TOPIC, 2) for api in OF_GROUPS],
    (new("OffsetFetch", group_id="a"), 7, OFFSETS_TOPIC, 2),
    *[(new(api, transactional_id="a"), None, TRANSACTIONS_TOPIC, 3) for api in ("InitProducerId", "EndTxn")],
    (new("AddOffsetsToTxn", transactional_id="a", group_id="c"), None, TRANSACTIONS_TOPIC, 3),
    (adding_request(), None, TRANSACTIONS_TOPIC, 3),
]
WITH_ONE_COORDINATOR = [
    *WITH_ONE_CODE,
    (new("OffsetCommit", group_id="a"), None, OFFSETS_TOPIC, 2),
    (new("TxnOffsetCommit", group_id="a", transactional_id="b"), None, OFFSETS_TOPIC, 2),
    (new("AddPartitionsToTxn", v3_and_below_transactional_id="a"), 3, TRANSACTIONS_TOPIC, 3),
]


def for_each(cases):
    ids = [type(case[0]).__name__ for case in cases]
    return pytest.mark.parametrize(("message", "version", "topic", "coordinator"), cases, ids=ids)


@for_each(WITH_ONE_COORDINATOR)
@with_scripted_nodes
async def test_a_request_follows_its_coordinator_through_a_crash(gateway, message, version, topic, coordinator):
    def die(_):
        """The link breaks a moment before the gateway's node notices the crash."""
        gateway.after(10, gateway.crash, coordinator)
        gateway.after(300, gateway.lead, topic, 1, 1)
        return HANG_UP

    gateway.delete(TRANSACTIONS_TOPIC if topic == OFFSETS_TOPIC else OFFSETS_TOPIC)
    gateway.script(coordinator, die)

    assert await gateway.ask(message, version) == response_to(message)
    assert gateway.asked_nodes == [coordinator, 1]
    assert gateway.asked[0].request == gateway.asked[1].request
    assert 300 <= now_ms() <= 400


@for_each(WITH_ONE_CODE)
@with_scripted_nodes
async def test_a_client_is_told_to_look_for_a_coordinator_that_is_down(gateway, message, version, topic, coordinator):
    gateway.refusing.add(coordinator)

    assert (await gateway.ask(message, version)).error_code == ErrorCode.NOT_COORDINATOR
    assert gateway.asked == []
    assert now_ms() < 100


@pytest.mark.parametrize(
    ("message", "topic", "coordinator"),
    [
        (new("Heartbeat", group_id="a"), OFFSETS_TOPIC, 2),
        (new("EndTxn", transactional_id="a"), TRANSACTIONS_TOPIC, 3),
        (offsets_of("c", "a"), OFFSETS_TOPIC, 2),
    ],
)
@with_scripted_nodes
async def test_a_coordinator_that_is_being_replaced_is_not_asked(gateway, message, topic, coordinator):
    gateway.node.disconnected.add(coordinator)
    gateway.after(300, gateway.lead, topic, 1, 1)

    await gateway.ask(message)
    assert gateway.asked_nodes == [1]


@with_scripted_nodes
async def test_a_request_is_repeated_only_once(gateway):
    def pass_on(asked):
        gateway.lead(OFFSETS_TOPIC, 1, asked.node_id % 3 + 1)
        return HANG_UP

    gateway.serve = pass_on

    assert (await gateway.ask(new("Heartbeat", group_id="a"))).error_code == ErrorCode.NOT_COORDINATOR
    assert gateway.asked_nodes == [2, 3]


@pytest.mark.parametrize(
    ("refusing", "error"),
    [({2}, "COORDINATOR_NOT_AVAILABLE"), ({3}, "COORDINATOR_NOT_AVAILABLE"), ({2, 3}, "NOT_COORDINATOR")],
)
@with_scripted_nodes
async def test_a_commit_is_known_not_to_be_stored_only_if_neither_try_was_sent(gateway, refusing, error):
    topic = offset_commit.OffsetCommitRequestTopic(partitions=[offset_commit.OffsetCommitRequestPartition()])
    gateway.serve = lambda _: HANG_UP
    gateway.refusing |= refusing
    gateway.after(10, gateway.lead, OFFSETS_TOPIC, 1, 3)

    (failed,) = (await gateway.ask(new("OffsetCommit", group_id="a", topics=[topic]))).topics
    assert failed.partitions[0].error_code == ErrorCode[error]


@pytest.mark.parametrize("message", [new("Heartbeat", group_id="a"), offsets_of("a")])
@with_scripted_nodes
async def test_the_gateways_node_answers_for_a_coordinator_that_does_not_exist_yet(gateway, message):
    gateway.delete(OFFSETS_TOPIC)
    gateway.node.disconnected.add(2)
    gateway.script(1, HANG_UP)

    response = await gateway.ask(message)

    assert getattr(response, "groups", [response])[0].error_code == ErrorCode.NOT_COORDINATOR
    assert gateway.asked_nodes == [1]


@with_scripted_nodes
async def test_a_coordinators_own_refusal_is_passed_on_at_once(gateway):
    request = new("Heartbeat", group_id="a")
    gateway.script(2, response_to(request, error_code=ErrorCode.REBALANCE_IN_PROGRESS))

    assert (await gateway.ask(request)).error_code == ErrorCode.REBALANCE_IN_PROGRESS
    assert now_ms() == 0


@with_scripted_nodes
async def test_nobody_waits_for_the_successor_of_a_coordinator_without_replicas(gateway):
    gateway.lead(OFFSETS_TOPIC, 1, 2, is_replicated=False)
    gateway.crash(2)

    assert (await gateway.ask(new("Heartbeat", group_id="a"))).error_code == ErrorCode.NOT_COORDINATOR
    assert now_ms() == 0


@pytest.mark.parametrize("api", OF_GROUPS)
@with_scripted_nodes
async def test_only_a_members_requests_show_its_connection_as_part_of_the_group(gateway, api):
    client = gateway.connect()
    await client.ask(new(api, group_id="a"))

    assert list(client.activity.groups) == (["a"] if api in OF_MEMBERS else [])


@pytest.mark.parametrize(("api", "messages"), [("OffsetCommit", offset_commit), ("TxnOffsetCommit", txn_offset_commit)])
@pytest.mark.parametrize("has_ids", [False, True])
@pytest.mark.parametrize("was_sent", [False, True])
@with_scripted_nodes
async def test_a_failed_commit_says_for_each_partition_whether_it_may_be_stored(
    gateway, api, messages, has_ids, was_sent
):
    partitions = [getattr(messages, f"{api}RequestPartition")(partition_index=index) for index in (4, 2)]
    name = {"topic_id": TOPIC_ID} if has_ids else {"name": "t"}
    topic = getattr(messages, f"{api}RequestTopic")(**name, partitions=partitions)
    gateway.script(2, HANG_UP) if was_sent else gateway.refusing.add(2)

    (failed,) = (await gateway.ask(new(api, group_id="a", topics=[topic]), None if has_ids else 4)).topics

    code = ErrorCode.COORDINATOR_NOT_AVAILABLE if was_sent else ErrorCode.NOT_COORDINATOR
    assert (failed.name, failed.topic_id) == (topic.name, topic.topic_id)
    assert [(each.partition_index, each.error_code) for each in failed.partitions] == [(4, code), (2, code)]


@with_scripted_nodes
async def test_each_partition_that_could_not_be_added_to_a_transaction_has_an_error(gateway):
    topics = [adding.AddPartitionsToTxnTopic(name="t", partitions=[4, 2])]
    request = new("AddPartitionsToTxn", v3_and_below_transactional_id="a", v3_and_below_topics=topics)
    gateway.refusing.add(3)

    (failed,) = (await gateway.ask(request, 3)).results_by_topic_v3_and_below

    codes = {each.partition_index: each.partition_error_code for each in failed.results_by_partition}
    assert (failed.name, codes) == ("t", dict.fromkeys([4, 2], ErrorCode.NOT_COORDINATOR))


@with_scripted_nodes
async def test_a_producer_without_transactions_gets_its_id_from_the_gateways_node(gateway):
    request = new("InitProducerId", transactional_id=None)
    gateway.script(1, response_to(request, producer_id=7), HANG_UP)

    assert (await gateway.ask(request)).producer_id == 7
    failed = await gateway.ask(request)
    assert (failed.error_code, failed.producer_id, failed.producer_epoch) == (ErrorCode.NOT_COORDINATOR, -1, -1)


@pytest.mark.parametrize("version", [7, 8])
@with_scripted_nodes
async def test_a_librdkafka_member_whose_coordinator_is_down_is_disconnected(gateway, version):
    client = gateway.connect()
    client.is_librdkafka = True
    await client.ask(new("Heartbeat", group_id="a"))
    gateway.script(2, HANG_UP)

    request = new("OffsetFetch", group_id="a") if version == 7 else offsets_of("a")
    assert await client.ask(request, version) is CLOSE_CONNECTION


@with_scripted_nodes
async def test_an_old_offset_fetch_gets_the_offsets_or_an_error_for_each_partition(gateway):
    request = new(
        "OffsetFetch", group_id="a", topics=[offset_fetch.OffsetFetchRequestTopic(name="t", partition_indexes=[0])]
    )
    stored = [offset_fetch.OffsetFetchResponsePartition(committed_offset=5)]
    gateway.script(2, response_to(request, topics=[offset_fetch.OffsetFetchResponseTopic(partitions=stored)]), HANG_UP)

    assert (await gateway.ask(request, 1)).topics[0].partitions[0].committed_offset == 5
    assert (await gateway.ask(request, 1)).topics[0].partitions[0].error_code == ErrorCode.NOT_COORDINATOR


def result_class(api, results):
    return next(field.type.element for field in schema_of(APIS[api].response).fields if field.name == results)


@pytest.mark.parametrize(
    ("api", "items", "item_class", "results", "key"),
    [
        ("DescribeGroups", "groups", None, "groups", "group_id"),
        ("ConsumerGroupDescribe", "group_ids", None, "groups", "group_id"),
        ("ShareGroupDescribe", "group_ids", None, "groups", "group_id"),
        ("DeleteGroups", "groups_names", None, "results", "group_id"),
        ("OffsetFetch", "groups", offset_fetch.OffsetFetchRequestGroup, "groups", "group_id"),
        ("DescribeShareGroupOffsets", "groups", DescribeShareGroupOffsetsRequestGroup, "groups", "group_id"),
        ("DescribeTransactions", "transactional_ids", None, "transaction_states", "transactional_id"),
    ],
)
@with_scripted_nodes
async def test_a_coordinator_that_is_down_fails_only_its_own_items(gateway, api, items, item_class, results, key):
    def names_in(request):
        return [getattr(item, key, item) for item in getattr(request, items)]

    def describe(asked):
        found = [result_class(api, results)(**{key: name}) for name in names_in(asked.request)]
        return response_to(asked.request, **{results: found})

    gateway.serve = describe
    is_of_groups = key == "group_id"
    gateway.refusing.add(2 if is_of_groups else 3)
    request = new(api, **{items: [item_class(group_id=name) if item_class else name for name in "bacde"]})

    answered = getattr(await gateway.ask(request), results)

    down = ErrorCode.NOT_COORDINATOR
    codes = [(getattr(each, key), each.error_code) for each in answered]
    assert codes == [("b", 0), ("a", down), ("c", 0), ("d", down), ("e", 0)]
    portions = {asked.node_id: names_in(asked.request) for asked in gateway.asked}
    assert portions == ({3: ["b", "e"], 1: ["c"]} if is_of_groups else {1: ["b", "e"], 2: ["c"]})


@pytest.mark.parametrize(
    ("api", "results"),
    [("DescribeConfigs", "results"), ("AlterConfigs", "responses"), ("IncrementalAlterConfigs", "responses")],
)
@with_scripted_nodes
async def test_only_the_configs_of_a_known_node_are_asked_of_that_node(gateway, api, results):
    def names_in(resources):
        return [(each.resource_type, each.resource_name) for each in resources]

    def describe(asked):
        new_result = result_class(api, results)
        found = [new_result(resource_type=kind, resource_name=name) for kind, name in names_in(asked.request.resources)]
        return response_to(asked.request, **{results: found})

    gateway.serve = describe
    gateway.refusing.add(3)
    broker, topic = ResourceType.BROKER, ResourceType.TOPIC
    names = [(broker, "3"), (broker, "2"), (topic, "2"), (topic, "3"), (broker, "9"), (broker, "")]
    new_resource = next(each.type.element for each in schema_of(APIS[api].request).fields if each.name == "resources")
    resources = [new_resource(resource_type=kind, resource_name=name) for kind, name in names]

    answered = getattr(await gateway.ask(new(api, resources=resources)), results)

    assert names_in(answered) == names
    assert [each.error_code for each in answered] == [ErrorCode.BROKER_NOT_AVAILABLE, 0, 0, 0, 0, 0]
    assert answered[0].error_message == "the gateway can't reach node 3: connection refused"
    assert {each.node_id: names_in(each.request.resources) for each in gateway.asked} == {2: names[1:2], 1: names[2:]}


@with_scripted_nodes
async def test_a_node_gets_the_clients_version_id_and_options(gateway):
    resource = DescribeConfigsResource(resource_type=ResourceType.BROKER, resource_name="2")
    request = new("DescribeConfigs", resources=[resource], include_synonyms=True)
    await gateway.ask(request, 2)

    (asked,) = gateway.asked
    assert (asked.request, asked.version, asked.client_id) == (request, 2, "test")


@with_scripted_nodes
async def test_a_group_that_is_named_twice_has_two_results(gateway):
    gateway.refusing.add(2)

    assert [each.group_id for each in (await gateway.ask(new("DescribeGroups", groups=["a", "a"]))).groups] == [
        "a",
        "a",
    ]


@pytest.mark.parametrize("groups", ["ab", "abc"])
@with_scripted_nodes
async def test_nodes_are_asked_at_the_same_time(gateway, groups):
    gateway.serve = lambda asked: asyncio.sleep(0.1, response_to(asked.request))

    await gateway.ask(new("DescribeGroups", groups=list(groups)))
    assert now_ms() == 100


def listing(*shards):
    """A node's list of groups, with one group for each of these shards."""
    groups = [ListedGroup(group_id=f"in {index}") for index in shards]
    return APIS["ListGroups"].response(groups=groups, shards=ListedShards(count=3, indexes=list(shards)))


def list_own_shard(asked):
    return listing(asked.node_id - 1)


def names_listed(response):
    return ErrorCode(response.error_code).name if response.error_code else sorted(g.group_id for g in response.groups)


@pytest.mark.parametrize(
    ("mishap", "error"),
    [
        (HANG_UP, "COORDINATOR_NOT_AVAILABLE"),
        (APIS["ListGroups"].response(error_code=ErrorCode.INVALID_REQUEST), "INVALID_REQUEST"),
    ],
)
@with_scripted_nodes
async def test_a_listing_fails_if_one_node_does(gateway, mishap, error):
    gateway.serve = list_own_shard
    gateway.script(2, mishap)

    assert names_listed(await gateway.ask(new("ListGroups"))) == error


@pytest.mark.parametrize("version", [0, 5])
@with_scripted_nodes
async def test_a_listing_is_repeated_for_a_moving_shard_once_the_nodes_know_of_the_move(gateway, version):
    gateway.node.others_have_applied = lambda: asyncio.sleep(0.2)
    gateway.serve = list_own_shard
    gateway.script(2, listing())
    gateway.script(3, None, listing())

    response = await gateway.ask(new("ListGroups"), version)

    assert (names_listed(response), response.shards) == (["in 0", "in 1", "in 2"], ListedShards())
    assert [asked.at_ms for asked in gateway.asked] == [0, 0, 0, 200, 200, 200]


@with_scripted_nodes
async def test_a_listing_that_stays_incomplete_is_refused(gateway):
    gateway.serve = lambda asked: listing(0, 2)

    assert names_listed(await gateway.ask(new("ListGroups"))) == "COORDINATOR_LOAD_IN_PROGRESS"
    assert len(gateway.asked) == 3 * MAX_LISTING_ROUNDS


@with_scripted_nodes
async def test_a_listing_leaves_out_a_dead_node_and_says_so(gateway):
    gateway.serve = list_own_shard
    gateway.declare_dead(2)

    response = await gateway.ask(new("ListGroups", include_shards=True))

    assert (names_listed(response), response.shards) == (["in 0", "in 2"], ListedShards(count=3, indexes=[0, 2]))
    assert gateway.asked_nodes == [1, 3]


@with_scripted_nodes
async def test_a_listing_is_not_repeated_if_a_node_does_not_name_its_shards(gateway):
    gateway.serve = list_own_shard
    gateway.script(2, APIS["ListGroups"].response())

    assert names_listed(await gateway.ask(new("ListGroups"))) == ["in 0", "in 2"]
    assert len(gateway.asked) == 3


@with_scripted_nodes
async def test_a_gateway_that_does_not_know_the_topic_yet_lists_what_it_gets(gateway):
    gateway.serve = lambda asked: listing(0)
    gateway.delete(OFFSETS_TOPIC)

    assert names_listed(await gateway.ask(new("ListGroups"))) == ["in 0"]


@with_scripted_nodes
async def test_a_listing_of_transactions_waits_for_their_own_shards_and_keeps_the_unknown_filters(gateway):
    def list_transactions(asked):
        states = [TransactionState(transactional_id=f"of {asked.node_id}")]
        shards = ListedShards(count=3, indexes=[0, 2])
        unknown = asked.request.state_filters
        return response_to(asked.request, transaction_states=states, shards=shards, unknown_state_filters=unknown)

    gateway.serve = list_transactions
    gateway.declare_dead(3)

    response = await gateway.ask(new("ListTransactions", state_filters=["Odd"]))

    assert [each.transactional_id for each in response.transaction_states] == ["of 1", "of 2"]
    assert response.unknown_state_filters == ["Odd"]


@with_scripted_nodes
async def test_the_directory_of_an_unreachable_node_is_offline(gateway):
    gateway.serve = lambda asked: response_to(asked.request, results=[DescribeLogDirsResult(log_dir="/data")])
    gateway.refusing.add(2)

    folders = [(each.log_dir, each.error_code) for each in (await gateway.ask(new("DescribeLogDirs"))).results]
    assert folders == [("node-1:/data", 0), ("node-2:", ErrorCode.KAFKA_STORAGE_ERROR), ("node-3:/data", 0)]


@with_scripted_nodes
async def test_a_move_to_the_directory_of_an_unreachable_node_fails_alone(gateway):
    def move(asked):
        (folder,) = asked.request.dirs
        code = 0 if folder.path == "/data" else ErrorCode.LOG_DIR_NOT_FOUND
        part = moving.AlterReplicaLogDirPartitionResult(partition_index=folder.topics[0].partitions[0], error_code=code)
        results = [moving.AlterReplicaLogDirTopicResult(topic_name="t", partitions=[part])]
        return response_to(asked.request, results=results)

    gateway.serve = move
    gateway.refusing.add(2)
    folders = [
        moving.AlterReplicaLogDir(path=path, topics=[moving.AlterReplicaLogDirTopic(name="t", partitions=[index])])
        for index, path in enumerate(["node-2:/data", "node-3:/data", "node-9:/data"])
    ]

    (moved,) = (await gateway.ask(new("AlterReplicaLogDirs", dirs=folders))).results

    codes = {each.partition_index: each.error_code for each in moved.partitions}
    assert codes == {0: ErrorCode.KAFKA_STORAGE_ERROR, 1: 0, 2: ErrorCode.LOG_DIR_NOT_FOUND}
    assert gateway.asked_nodes == [3, 1]
