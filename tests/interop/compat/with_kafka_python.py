"""The scenarios with kafka-python."""

import queue
import threading
import uuid
from collections.abc import Callable, Collection, Sequence
from typing import Any

from kafka import (
    ConsumerRebalanceListener,
    KafkaAdminClient,
    KafkaConsumer,
    KafkaProducer,
    OffsetAndMetadata,
    TopicPartition,
)
from kafka.admin import (
    ACLFilter,
    ACLOperation,
    ACLPermissionType,
    ACLResourcePatternType,
    AlterConfigOp,
    ConfigResource,
    ConfigResourceType,
    NewTopic,
    OffsetSpec,
    ResourcePatternFilter,
    ResourceType,
)
from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor
from kafka.coordinator.assignors.range import RangePartitionAssignor
from kafka.errors import CommitFailedError, RebalanceInProgressError, SecurityDisabledError
from scenarios import HUGE, PATIENCE_S, Client, Member, Record, drained, new_name, require, run

#: Longer than a join usually takes: see `rejoin_if_dropped`.
POLL_MS = 500


def recorded(found: dict[TopicPartition, list[Any]]) -> list[Record]:
    return [Record(each.partition, each.offset, each.value) for records in found.values() for each in records]


def commit(consumer: KafkaConsumer) -> None:
    try:
        consumer.commit()
    except CommitFailedError, RebalanceInProgressError:
        return  # the commit ran into a rebalance, so uncommitted records will be redelivered


def rejoin_if_dropped(consumer: KafkaConsumer) -> None:
    """kafka-python 3.0 never applies the assignment of a join that has ended between two polls."""
    coordinator = consumer._coordinator
    join = getattr(coordinator, "_join_task", None)
    if join is not None and join.is_done and not coordinator.need_rejoin():
        coordinator.request_rejoin()


class Listener(ConsumerRebalanceListener):  # type: ignore[misc]
    def __init__(self, member: Member) -> None:
        self._member = member

    def on_partitions_revoked(self, revoked: Collection[TopicPartition]) -> None:
        self._member.loses(each.partition for each in revoked)

    def on_partitions_assigned(self, assigned: Collection[TopicPartition]) -> None:
        self._member.gains(each.partition for each in assigned)


class PythonMember(Member):
    """A consumer in a thread of its own: members that one thread polls in turn keep each other rebalancing."""

    def __init__(self, consumer: KafkaConsumer, topic: str) -> None:
        super().__init__()
        self._consumer = consumer
        self._records: queue.Queue[Record] = queue.Queue()
        self._is_closing = threading.Event()
        self._failure: Exception | None = None
        consumer.subscribe([topic], listener=Listener(self))
        self._thread = threading.Thread(target=self._live, daemon=True)
        self._thread.start()

    def _live(self) -> None:
        try:
            while not self._is_closing.is_set():
                rejoin_if_dropped(self._consumer)
                records = recorded(self._consumer.poll(timeout_ms=POLL_MS))
                if records:
                    commit(self._consumer)
                for record in records:
                    self._records.put(record)
            self._consumer.close()
        except Exception as error:
            self._failure = error

    def poll(self) -> list[Record]:
        if self._failure:
            raise self._failure
        return drained(self._records)

    def commit(self) -> None:
        """The thread commits what it has read."""

    def close(self) -> None:
        self._is_closing.set()
        self._thread.join(PATIENCE_S)
        require(not self._thread.is_alive(), f"the end of the consumer within {PATIENCE_S:.0f} s")


