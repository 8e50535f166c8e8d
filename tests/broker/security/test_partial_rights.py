"""A client that has some of the rights for a request gets that much, and learns nothing of the rest."""

import pytest
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.logins import log_in, node_with_logins
from support.wire import rights
from support.wire.rights import CLUSTER, GROUP, GUEST, TOPIC, TRANSACTION, Cluster, errors, may, may_not, topics
from support.wire.transactional_producer import TransactionalProducer

from walrusmq import Acl
from walrusmq.broker.handlers.guards.needs import guard
from walrusmq.broker.security.acl_changes import add_acls, remove_acls
from walrusmq.broker.security.dead_letter_acls import TOPIC_CONFIG
from walrusmq.broker.security.gateway_tokens import Client
from walrusmq.broker.server.handling import SHORT_ELEMENTS
from walrusmq.broker.server.request_memory import LARGEST_POOLED_BYTES
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.records.batch import Producer
from walrusmq.protocol.records.header import TRANSACTIONAL
from walrusmq.runtime.timing.time_slicer import run_to_end

EVERYTHING = [{"topic": "*"}, {"group": "*"}, {"transactional_id": "*"}, {"cluster": True}]
RECORD = produce("t", batch_of(b"v"))


class World:
    """A node with the topics ``t`` and ``secret``, its administrator, and a guest without rights."""

    def __init__(self, node, admin, guest):
        self.node, self.admin, self.guest = node, admin, guest
        self.cluster = Cluster(None)
        self._granted = ()

    async def grant(self, *rules):
        """Replace the guest's rules."""
        await remove_acls(self.node.proposer, self._granted)
        await add_acls(self.node.proposer, rules)
        self._granted = rules

    async def ask(self, api, version=None, **fields):
        return await self.cluster.ask(self.guest, api, version, **fields)

    async def prepare(self, api, version=None, **fields):
        response = await self.cluster.ask(self.admin, api, version, **fields)
        assert errors(response) == []
        return response


@pytest.fixture
async def world(tmp_path):
    given = {"offsets_topic_num_partitions": 1, "transaction_state_log_num_partitions": 1, "fsync": "never"}
    async with (
        running_node(tmp_path, authorizer="standard", **given) as node,
        await Wire.to(node) as admin,
        await rights.guest(node.listen_address) as guest,
    ):
        await add_acls(node.proposer, [Acl.allow(GUEST, "all", host="127.0.0.1", **each) for each in EVERYTHING])
        world = World(node, admin, guest)
        for name in ("t", "secret"):
            world.cluster.topic_ids[name] = await create_topic(admin, name)
        yield world


def end_offset(world):
    return world.node.led.get("t", 0).log_end_offset


async def test_a_refused_write_opens_no_fast_path(world):
    assert errors(await world.admin.ask(RECORD, 9)) == []  # only an open partition gets a fast path
    await world.grant(may("describe", topic="t"))
    assert [errors(await world.guest.ask(RECORD, 9)) for _ in range(3)] == [[TOPIC]] * 3

    await world.grant(may("write", topic="t"))
    producer = await TransactionalProducer.started(world.admin, protocol=1)
    assert await producer.add("t", 0) == [0]
    batch = batch_of(b"v", producer=Producer(producer.producer_id, producer.epoch, 0), flags=TRANSACTIONAL)
    in_transaction = produce("t", batch)
    in_transaction.transactional_id = "x"

    assert [errors(await world.guest.ask(in_transaction, 9)) for _ in range(4)] == [[TRANSACTION]] * 4
    assert end_offset(world) == 1
    assert world.node.metrics.request_errors[RECORD.SCHEMA.api_key, TRANSACTION] == 4


async def test_a_right_that_a_snapshot_removes_ends_the_fast_path(world):
    image, rule = world.node.image, may("write", topic="t")
    await world.grant(rule)
    assert [errors(await world.guest.ask(RECORD, 9)) for _ in range(2)] == [[], []]

    image.acls.remove(rule)  # as if this node had missed the entry
    run_to_end(image.load_in_steps(run_to_end(image.snapshot_in_steps())))
    assert errors(await world.guest.ask(RECORD, 9)) == [TOPIC]


