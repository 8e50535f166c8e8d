"""The topic that gets the records of ``produce``: whether it suits them, and which partition each goes to."""

import asyncio
from typing import TYPE_CHECKING

from walrusmq.cli.parsing.commands import Failed, tell
from walrusmq.cli.parsing.doubts import Doubts
from walrusmq.cli.produce.record_dumps import InputRecord
from walrusmq.cli.produce.record_steps import Step
from walrusmq.cli.produce.topic_fit import RetentionWatch, configs_of
from walrusmq.cli.records.key_places import KeyPlaces
from walrusmq.cli.topics.setting_effects import Configs, NewTopic, rehearse_creation
from walrusmq.client.metadata import CREATION_TIMEOUT_S
from walrusmq.findings import wording
from walrusmq.runtime.text.plurals import counted

if TYPE_CHECKING:
    from walrusmq.client import Admin

MAX_NEW_PARTITIONS = 1000
"""The most partitions that a new topic is given to match a dump. A higher partition number is probably a mistake."""
CREATION_CHECK_S = 0.1


def warn_of_overruled_options(step: Step, defaults: InputRecord, doubts: Doubts) -> None:
    """The keys and headers of a dump win over those of the options."""
    if defaults.key is not None and any(own is not None for own in step.keys):
        doubts.add("--key has no effect on the records that have a key of their own")
    if defaults.headers and any(step.headers):
        doubts.add("--header has no effect on the records that have headers of their own")


