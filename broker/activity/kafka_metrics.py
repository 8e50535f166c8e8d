"""Serves ``/metrics/kafka``: the metrics of the whole cluster, which Prometheus can scrape from any one node.

There may be tens of thousands of series. prometheus_client would block the event loop, so the text is written here, a
slice at a time.
"""

from walrusmq.broker.activity.cluster_activity import ClusterActivity
from walrusmq.broker.activity.lag import OffsetSample, partition_lag, readings
from walrusmq.broker.activity.mirror_states import find_mirrors
from walrusmq.broker.activity.waiting_letters import count_waiting_letters
from walrusmq.broker.cluster.registration import advertised_addresses
from walrusmq.broker.handlers.cluster_view.replica_counts import ConfigOf, Replicas
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.broker.security.authorizer import UNRESTRICTED, Access
from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.topic_configs import inherited_text, stored_type
from walrusmq.broker.settings.topic_defaults import TOPIC_CONFIGS
from walrusmq.findings.lags import Lag
from walrusmq.metrics import kafka_names
from walrusmq.metrics.catalogue import Metric
from walrusmq.protocol.lag import total_lag
from walrusmq.protocol.messages.internal.describe_activity import GroupActivity
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.timing.time_slicer import Steps, TimeSlicer

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
NUMERIC_CONFIGS = ("retention.ms", "retention.bytes", "segment.bytes")
POLICY = "cleanup.policy"