class PythonClient(Client):
    def __init__(self, bootstrap: str) -> None:
        super().__init__(bootstrap)
        self._admin = KafkaAdminClient(bootstrap_servers=bootstrap)

    def create_topic(self, topic: str, partitions: int) -> None:
        self._admin.create_topics([NewTopic(topic, partitions, 1)], wait_for_metadata=True)

    def produce(
        self, topic: str, partition: int, values: Sequence[bytes], codec: str = "none", first_timestamp_ms: int = 0
    ) -> None:
        compression = None if codec == "none" else codec
        producer = KafkaProducer(
            bootstrap_servers=self.bootstrap, acks="all", compression_type=compression, linger_ms=5
        )
        sent = [
            producer.send(
                topic,
                value,
                partition=partition,
                timestamp_ms=first_timestamp_ms + 1000 * number if first_timestamp_ms else None,
            )
            for number, value in enumerate(values)
        ]
        for each in sent:
            each.get(PATIENCE_S)
        producer.close()

    def _consumer(self, **settings: Any) -> KafkaConsumer:
        return KafkaConsumer(
            bootstrap_servers=self.bootstrap, enable_auto_commit=False, auto_offset_reset="earliest", **settings
        )

    def member(self, group: str, topic: str, instance: str | None = None, is_cooperative: bool = False) -> Member:
        consumer = self._consumer(
            group_id=group,
            session_timeout_ms=10_000,
            heartbeat_interval_ms=300,
            partition_assignment_strategy=[CooperativeStickyAssignor if is_cooperative else RangePartitionAssignor],
            **({"group_instance_id": instance} if instance else {}),
        )
        return PythonMember(consumer, topic)

    def read(self, topic: str, start: int, count: int) -> list[Record]:
        consumer = self._consumer()
        partition = TopicPartition(topic, 0)
        consumer.assign([partition])
        consumer.seek_to_beginning(partition)
        consumer.poll(timeout_ms=5000, max_records=5)
        consumer.seek(partition, start)
        records: list[Record] = []
        while len(records) < count and (found := recorded(consumer.poll(timeout_ms=10_000, max_records=count))):
            records += found
        consumer.close()
        return records[:count]

    def offset_for_time(self, topic: str, timestamp_ms: int) -> int | None:
        consumer = self._consumer()
        partition = TopicPartition(topic, 0)
        found = consumer.offsets_for_times({partition: timestamp_ms})[partition]
        consumer.close()
        return None if found is None else int(found.offset)

    def _offset(self, topic: str, spec: OffsetSpec) -> int:
        partition = TopicPartition(topic, 0)
        return int(self._admin.list_partition_offsets({partition: spec})[partition].offset)

    def _committed(self, group: str, topic: str) -> int:
        partition = TopicPartition(topic, 0)
        return int(self._admin.list_group_offsets({group: [partition]})[group][partition].offset)

    def lag(self, group: str, topic: str) -> int:
        return self._offset(topic, OffsetSpec.LATEST) - self._committed(group, topic)

    def admin_calls(self, topic: str, group: str) -> dict[str, Callable[[], object]]:
        admin = self._admin
        other, second = new_name("made"), new_name("made")
        partition = TopicPartition(topic, 0)

        def config(resource_type: ConfigResourceType, resource: str, name: str) -> str:
            found = admin.describe_configs([ConfigResource(resource_type, resource)], config_filter="all")
            return str(found[resource_type.name.lower()][resource][name]["value"])

        def alter_configs(value: str, is_incremental: bool) -> None:
            admin.alter_configs(
                [ConfigResource(ConfigResourceType.TOPIC, topic, {"retention.ms": value})], incremental=is_incremental
            )
            require(config(ConfigResourceType.TOPIC, topic, "retention.ms") == value, "the altered value")

        def create_partitions() -> None:
            admin.create_partitions({other: 3})
            (found,) = admin.describe_topics([other])
            require(len(found["partitions"]) == 3, "three partitions")

        def alter_configs_by_operation() -> None:
            for operation, after in ((AlterConfigOp.APPEND, "delete,compact"), (AlterConfigOp.SUBTRACT, "delete")):
                change = {"cleanup.policy": (operation, "compact")}
                admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, topic, change)], incremental=True)
                found = config(ConfigResourceType.TOPIC, topic, "cleanup.policy")
                require(found == after, f"{after} after {operation.name}, not {found}")

        def alter_configs_of_a_broker() -> None:
            resource, key = str(min(nodes)), "log.cleaner.max.compaction.lag.ms"
            before = config(ConfigResourceType.BROKER, resource, key)
            admin.alter_configs([ConfigResource(ConfigResourceType.BROKER, resource, {key: HUGE})], incremental=True)
            require(config(ConfigResourceType.BROKER, resource, key) == HUGE, "the altered value")
            admin.reset_configs([ConfigResource(ConfigResourceType.BROKER, resource, [key])], incremental=True)
            require(config(ConfigResourceType.BROKER, resource, key) == before, "the default again")

        def reset_configs() -> None:
            admin.reset_configs([ConfigResource(ConfigResourceType.TOPIC, topic, ["retention.ms"])])
            require(config(ConfigResourceType.TOPIC, topic, "retention.ms") != "8000000", "the default value")

        def describe_topic_partitions() -> None:
            (found,) = admin.describe_topic_partitions([topic])["topics"]
            require(len(found["partitions"]) == 1, "one partition")

        def describe_topics() -> None:
            (found,) = admin.describe_topics([topic])
            (part,) = found["partitions"]
            require(part["leader_id"] in nodes and part["replica_nodes"] == [part["leader_id"]], "leader and replica")

        def describe_log_dirs() -> None:
            found = admin.describe_log_dirs([topic])
            require(sorted(each["broker"] for each in found) == nodes, "an answer of each node")
            topics = [described for each in found for folder in each["log_dirs"] for described in folder["topics"]]
            (size,) = [part["partition_size"] for described in topics for part in described["partitions"]]
            require(size > 0, f"the size of the log, not {size}")

        def describe_features() -> None:
            low, high = admin.describe_features()["metadata.version"]["finalized"]
            require(0 < low == high, "a level of metadata.version")

        def describe_metadata_quorum() -> None:
            (log,) = admin.describe_metadata_quorum()["topics"][0]["partitions"]
            voters = {each["replica_id"] for each in log["current_voters"]}
            require(voters >= set(nodes), "all brokers among the voters")
            require(log["leader_id"] in voters and log["high_watermark"] > 0, "a leader and its high watermark")

        def list_config_resources() -> None:
            found = admin.list_config_resources()
            require(set(found["broker"]) >= {str(node) for node in nodes}, "the nodes among the resources")
            require(topic in found["topic"], "the topic among the resources")

        def describe_producers() -> None:
            (state, *_) = admin.describe_producers([partition])[partition].active_producers
            require(state.last_sequence >= 0, "the last sequence of a producer")

        def delete_group_offsets() -> None:
            admin.delete_group_offsets(group, [partition])
            require(self._committed(group, topic) == -1, "no committed offset")

        def delete_groups() -> None:
            admin.delete_groups([group])
            require(group not in [each["group_id"] for each in admin.list_groups()], "a deleted group")

        def delete_topics() -> None:
            admin.delete_topics([other, topic])
            require(topic not in admin.list_topics(), "a deleted topic")

        def describe_groups() -> None:
            state = str(admin.describe_groups([group])[group]["group_state"])
            require(state == "Empty", f"state Empty, not {state}")

        def alter_group_offsets() -> None:
            admin.alter_group_offsets(group, {partition: OffsetAndMetadata(7, "", None)})
            require(self._committed(group, topic) == 7, "the altered offset")

        def reset_group_offsets() -> None:
            admin.reset_group_offsets(group, {partition: OffsetSpec.LATEST})
            require(self._committed(group, topic) == self._offset(topic, OffsetSpec.LATEST), "the end as offset")

        def delete_records() -> None:
            admin.delete_records({partition: 5})
            require(self._offset(topic, OffsetSpec.EARLIEST) == 5, "5 as the first offset")

        def delete_topics_by_id() -> None:
            self.create_topic(second, 1)
            (found,) = admin.describe_topics([second])
            admin.delete_topics([uuid.UUID(str(found["topic_id"]))])
            require(second not in admin.list_topics(), "a deleted topic")

        def describe_acls() -> None:
            anything = ACLFilter(
                None,
                "*",
                ACLOperation.ANY,
                ACLPermissionType.ANY,
                ResourcePatternFilter(ResourceType.ANY, None, ACLResourcePatternType.ANY),
            )
            try:
                admin.describe_acls(anything)
            except SecurityDisabledError:
                return

        nodes = sorted(each["broker_id"] for each in admin.describe_cluster()["brokers"])
        return {
            "create_topics": lambda: self.create_topic(other, 1),
            "list_topics": lambda: require(other in admin.list_topics(), "the topic among those listed"),
            "create_partitions": create_partitions,
            "describe_topics": describe_topics,
            "describe_topic_partitions": describe_topic_partitions,
            "describe_configs": lambda: require(
                config(ConfigResourceType.TOPIC, topic, "cleanup.policy") == "delete", "the value delete"
            ),
            "describe_configs of a broker": lambda: config(
                ConfigResourceType.BROKER, str(nodes[0]), "log.retention.ms"
            ),
            "incremental alter_configs": lambda: alter_configs("7000000", True),
            "incremental alter_configs to append and subtract": alter_configs_by_operation,
            "incremental alter_configs of a broker": alter_configs_of_a_broker,
            "alter_configs": lambda: alter_configs("8000000", False),
            "reset_configs": reset_configs,
            "list_config_resources": list_config_resources,
            "list_groups": lambda: require(
                group in [each["group_id"] for each in admin.list_groups()], "the group among those listed"
            ),
            "describe_groups": describe_groups,
            "list_partition_offsets": lambda: require(self._offset(topic, OffsetSpec.LATEST) == 20, "20 as the end"),
            "list_group_offsets": lambda: require(self._committed(group, topic) == 20, "20 as the committed offset"),
            "alter_group_offsets": alter_group_offsets,
            "reset_group_offsets": reset_group_offsets,
            "delete_group_offsets": delete_group_offsets,
            "delete_groups": delete_groups,
            "delete_records": delete_records,
            "describe_log_dirs": describe_log_dirs,
            "describe_features": describe_features,
            "describe_metadata_quorum": describe_metadata_quorum,
            "describe_producers": describe_producers,
            "list_partition_reassignments": lambda: require(admin.list_partition_reassignments() == {}, "none"),
            "describe_acls": describe_acls,
            "describe_user_scram_credentials": admin.describe_user_scram_credentials,
            "delete_topics by id": delete_topics_by_id,
            "delete_topics": delete_topics,
        }


run(PythonClient)