class Target:
    """Records pass `foresee`, `compare`, `prepare` and `placed`. Only `prepare` changes something.

    ``defaults`` has the key, headers and partition that the options gave.
    """

    def __init__(
        self, admin: Admin, topic: str, defaults: InputRecord, doubts: Doubts, *, keeps_partitions: bool
    ) -> None:
        self.topic = topic
        self.default_key = defaults.key
        self._admin = admin
        self._doubts = doubts
        self._defaults = defaults
        self._keeps_partitions = keeps_partitions and defaults.partition is None
        self._retention = RetentionWatch(admin, topic, doubts)
        self._kept_places = KeyPlaces()

        self._partitions = 0
        """0 until the topic exists."""
        self._needed = 0
        """How many partitions the records name, as far as is known."""
        self._rehearsed: NewTopic | None = None
        self._is_new = False
        self._is_prepared = False
        self._is_too_small = False
        self._places_all_by_key = False

    async def look_up(self) -> None:
        """Find out whether the topic exists. Call this first."""
        self._partitions = await self._count_partitions()
        self._is_new = not self._partitions

    async def configs(self) -> Configs:
        """The settings that the topic has or will get. Empty if they can't be read."""
        return await configs_of(self._admin, self.topic) if self._partitions else (await self._rehearse()).configs

    async def _rehearse(self) -> NewTopic:
        self._rehearsed = self._rehearsed or await rehearse_creation(self._admin, self.topic)
        return self._rehearsed

    def foresee(self, step: Step) -> None:
        """Note records that are to come."""
        self._retention.foresee(step)
        warn_of_overruled_options(step, self._defaults, self._doubts)

        if self._keeps_partitions and (needed := step.count_partitions()):
            self._needed = max(self._needed, needed)
            self._sample_keys(step)

    def _sample_keys(self, step: Step) -> None:
        if self._kept_places.is_full:
            return

        for own, partition in zip(step.keys, step.partitions, strict=True):
            key = self._defaults.key if own is None else own
            if key is not None and partition is not None and (self._is_new or partition < self._partitions):
                self._kept_places.add(key, partition)

    async def compare(self, *, has_seen_all: bool) -> None:
        """Warn if the topic doesn't suit the records so far. Raises Failed if it lacks the ``--partition``."""
        if self._retention.needs_comparison:
            await self._retention.compare(await self.configs(), exists=bool(self._partitions))

        if self._defaults.partition and (partitions := await self._expected_partitions()):
            self._require_partition(partitions)

        may_grow = self._is_new and not has_seen_all
        if self._kept_places and not may_grow:
            self._compare_keys(await self._expected_partitions())

    async def _expected_partitions(self) -> int:
        """0 if that is unknown."""
        partitions = self._partitions or (await self._rehearse()).partitions
        return self._needed if self._can_grow(partitions) else partitions

    def _can_grow(self, partitions: int) -> bool:
        return self._is_new and partitions < self._needed <= MAX_NEW_PARTITIONS

    def _require_partition(self, partitions: int) -> None:
        if (self._defaults.partition or 0) >= partitions:
            size = f"{'has' if self._partitions else 'would get'} {counted(partitions, 'partition')}"
            raise Failed(f"there is no partition {self._defaults.partition}: {self.topic} {size}, numbered from 0")

    def _compare_keys(self, partitions: int) -> None:
        is_all_by_key = self._places_all_by_key if self._is_prepared else self._needed > partitions
        if not is_all_by_key and not self._kept_places.fit(partitions):
            self._doubts.add(
                f"the records keep their partitions, but among the {partitions} of {self.topic}, producers put some "
                "of their keys elsewhere. To keep each key in one partition, load them into an empty topic with "
                "--repartition, or into one with as many partitions as their source"
            )

    async def prepare(self) -> None:
        """Create the topic if necessary, and give a new one the partitions that the records name. Raises Failed."""
        topic = self.topic
        is_first = not self._is_prepared
        self._is_prepared = True
        self._partitions = self._partitions or await self._create()

        is_growing = self._can_grow(self._partitions)
        if is_growing:
            await self._admin.add_partitions(topic, self._needed)
            self._partitions = self._needed

        size = counted(self._partitions, "partition")
        if self._is_new and (is_first or is_growing):
            tell(f"created topic {topic} with {size}" if is_first else f"{topic} now has {size}", err=True)
        self._require_partition(self._partitions)

        if self._needed > self._partitions and not self._is_too_small:
            self._is_too_small = True
            self._places_all_by_key = is_first
            tell(
                f"{topic} has {size}, but the dump has at least {self._needed:,}, so "
                f"{'all records' if is_first else 'the records of the others'} are placed by key. "
                f"For an exact copy, use a new topic, or one with as many partitions.",
                err=True,
            )

    def placed(self, step: Step) -> Step:
        """Apply the options to some records.

        In the result, each partition either exists or is None (the producer chooses).
        """
        key, _, headers, partition, _ = self._defaults
        if key is not None:
            step = step._replace(keys=[key if own is None else own for own in step.keys])
        if headers:
            step = step._replace(headers=[own or headers for own in step.headers])

        if not self._keeps_partitions:
            return step._replace(partitions=[partition] * len(step.numbers))
        if not self._is_too_small:
            return step
        return step._replace(partitions=[*map(self._partition_for, step.keys, step.partitions, strict=False)])

    def _partition_for(self, key: bytes | None, partition: int | None) -> int | None:
        if partition is not None and (self._places_all_by_key or partition >= self._partitions):
            return partition % self._partitions if key is None else None  # keyless records keep their order
        return partition

    async def _count_partitions(self) -> int:
        """0 if the topic doesn't exist, or is being created."""
        from walrusmq.client import BrokerError

        try:
            return len((await self._admin.describe_topics(self.topic))[0].partitions)
        except BrokerError as error:
            if not error.is_retriable:
                raise
            return 0

    async def _create(self) -> int:
        """Create the topic as producers do, so that auto.create.topics.enable applies."""
        from walrusmq.client.admin.topic_reports import create_as_producer

        loop = asyncio.get_running_loop()
        deadline = loop.time() + CREATION_TIMEOUT_S
        while loop.time() < deadline:
            if partitions := await create_as_producer(self._admin, self.topic):
                return partitions
            await asyncio.sleep(CREATION_CHECK_S)

        create = wording.command("topics create", self.topic)
        raise Failed(f"there is no topic {self.topic}, and the broker didn't create it: use {create}")