async def test_a_removed_right_ends_the_fast_path_of_a_user_who_has_logged_in(tmp_path):
    rules = [Acl.allow("ada", "all", topic="t")]
    async with node_with_logins(tmp_path, authorizer="standard") as node, await Wire.to(node) as wire:
        await add_acls(node.proposer, rules)
        await log_in(wire)
        await create_topic(wire, "t")
        assert [errors(await wire.ask(RECORD, 9)) for _ in range(3)] == [[]] * 3

        await remove_acls(node.proposer, rules)
        assert errors(await wire.ask(RECORD, 9)) == [TOPIC]


@pytest.mark.parametrize("version", [5, 9])
async def test_a_connection_that_becomes_another_client_keeps_no_right_of_the_first(world, version):
    token = world.node.services.gateway_tokens.issue(1, b"", Client("User:other", "10.0.0.1"))
    hello = {"client_software_name": "a", "client_software_version": "1"}
    assert [errors(await world.admin.ask(RECORD, version)) for _ in range(2)] == [[], []]

    await world.prepare("ApiVersions", 5, gateway_id=1, gateway_token=token, **hello)
    assert errors(await world.admin.ask(RECORD, version)) == [TOPIC]


@pytest.mark.parametrize(("transactional_id", "written"), [(None, 1), ("x", 0)])
async def test_refused_records_without_acks_are_counted_and_close_the_connection(world, transactional_id, written):
    await world.grant(may("write", topic="t"))
    request = produce("t", batch_of(b"v"), acks=0)
    request.topic_data += produce("secret", batch_of(b"a", b"b")).topic_data
    request.transactional_id = transactional_id

    world.guest.send(request, 9)
    assert await world.guest.is_closed_by_peer()
    assert (end_offset(world), world.node.metrics.dropped_records) == (written, 3 - written)


async def test_a_write_without_acks_of_which_one_part_is_refused_and_the_other_fails_closes_the_connection(world):
    await world.grant(may("write", topic="missing"))
    request = produce("missing", batch_of(b"v"), acks=0)
    request.topic_data += RECORD.topic_data

    world.guest.send(request, 9)
    assert await world.guest.is_closed_by_peer()


async def test_each_refusal_is_counted_once_as_an_error_and_drops_no_records(world):
    metrics = world.node.metrics
    await world.guest.ask(RECORD, 9)
    await world.ask("DescribeGroups", groups=["g"])
    await world.ask("Heartbeat", group_id="g")

    assert sorted(count for count in metrics.request_errors.values() if count) == [1, 1, 1]
    assert metrics.dropped_records == 0


async def test_a_long_request_needs_the_same_rights(world):
    await world.node.coordinator.leader_for("g")
    await world.grant(may("describe", group="g"))
    response = await world.ask("DescribeGroups", 5, groups=["g", *map(str, range(SHORT_ELEMENTS))])
    assert errors(response) == [GROUP] * SHORT_ELEMENTS
    assert len(response.groups) == SHORT_ELEMENTS + 1

    response = await world.ask("OffsetCommit", 9, group_id="g", topics=topics(partitions=rights.FIRST * SHORT_ELEMENTS))
    assert errors(response) == [GROUP] * SHORT_ELEMENTS


async def test_a_large_or_long_write_needs_the_same_rights(world):
    large = produce("t", batch_of(bytes(LARGEST_POOLED_BYTES)))
    assert errors(await world.guest.ask(large, 9)) == [TOPIC]

    await world.grant(may("write", topic="t"))
    long = produce("secret", None)
    long.topic_data = long.topic_data * SHORT_ELEMENTS + RECORD.topic_data
    assert errors(await world.guest.ask(long, 9)) == [TOPIC] * SHORT_ELEMENTS
    assert end_offset(world) == 1


async def test_a_refusal_has_the_fields_that_clients_expect(world):
    for version, protocol in ((6, ""), (7, None)):
        response = await world.ask("JoinGroup", version, group_id="g", member_id="m")
        assert (response.error_code, response.protocol_name) == (GROUP, protocol)

    response = await world.ask("InitProducerId", transactional_id="x", producer_id=7, producer_epoch=1)
    assert (response.error_code, response.producer_id, response.producer_epoch) == (TRANSACTION, -1, -1)
    assert (await world.ask("DescribeClientQuotas")).entries is None

    response = await world.guest.ask(RECORD, 9)
    assert response.responses[0].partition_responses[0].error_message == f"{GUEST} lacks the right WRITE on this topic"