class KafkaMetrics:
    """Writes the text of one scrape, in slices, so that a large cluster doesn't hold the event loop."""

    def __init__(
        self,
        cluster_id: str,
        image: ClusterImage,
        activity: ClusterActivity,
        lags: list[Lag],
        settings: Settings,
        config_of: ConfigOf,
        access: Access = UNRESTRICTED,
    ) -> None:
        self._cluster_id = cluster_id
        self._access = access
        self._sees = access.sees
        self._image = image
        self._activity = activity
        self._lags = lags
        self._config_of = config_of
        self._replicas = Replicas(image)
        self._defaults = {name: inherited_text(name, settings) for name in (*NUMERIC_CONFIGS, POLICY)}
        self._samples: dict[Metric, list[str]] = {metric: [] for metric in kafka_names.KAFKA_CATALOGUE}
        self._room = dict.fromkeys(("partitions", "group_partitions"), settings.metrics_partitions)
        self._left_out = dict.fromkeys(self._room, 0)

    async def render(self, slicer: TimeSlicer, now_ms: int) -> bytes:
        """The page, in Prometheus' text format."""
        self._add(kafka_names.CLUSTER_INFO, f'cluster_id="{escape_label(self._cluster_id)}"', 1)

        nodes = self._image.live_nodes
        self._add(kafka_names.BROKERS, "", len(nodes))
        for node in nodes:
            for address in advertised_addresses(node):
                self._add(
                    kafka_names.BROKER_INFO, f'address="{escape_label(str(Address(*address)))}",id="{node.id}"', 1
                )

        await slicer.run(self._add_all())
        await slicer.run(self._add_mirrors(now_ms))

        self._left_out["groups"] = sum(reported.groups_left_out for reported in self._activity.nodes.values())
        self._left_out["running_groups"] = sum(
            report.running_groups_left_out for report in self._activity.nodes.values()
        )
        self._left_out["group_shards"] = len(self._activity.unreported.group_shards)
        self._left_out["transaction_shards"] = len(self._activity.unreported.transaction_shards)
        self._left_out["unreported_partitions"] = len(self._activity.unreported.partitions)
        for kind, count in self._left_out.items():
            self._add(kafka_names.LEFT_OUT, f'kind="{kind}"', count)

        return "".join(
            f"# HELP {metric.name} {metric.help}\n# TYPE {metric.name} {metric.kind.value}\n{''.join(samples)}"
            for metric, samples in self._samples.items()
            if samples
        ).encode()

    def _add_all(self) -> Steps[None]:
        for topic in list(self._image.topics.values()):
            if self._sees(topic.name):
                yield from self._add_topic(topic)
                yield from self._add_segments(topic)
            yield

        for group in self._activity.groups():
            if self._sees(group=group.group_id):
                yield from self._add_group(group)
            yield

        for transaction in self._activity.transactions(self._access):
            labels = f'transactional_id="{escape_label(transaction.transactional_id)}"'
            self._add(kafka_names.TRANSACTION_OPEN_SECONDS, labels, transaction.open_ms / 1000)

        for lag in self._lags:
            if self._sees(lag.topic, lag.group) and not (lag.is_abandoned or lag.is_changelog):
                labels = f'consumergroup="{escape_label(lag.group)}",topic="{lag.topic}"'
                self._add(kafka_names.GROUP_LAG_UNKNOWN, labels, lag.unknown_partitions)
                if lag.seconds is not None:
                    self._add(kafka_names.GROUP_LAG_SECONDS, labels, lag.seconds)
                if lag.work is not None:
                    self._add(kafka_names.QUEUE_FAILURES, labels, lag.work.failures if lag.work.is_fruitless else 0)
            yield

        for name, count in (yield from count_waiting_letters(self._image, self._activity)).items():
            if self._sees(name):
                self._add(kafka_names.DEAD_LETTERS_WAITING, f'topic="{name}"', count)
            yield

    def _add_mirrors(self, now_ms: int) -> Steps[None]:
        for name, state in (yield from find_mirrors(self._image, self._access, now_ms)).items():
            self._add(kafka_names.MIRROR_UNFED, f'topic="{name}"', int(not state.is_fed))
            self._add(kafka_names.MIRROR_FED_AGE, f'topic="{name}"', state.age_ms / 1000)
            yield

    def _add(self, metric: Metric, labels: str, value: object) -> None:
        self._samples[metric].append(f"{metric.name}{{{labels}}} {value}\n" if labels else f"{metric.name} {value}\n")

    def _reserve_series(self, kind: str, requested: int) -> int:
        """Reserve series for these partitions, and return how many fit."""
        given = min(requested, self._room[kind])
        self._room[kind] -= given
        self._left_out[kind] += requested - given
        return given

    def _add_topic(self, topic: TopicImage) -> Steps[None]:
        name = escape_label(topic.name)
        log_config = self._config_of(topic)
        self._add(kafka_names.TOPIC_PARTITIONS, f'topic="{name}"', len(topic.partitions))

        if self._room["partitions"]:
            held_back = self._activity.held_back(topic, range(len(topic.partitions)))
            self._add(kafka_names.TOPIC_HELD_BACK, f'topic="{name}"', held_back)

            configs = {**self._defaults, **topic.configs}
            for config in NUMERIC_CONFIGS:
                self._add(
                    kafka_names.TOPIC_CONFIG,
                    f'config="{config}",topic="{name}"',
                    stored_type(TOPIC_CONFIGS[config]).parse(configs[config]),
                )
            self._add(
                kafka_names.TOPIC_CONFIG_INFO,
                f'config="{POLICY}",topic="{name}",value="{escape_label(configs[POLICY])}"',
                1,
            )

        for index in range(self._reserve_series("partitions", len(topic.partitions))):
            partition = topic.partitions[index]
            opened = partition.open
            labels = f'partition="{index}",topic="{name}"'
            health = self._replicas.of_open(partition, log_config)

            # rate() would mistake a low estimate for a reset.
            if self._activity.knows_end(topic, index):
                self._add(kafka_names.CURRENT_OFFSET, labels, self._activity.high_watermark(topic, index))
            self._add(kafka_names.OLDEST_OFFSET, labels, partition.log_start_offset)

            if health.has_leader:  # as in kafka_exporter: alerts look for the missing series
                self._add(kafka_names.LEADER, labels, opened.leader)
            self._add(kafka_names.LEADER_IS_PREFERRED, labels, 1)
            self._add(kafka_names.REPLICAS, labels, health.replicas)
            self._add(kafka_names.IN_SYNC_REPLICAS, labels, health.isr_size)
            self._add(kafka_names.UNDER_REPLICATED, labels, int(health.isr_size < health.replicas))
            yield

    def _add_segments(self, topic: TopicImage) -> Steps[None]:
        """Add a topic's totals for open, sealed and unavailable segments."""
        held = {state: [0, 0, 0] for state in ("open", "sealed", "unavailable")}
        live = {node.id for node in self._image.live_nodes}
        config = self._config_of(topic)
        at_min = 0
        under_min = 0

        def add(state: str, segments: int, entries: int, size_bytes: int) -> None:
            sums = held[state]
            sums[0] += segments
            sums[1] += entries
            sums[2] += size_bytes

        for index, partition in enumerate(topic.partitions):
            for tally in partition.summary.tallies:
                is_readable = not tally.size_bytes or tally.is_stored or not live.isdisjoint(tally.holders)
                add("sealed" if is_readable else "unavailable", tally.segments, tally.entries, tally.size_bytes)
            end = self._activity.end_of(topic, index)
            health = self._replicas.of_open(partition, config)
            state = "open" if health.has_leader else "unavailable"
            add(state, 1, end.high_watermark - partition.open.first_offset, end.size_bytes)
            if len(health.in_sync) == health.min_insync:
                at_min += 1
            if health.is_under_min_insync:
                under_min += 1
            yield

        self._add(kafka_names.AT_MIN_ISR, f'topic="{topic.name}"', at_min)
        self._add(kafka_names.UNDER_MIN_ISR, f'topic="{topic.name}"', under_min)
        for state, sums in held.items():
            for metric, value in zip(
                (kafka_names.TOPIC_SEGMENTS, kafka_names.TOPIC_ENTRIES, kafka_names.TOPIC_BYTES), sums, strict=True
            ):
                self._add(metric, f'state="{state}",topic="{escape_label(topic.name)}"', value)

    def _add_group(self, group: GroupActivity) -> Steps[None]:
        group_id = escape_label(group.group_id)
        self._add(kafka_names.GROUP_MEMBERS, f'consumergroup="{group_id}"', len(group.members))
        self._add(kafka_names.GROUP_GENERATION, f'consumergroup="{group_id}"', group.generation)
        self._add(
            kafka_names.GROUP_PROTOCOL, f'consumergroup="{group_id}",protocol="{escape_label(group.group_type)}"', 1
        )

        for reading in readings(group, self._image):
            if self._sees(reading.topic.name):
                yield from self._add_reading(group_id, reading)

    def _add_reading(self, group_id: str, reading: OffsetSample) -> Steps[None]:
        """Add a group's offsets and lag in one topic. What is unknown has no series."""
        name = escape_label(reading.topic.name)

        lags = []
        for index, offset in reading.offsets.items():
            lag = partition_lag(offset, reading.topic, index, self._activity)
            lags.append(lag)

            if offset is not None and lag is not None and self._reserve_series("group_partitions", 1):
                labels = f'consumergroup="{group_id}",partition="{index}",topic="{name}"'
                self._add(kafka_names.GROUP_OFFSET, labels, offset)
                self._add(kafka_names.GROUP_LAG, labels, lag)
            yield

        labels = f'consumergroup="{group_id}",topic="{name}"'
        if committed := [offset for offset in reading.offsets.values() if offset is not None]:
            self._add(kafka_names.GROUP_OFFSET_SUM, labels, sum(committed))
        if (total := total_lag(lags)) is not None:
            self._add(kafka_names.GROUP_LAG_SUM, labels, total)


def escape_label(value: str) -> str:
    """Escape a label value for Prometheus' text format."""
    return value.replace("\\", "\\\\").replace("\n", "\\n").replace('"', '\\"')
