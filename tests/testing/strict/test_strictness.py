"""A strict broker has Kafka's delays and limits, and any other one remarks on what Kafka wouldn't let pass."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from support.nodes.embedded import Wire
from support.waiting import PATIENCE_S, eventually
from support.wire.reading import only_partition

from walrusmq.blocking import Admin
from walrusmq.client import BrokerError
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreateTopicsRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from walrusmq.protocol.messages.share_group_describe import ShareGroupDescribeRequest
from walrusmq.protocol.messages.share_group_heartbeat import ShareGroupHeartbeatRequest
from walrusmq.testing import Broker
from walrusmq.testing.existing import ExistingBroker
from walrusmq.testing.nodes.local_broker import LocalBroker
from walrusmq.testing.nodes.local_cluster import LocalCluster
from walrusmq.testing.state import maintenance
from walrusmq.testing.strict import late_assignments, late_metadata, late_writes, strictness
from walrusmq.testing.strict.delays import Delay
from walrusmq.testing.strict.notes import NOTES

LONG_S = 10 * PATIENCE_S


@pytest.fixture(autouse=True)
def no_earlier_notes():
    NOTES.take()


@pytest.fixture
def strict():
    with LocalBroker(strict=True, offsets_topic_num_partitions=1, transaction_state_log_num_partitions=1) as broker:
        yield broker


def noted():
    return "\n".join(note.text for note in NOTES.take())


@asynccontextmanager
async def wire_to(broker):
    async with Wire(*await asyncio.open_connection("127.0.0.1", broker.port)) as wire:
        yield wire


async def shown(wire, name=None):
    """Each topic's number of partitions, or its error."""
    topics = None if name is None else [MetadataRequestTopic(name=name)]
    response = await wire.ask(MetadataRequest(topics=topics, allow_auto_topic_creation=True), 9)
    return {
        each.name: ErrorCode(each.error_code).name if each.error_code else len(each.partitions)
        for each in response.topics
    }


async def end_offset(wire, name, index=0, isolation_level=0):
    partition = ListOffsetsPartition(partition_index=index, timestamp=-1, current_leader_epoch=-1)
    topics = [ListOffsetsTopic(name=name, partitions=[partition])]
    answer = only_partition(
        await wire.ask(ListOffsetsRequest(replica_id=-1, isolation_level=isolation_level, topics=topics), 5)
    )
    return ErrorCode(answer.error_code).name if answer.error_code else answer.offset


def send_large_batch(admin, servers):
    admin.create_topic("t", configs={"segment.bytes": str(1 << 20), "max.message.bytes": str(5 << 20)})
    codes = []
    producer = Producer({"bootstrap.servers": servers, "message.max.bytes": 5 << 20})
    producer.produce("t", bytes(2 << 20), on_delivery=lambda error, _: codes.append(error.code() if error else 0))
    assert producer.flush(PATIENCE_S) == 0
    if codes != [0]:
        raise BrokerError(ErrorCode(codes[0]), "sending")


def shorten_segments(admin, _):
    admin.create_topic("t")
    admin.alter_configs("t", {"segment.bytes": "1000"})


MISTAKES = [
    (lambda admin, _: admin.create_topic("t", replication_factor=12), "INVALID_REPLICATION_FACTOR"),
    (lambda admin, _: admin.create_topic("t", configs={"segment.bytes": "100000"}), "INVALID_CONFIG"),
    (lambda admin, _: admin.create_topic("t", configs={"walrus.rotation": "off"}), "INVALID_CONFIG"),
    (shorten_segments, "INVALID_CONFIG"),
    (lambda admin, _: admin.alter_group_configs("g", {"share.record.lock.duration.ms": "5000"}), "INVALID_CONFIG"),
    (send_large_batch, "RECORD_LIST_TOO_LARGE"),
]


@pytest.mark.medium
@pytest.mark.parametrize(("mistake", "error"), MISTAKES)
def test_what_kafka_refuses_is_refused_or_else_remarked_on(strict, mistake, error):
    with Admin(strict.bootstrap_servers) as admin, pytest.raises(BrokerError) as refused:
        mistake(admin, strict.bootstrap_servers)
    assert refused.value.code == ErrorCode[error]
    assert error in noted()

    with LocalBroker() as kind, Admin(kind.bootstrap_servers) as admin:
        mistake(admin, kind.bootstrap_servers)
    (remark,) = NOTES.take()
    assert remark.is_remark
    assert error in remark.text


