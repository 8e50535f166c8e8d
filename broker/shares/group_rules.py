"""Turns a share group's configs, such as its lock duration and delivery limit, into the rules for its partitions."""

from functools import partial

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.settings import Settings, group_configs
from walrusmq.broker.settings.group_configs import COPIES_DEAD_RECORDS, DEAD_LETTER_TOPIC, ISOLATION, RESET
from walrusmq.broker.shares.share_partition import MAX_WINDOW, Rules
from walrusmq.runtime.text.iso_durations import parse_iso_duration_ms
from walrusmq.runtime.timing.clocks import Clock
from walrusmq.segments.leader.partition import Partition
from walrusmq.segments.leader.partition_lookups import offset_for_timestamp


class GroupRules:
    """Reads share groups' configs as `Rules`. Every request needs them, so they are cached until metadata changes.

    Groups without configs share one entry, so ids that a client makes up take no memory.
    """

    def __init__(self, image: ClusterImage, settings: Settings, clock: Clock) -> None:
        self._image = image
        self._settings = settings
        self._clock = clock
        self._cached: dict[str, Rules] = {}
        self._cached_for = -1, False

    def of(self, group_id: str) -> Rules:
        """A group's present rules."""
        present = self._image.applied_index, self._settings.has_kafkas_share_defaults
        if self._cached_for != present:
            self._cached_for = present
            self._cached = {}
        if group_id not in self._image.group_configs:
            group_id = ""
        rules = self._cached.get(group_id)
        if rules is None:
            rules = self._cached[group_id] = self._read(group_id)
        return rules

    async def first_offset(self, group_id: str, partition: Partition, latest: int) -> int:
        """Where a group begins in a partition that it has never read. Raises KafkaStorageError."""
        configs = self._image.group_configs.get(group_id, {})
        reset = group_configs.text(RESET, configs, self._settings)
        if reset == "earliest":
            return partition.log_start_offset
        if reset == "latest":
            return latest
        age_ms = parse_iso_duration_ms(reset.partition(":")[2])
        assert age_ms is not None, "the config was checked when it was set"
        since_ms = max(0, self._clock.now_ms() - age_ms)
        found = await offset_for_timestamp(partition, since_ms)
        return latest if found is None else found[1]

    def _read(self, group_id: str) -> Rules:
        configs = self._image.group_configs.get(group_id, {})
        settings = self._settings
        number = partial(group_configs.number, configs=configs, settings=settings)
        text = partial(group_configs.text, configs=configs, settings=settings)

        has_default_topic = DEAD_LETTER_TOPIC not in configs and not settings.has_kafkas_share_defaults
        copies = text(COPIES_DEAD_RECORDS) == "true"
        if has_default_topic and COPIES_DEAD_RECORDS not in configs:
            copies = settings.authorizer == "none"  # nobody has decided that the topic's readers may see these records

        return Rules(
            lock_ms=number("share.record.lock.duration.ms"),
            delivery_limit=number("share.delivery.count.limit"),
            window=min(number("share.partition.max.record.locks"), MAX_WINDOW),
            may_renew=text("share.renew.acknowledge.enable") == "true",
            is_committed_only=text(ISOLATION) == "read_committed",
            dead_letter_topic=text(DEAD_LETTER_TOPIC),
            copies_dead_records=copies,
            has_default_topic=has_default_topic,
        )