async def test_an_unknown_topic_id_is_refused_before_the_topic_can_come(world):
    await world.grant(may("write", topic="*"))
    data = [{"topic_id": bytes(range(16)), "partition_data": [{"records": batch_of(b"v")}]}]
    assert errors(await world.ask("Produce", 13, acks=1, topic_data=data)) == [ErrorCode.UNKNOWN_TOPIC_ID]


async def test_a_request_that_fails_as_a_whole_lists_no_refused_topic(world):
    await world.node.coordinator.leader_for("none")
    await world.grant(may("delete", group="none"))
    response = await world.ask("OffsetDelete", group_id="none", topics=topics(partitions=rights.FIRST))
    assert (response.error_code, response.topics) == (ErrorCode.GROUP_ID_NOT_FOUND, [])


async def test_a_handler_that_declares_no_rights_serves_no_restricted_client(world, monkeypatch):
    def forgetful(route):
        route.needs = None
        guard(route)

    monkeypatch.setattr("walrusmq.broker.handlers.guards.routes.guard", forgetful)
    await world.grant(may("all"))
    assert errors(await world.ask("ListGroups")) == [ErrorCode.UNKNOWN_SERVER_ERROR]


async def test_a_fetch_that_claims_to_be_a_replicas_needs_a_right_on_the_cluster(world):
    await world.grant(may("read", topic="t"))
    assert errors(await world.guest.ask(fetch("t", 0, replica_id=2), 12)) == [TOPIC]

    await world.grant(may("cluster_action"))
    assert errors(await world.guest.ask(fetch("t", 0), 12)) == [TOPIC]


async def test_a_transaction_shows_only_to_who_may_describe_it_and_only_with_their_topics(world):
    producer = await TransactionalProducer.started(world.admin, protocol=1)
    assert await producer.add("t", 0) + await producer.add("secret", 0) == [0, 0]
    assert (await world.ask("ListTransactions")).transaction_states == []

    await world.grant(may("describe", transactional_id="x"), may("describe", topic="t"))
    assert len((await world.ask("ListTransactions")).transaction_states) == 1
    (described,) = (await world.ask("DescribeTransactions", transactional_ids=["x"])).transaction_states
    assert [topic.topic for topic in described.topics] == ["t"]


@pytest.mark.parametrize("kind", ["Consumer", "Share"])
async def test_a_group_with_a_hidden_topic_is_neither_joined_nor_described(world, kind):
    joining = {"group_id": "g", "rebalance_timeout_ms": 60_000, "topic_partitions": []}
    joining["subscribed_topic_names"] = ["t", "secret"]
    await world.node.coordinator.leader_for("g")
    await world.prepare(f"{kind}GroupHeartbeat", member_id="m", **joining)

    await world.grant(may("read", group="g"), may("read", topic="t"))
    assert errors(await world.ask(f"{kind}GroupHeartbeat", member_id="n", **joining)) == [TOPIC]
    response = await world.ask(f"{kind}GroupDescribe", group_ids=["g"])
    assert (errors(response), "secret" in repr(response)) == ([TOPIC], False)

    await world.grant(may("describe", group="g"), may("describe", topic="*"))
    (group,) = (await world.ask(f"{kind}GroupDescribe", group_ids=["g"], include_authorized_operations=True)).groups
    assert (len(group.members), group.authorized_operations) == (1, 1 << 8)

    await world.grant(may("describe"))
    assert [group.group_id for group in (await world.ask("ListGroups")).groups] == ["g"]


async def test_a_hidden_topic_that_a_member_has_yet_to_get_hides_its_group_too(world):
    await world.node.coordinator.leader_for("g")
    member = {"group_id": "g", "member_id": "m", "rebalance_timeout_ms": 60_000}
    joined = await world.prepare("ConsumerGroupHeartbeat", subscribed_topic_names=["t"], topic_partitions=[], **member)
    await world.grant(may("describe", group="g"), may("describe", topic="t"))
    assert errors(await world.ask("ConsumerGroupDescribe", group_ids=["g"])) == []

    member["member_epoch"] = joined.member_epoch
    await world.prepare("ConsumerGroupHeartbeat", subscribed_topic_names=["secret"], **member)
    assert errors(await world.ask("ConsumerGroupDescribe", group_ids=["g"])) == [TOPIC]