@pytest.mark.medium
@pytest.mark.parametrize("is_strict", [False, True])
def test_what_kafka_accepts_gets_no_remark(is_strict):
    with LocalBroker(strict=is_strict) as broker, Admin(broker.bootstrap_servers) as admin:
        admin.create_topic("t", replication_factor=3, configs={"min.insync.replicas": "2"})
        described = admin.describe_configs("t")
        admin.create_topic("copy", configs={name: each.value for name, each in described.items() if each.value})
        broker.create_topic("of-the-kit", replication_factor=12, segment_bytes=100)
    assert not [note for note in NOTES.take() if note.is_remark or "refused the" in note.text]


def test_explicit_settings_win():
    given = {"group_share_min_record_lock_duration_ms": 1000, "group_initial_rebalance_delay_ms": 0}
    with LocalBroker(strict=True, defaults={"allow.fewer.replicas": "true"}, **given) as broker:
        assert broker._host.node.settings.group_initial_rebalance_delay_ms == 0
        with Admin(broker.bootstrap_servers) as admin:
            admin.alter_group_configs("g", {"share.record.lock.duration.ms": "5000"})
            admin.create_topic("t", replication_factor=12)


def test_a_containers_variable_wins_over_the_switch_and_the_project():
    variables = {"WALRUS_GROUP_INITIAL_REBALANCE_DELAY_MS": "7", "WALRUS_NUM_PARTITIONS": "5"}
    defaults = {"num.partitions": "3", "log.retention.ms": "9000"}
    with LocalBroker(strict=True, defaults=defaults, environment=variables) as broker:
        settings = broker._host.node.settings
        assert (settings.group_initial_rebalance_delay_ms, settings.num_partitions) == (7, 5)
        assert (settings.log_retention_ms, settings.group_share_heartbeat_interval_ms) == (9000, 5000)


async def test_changes_of_topics_show_late_but_not_those_of_the_kit(strict, monkeypatch):
    monkeypatch.setattr(late_metadata, "LATE_S", LONG_S)
    for name in ("grows", "goes"):
        strict.create_topic(name)

    async with wire_to(strict) as wire:
        new = CreatableTopic(name="new", num_partitions=1, replication_factor=1)
        await wire.ask(CreateTopicsRequest(topics=[new], timeout_ms=10_000), 7)
        more = CreatePartitionsTopic(name="grows", count=3, assignments=None)
        await wire.ask(CreatePartitionsRequest(topics=[more], timeout_ms=10_000), 3)
        await wire.ask(DeleteTopicsRequest(topic_names=["goes"], timeout_ms=10_000), 5)

        assert await shown(wire, "on-demand") == {"on-demand": "UNKNOWN_TOPIC_OR_PARTITION"}
        assert await shown(wire) == {"grows": 1, "goes": 1}
        assert [await end_offset(wire, "grows", index) for index in (0, 2)] == [0, "NOT_LEADER_OR_FOLLOWER"]
        assert "didn't show the new topic 'new'" in noted()

        monkeypatch.setattr(late_metadata, "clocks", SimpleNamespace(steady_s=lambda: float("inf")))
        assert await shown(wire) == {"new": 1, "grows": 3, "on-demand": 1}
        assert await end_offset(wire, "grows", 2) == 0


@pytest.mark.medium
async def test_a_topic_of_an_existing_broker_is_usable_once_it_is_created(strict, monkeypatch):
    monkeypatch.setattr(late_metadata, "OWN_CLIENT_ID", "nobody")
    with ExistingBroker(strict.bootstrap_servers) as existing:
        async with wire_to(strict) as wire:
            existing.create_topic("t", partitions=2)
            assert await end_offset(wire, "t", 1) == 0


@pytest.mark.medium
async def test_a_transaction_shows_after_its_commit_but_at_once_to_the_kit_and_its_producer(strict, monkeypatch):
    monkeypatch.setattr(late_writes, "HOLD_S", LONG_S)
    strict.create_topic("t")
    producer = Producer({"bootstrap.servers": strict.bootstrap_servers, "transactional.id": "x"})
    producer.init_transactions(PATIENCE_S)

    async with wire_to(strict) as wire:
        for stable_offset in (0, 2):
            producer.begin_transaction()
            producer.produce("t", "a")
            producer.commit_transaction(PATIENCE_S)
            assert await end_offset(wire, "t", isolation_level=1) == stable_offset

    assert len(strict.records("t")) == 2
    assert "transaction of 'x'" in noted()


async def test_only_a_share_groups_first_worker_gets_its_partitions_with_its_second_heartbeat(strict, monkeypatch):
    strict.create_topic("t")
    async with wire_to(strict) as wire, asyncio.timeout(PATIENCE_S):
        await wire.ask(FindCoordinatorRequest(key="g"), 3)
        request = ShareGroupHeartbeatRequest(group_id="g", member_id="m", subscribed_topic_names=["t"])
        first = await wire.ask(request, 1)
        while first.error_code:  # the coordinator is loading
            first = await wire.ask(request, 1)
        assert (first.assignment, first.heartbeat_interval_ms) == (None, 5000)
        (group,) = (await wire.ask(ShareGroupDescribeRequest(group_ids=["g"]), 1)).groups
        assert group.members[0].assignment.topic_partitions == []

        second = await wire.ask(
            ShareGroupHeartbeatRequest(group_id="g", member_id="m", member_epoch=first.member_epoch), 1
        )
        assert [topic.partitions for topic in second.assignment.topic_partitions] == [[0]]

        monkeypatch.setattr(late_assignments, "STARTING_S", 0)
        later = await wire.ask(ShareGroupHeartbeatRequest(group_id="g", member_id="n", subscribed_topic_names=["t"]), 1)
        assert [topic.partitions for topic in later.assignment.topic_partitions] == [[0]]


@pytest.mark.medium
@pytest.mark.parametrize(("is_strict", "segments"), [(False, 1), (True, 0)])
def test_a_quiet_segment_is_sealed_by_age_only_without_the_switch(is_strict, segments):
    with LocalBroker(strict=is_strict, monitor_check_ms=3_600_000) as broker:
        broker.create_topic("t", segment_ms=60_000)
        broker.send("t", b"a")
        broker.clock.advance(minutes=1.5)

        def sealed_after_a_check():
            broker._ask(lambda node: node.partitions._monitor._check_rollovers())
            broker._ask(lambda node: node.rollovers.finish(PATIENCE_S))
            return len(broker._host.node.image.topics_by_name["t"].partitions[0].sealed)

        assert sealed_after_a_check() == segments


@pytest.mark.slow
@pytest.mark.parametrize(("is_strict", "acks", "kept"), [(True, "1", 0), (True, "all", 10), (False, "1", 10)])
def test_a_leader_dies_with_what_only_it_has_acknowledged(monkeypatch, is_strict, acks, kept):
    monkeypatch.setattr(late_writes, "HOLD_S", LONG_S)
    with LocalCluster(strict=is_strict, replica_lag_time_max_ms=60_000, lease_ms=20_000) as cluster:
        cluster.create_topic("t", replication_factor=3)
        offsets = []
        producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, "acks": acks})
        for number in range(10):
            producer.produce("t", str(number), on_delivery=lambda _, record: offsets.append(record.offset()))
            assert producer.flush(PATIENCE_S) == 0
        assert offsets == list(range(10))

        cluster.leader("t").kill()
        assert len(cluster.records("t")) == kept
    assert ("acks=1" in noted()) == (acks == "1")


@pytest.mark.slow
def test_the_kit_sees_the_records_that_a_strict_cluster_has_not_replicated_yet(monkeypatch):
    monkeypatch.setattr(late_writes, "HOLD_S", LONG_S)
    monkeypatch.setattr(late_writes, "SETTLE_S", PATIENCE_S)
    with LocalCluster(strict=True, replica_lag_time_max_ms=60_000) as cluster:
        cluster.create_topic("t", replication_factor=3)
        producer = Producer({"bootstrap.servers": cluster.bootstrap_servers, "acks": 1})
        producer.produce("t", "a")
        assert producer.flush(PATIENCE_S) == 0
        assert len(cluster.records("t")) == 1