async def test_the_offsets_of_a_hidden_topic_stay_hidden(world):
    await world.node.coordinator.leader_for("g")
    at_0 = [{"partition_index": 0}]
    await world.prepare("OffsetCommit", 9, group_id="g", topics=[{"name": "secret", "partitions": at_0}])
    queued = [{"topic_name": name, "partitions": at_0} for name in ("t", "secret")]
    await world.prepare("AlterShareGroupOffsets", group_id="q", topics=queued)
    await world.grant(may("describe", group="*"), may("describe", topic="t"))

    wanted = [{"name": "secret", "partition_indexes": [0]}]
    (group,) = (await world.ask("OffsetFetch", 9, groups=[{"group_id": "g", "topics": wanted}])).groups
    assert [(each.error_code, each.committed_offset) for each in group.topics[0].partitions] == [(TOPIC, -1)]

    (group,) = (await world.ask("DescribeShareGroupOffsets", groups=[{"group_id": "q", "topics": None}])).groups
    assert [topic.topic_name for topic in group.topics] == ["t"]

    wanted = [{"topic_name": "secret", "partitions": [0]}]
    (group,) = (await world.ask("DescribeShareGroupOffsets", groups=[{"group_id": "q", "topics": wanted}])).groups
    (topic,) = group.topics
    assert (topic.topic_id, topic.partitions[0].start_offset, errors(topic)) == (bytes(16), -1, [TOPIC])


async def test_a_new_topics_configs_show_only_to_who_may_describe_them(world):
    for name, rules, code in (("a", [], TOPIC), ("b", [may("describe_configs", topic="b")], 0)):
        await world.grant(may("create"), *rules)
        (topic,) = (await world.ask("CreateTopics", topics=[rights.NEW_TOPIC | {"name": name}], timeout_ms=5000)).topics
        assert (topic.error_code, topic.topic_config_error_code, bool(topic.configs)) == (0, code, not code)


async def test_a_topic_is_created_by_use_with_a_right_on_the_cluster_and_described_without_one(world):
    await world.grant(may("describe", topic="*"))
    missing = await world.ask("Metadata", topics=[{"name": "new"}], allow_auto_topic_creation=False)
    assert errors(missing) == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]

    await world.grant(may("describe", topic="*"), may("create"))
    response = await world.ask("Metadata", 10, topics=[{"name": "new"}], include_cluster_authorized_operations=True)
    assert "new" in world.node.image.topics_by_name
    assert response.cluster_authorized_operations == 0


async def test_a_refused_deletion_tells_only_what_the_client_may_describe(world):
    async def outcome(**topic):
        (result,) = (await world.ask("DeleteTopics", topics=[topic], timeout_ms=5000)).responses
        return result.error_code, result.name, result.topic_id

    ids, no_id = world.cluster.topic_ids, bytes(16)
    assert await outcome(name=None, topic_id=b"?" * 16) == (ErrorCode.UNKNOWN_TOPIC_ID, None, b"?" * 16)
    assert await outcome(name="none") == (TOPIC, "none", no_id)

    await world.grant(may("describe", topic="*"), may("delete", topic="secret"), may_not("describe", topic="secret"))

    assert await outcome(name="none") == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "none", no_id)
    assert await outcome(name="t") == (TOPIC, "t", no_id)
    assert await outcome(name=None, topic_id=ids["t"]) == (TOPIC, "t", ids["t"])
    assert await outcome(name="secret") == (TOPIC, "secret", no_id)


async def test_each_of_our_own_questions_about_the_cluster_needs_its_right(world):
    for asked, code in [
        ({"include_details": True}, CLUSTER),
        ({"diagnoses": True}, CLUSTER),
        ({"explains_settings": True}, CLUSTER),
        ({"outlook_of": "g"}, GROUP),
    ]:
        assert (await world.ask("DescribeCluster", **asked)).error_code == code, asked


@pytest.mark.parametrize("api", ["AlterConfigs", "IncrementalAlterConfigs"])
async def test_a_groups_dead_letter_topic_may_be_kept_or_cleared_but_not_chosen_without_a_right(world, api):
    def naming(topic):
        configs = [{"name": TOPIC_CONFIG, "value": topic}]
        return {"resources": [{"resource_type": 32, "resource_name": "g", "configs": configs}]}

    await world.prepare(api, **naming("dlq.kept"))
    await world.grant(may("alter_configs", group="g"))

    assert [errors(await world.ask(api, **naming(each))) for each in ("dlq.other", "dlq.kept", "")] == [[TOPIC], [], []]