@pytest.mark.slow
def test_only_records_with_acks_1_are_held_and_the_report_says_so(monkeypatch):
    monkeypatch.setattr(late_writes, "HOLD_S", LONG_S)
    single = {"offsets_topic_num_partitions": 1, "transaction_state_log_num_partitions": 1}
    with LocalCluster(strict=True, strict_except="transactions", replica_lag_time_max_ms=600_000, **single) as cluster:
        cluster.create_topic("t", partitions=6, replication_factor=3)
        config = {"bootstrap.servers": cluster.bootstrap_servers}
        hasty = Producer(config | {"acks": 1})
        consumer = Consumer(config | {"group.id": "g"})
        transactional = Producer(config | {"transactional.id": "x"})
        cluster.coordinator("g")

        for needs_followers in (
            lambda: consumer.commit(offsets=[TopicPartition("t", 0, 1)], asynchronous=False),
            lambda: transactional.init_transactions(PATIENCE_S),
            lambda: cluster._ask(lambda node: maintenance.roll_over(node.services, "t")),
        ):
            for index in range(6):
                hasty.produce("t", "a", partition=index)
            assert hasty.flush(PATIENCE_S) == 0
            needs_followers()
        consumer.close()

        hasty.produce("t", "last", partition=0)
        assert hasty.flush(PATIENCE_S) == 0
        with ExistingBroker(cluster.bootstrap_servers) as other_process:
            assert len(other_process.records("t")) == 19
    assert "kept records of 't' with acks=1 from followers and consumers" in noted()


@pytest.mark.slow
def test_requests_that_a_strict_cluster_lets_wait_pass_the_nodes_guards():
    with LocalCluster(strict=True) as cluster, Admin(cluster.bootstrap_servers) as admin:
        for name in ("stays", "goes"):
            cluster.send(name, b"a")
            admin.reset_group("g", "earliest", name)

        admin.delete_topic("goes")
        assert admin.group_offsets("g") == {("stays", 0): 0}
        with ExistingBroker(cluster.bootstrap_servers) as other_process:
            assert other_process.lag("g") == 1


def begin_transaction(broker):
    broker.create_topic("t")
    producer = Producer({"bootstrap.servers": broker.bootstrap_servers, "transactional.id": "x", "log_level": 0})
    producer.init_transactions(PATIENCE_S)
    producer.begin_transaction()
    producer.produce("t", "a")
    assert producer.flush(PATIENCE_S) == 0
    return producer


@pytest.mark.medium
def test_the_kit_sees_a_transaction_that_was_committed_just_before_a_kill(strict, monkeypatch):
    monkeypatch.setattr(late_writes, "HOLD_S", LONG_S)
    begin_transaction(strict).commit_transaction(PATIENCE_S)
    strict.kill()
    strict.restart()
    assert len(strict.records("t")) == 1


@pytest.mark.medium
def test_a_transaction_that_was_committed_before_the_clock_is_advanced_ages_with_it(strict, monkeypatch):
    monkeypatch.setattr(late_writes, "HOLD_S", LONG_S)
    begin_transaction(strict).commit_transaction(PATIENCE_S)
    strict.clock.advance(days=8)
    strict.apply_retention()
    assert not strict.records("t")


@pytest.mark.medium
@pytest.mark.parametrize("settings", [{}, {"group_initial_rebalance_delay_ms": 3000}])
def test_a_first_rebalance_is_noted_only_if_strict_mode_has_chosen_its_delay(settings):
    with LocalBroker(strict=True, offsets_topic_num_partitions=1, **settings) as broker:
        broker.create_topic("t")
        consumer = Consumer({"bootstrap.servers": broker.bootstrap_servers, "group.id": "g"})
        consumer.subscribe(["t"])
        eventually(lambda: consumer.poll(0.05) or consumer.assignment())
        consumer.close()

    assert ("delayed the first rebalance" in noted()) == (not settings)


@pytest.mark.medium
def test_the_kits_abort_is_not_held_after_a_failed_commit(strict, monkeypatch):
    monkeypatch.setattr(late_writes, "HOLD_S", LONG_S)
    producer = begin_transaction(strict)
    strict.fail("EndTxn", error="TRANSACTIONAL_ID_AUTHORIZATION_FAILED")
    with pytest.raises(KafkaException):
        producer.commit_transaction(PATIENCE_S)

    strict.time_out_transaction("x")
    assert "transaction of 'x'" not in noted()


@pytest.mark.medium
@pytest.mark.parametrize(("configs", "seconds"), [({"segment_ms": 60_000}, 90), ({"segment_bytes": 1500}, 0)])
def test_the_record_that_is_too_late_or_too_large_for_a_segment_begins_the_next(strict, configs, seconds):
    strict.create_topic("t", cleanup_policy="compact", **configs)
    strict.send("t", bytes(10), key="k")
    strict.send("t", bytes(1000), key="k")
    strict.clock.advance(seconds=seconds)
    strict.send("t", bytes(1000), key="k")

    (partition,) = strict._host.node.image.topics_by_name["t"].partitions
    assert ([segment.end_offset for segment in partition.sealed], partition.open.first_offset) == ([2], 2)


@pytest.mark.medium
def test_retention_deletes_the_newest_segment_only_once_all_of_it_has_expired(strict):
    def count_after(minutes):
        strict.clock.advance(minutes=minutes)
        for _ in range(2):  # the first check seals
            strict._ask(lambda node: node.partitions.retention.apply())
            strict._ask(lambda node: node.rollovers.finish(PATIENCE_S))
        return len(strict.records("t"))

    strict.create_topic("t", retention_ms=600_000)
    strict.send("t", b"old")
    strict.clock.advance(minutes=8)
    strict.send("t", b"new", timestamp_ms=strict.clock.now_ms())
    assert [count_after(4), count_after(8)] == [2, 0]
    assert "kept the newest segment of 't' open" in noted()


@pytest.mark.medium
def test_the_kit_applies_a_size_limit_to_the_newest_segment(strict):
    strict.create_topic("t", retention_bytes=2500)
    for _ in range(5):
        strict.send("t", bytes(1000))
    for _ in range(2):
        strict.apply_retention()
        assert [record.offset for record in strict.records("t")] == [2, 3, 4]


@pytest.mark.medium
@pytest.mark.parametrize("is_strict", [False, True])
def test_old_records_and_idle_groups_expire_only_with_the_switch(is_strict):
    with LocalBroker(strict=is_strict) as broker, Admin(broker.bootstrap_servers) as admin:
        broker.create_topic("t", retention_ms=20 * 86_400_000)
        broker.send("t", b"imported", timestamp_ms=1)
        admin.reset_group("paused", "earliest", "t")
        broker.clock.advance(days=8)
        broker.apply_retention()

        assert (len(broker.records("t")), len(admin.group_offsets("paused"))) == ((0, 0) if is_strict else (1, 1))
        notes = noted()
        assert ("removed the offsets of the idle group 'paused'" in notes) == is_strict
        assert ("counted new records of 't' as expired" in notes) == is_strict


def rules_of(broker):
    """What each delay changes in the node itself."""

    async def read(node):
        settings = node.settings
        return {
            Delay.FIRST_REBALANCE: node.services.groups()._limits.initial_delay_ms,
            Delay.HEARTBEATS: (settings.keeps_heartbeat_intervals, settings.group_share_heartbeat_interval_ms),
            Delay.EXPIRY: settings.has_kafkas_expiry,
            Delay.REPLICATION: settings.answers_acks_1_alone,
            Delay.SEGMENTS: (settings.seals_only_on_append, settings.monitor_check_ms),
        }

    return broker._ask(read)


def test_a_delay_that_is_turned_off_is_as_without_the_switch_also_in_a_running_broker(strict):
    with LocalBroker() as broker:
        kind, all_on = rules_of(broker), rules_of(strict)
        for delay, value in kind.items():
            assert value != all_on[delay]
            for running in (broker, strict):
                running.choose_delays([other for other in Delay if other is not delay])
                assert rules_of(running) == all_on | {delay: value}


@pytest.mark.parametrize(("wrong", "error"), [(["new-topic"], ValueError), ([1], TypeError), (True, TypeError)])
def test_a_wrong_name_of_a_delay_is_refused(wrong, error):
    with pytest.raises(error, match="new-topics"):
        Broker(strict_except=wrong)


@pytest.mark.medium
def test_only_a_member_of_an_empty_group_is_said_to_have_waited(monkeypatch):
    monkeypatch.setitem(strictness.TIMING, late_assignments.REBALANCE_DELAY, (Delay.FIRST_REBALANCE, 1))
    with LocalBroker(strict=True) as broker:
        broker.create_topic("t")
        config = {"bootstrap.servers": broker.bootstrap_servers, "group.id": "g", "heartbeat.interval.ms": 50}
        members = []
        for has_waited in (True, False):
            members.append(Consumer(config))
            members[-1].subscribe(["t"])
            eventually(lambda: "g" in broker.groups and len(broker.groups["g"].members) == len(members))
            assert ("first rebalance" in noted()) == has_waited

        for member in members:
            member.close()
