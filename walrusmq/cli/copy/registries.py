"""Finds the schema registries of both clusters for ``walrusmq copy``, and keeps the target's ahead of the records."""

import asyncio
import math
from collections.abc import Mapping

from walrusmq.cli.connecting.registries import own_registry, side_registry
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.schemas import SCHEMAS_TOPIC, RegistrySide, SchemaCopy
from walrusmq.cli.copy.sides import Side, SideFailed
from walrusmq.cli.copy.topic_copy import TopicCopy
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.consumer.isolation import READ_COMMITTED
from walrusmq.client.offsets.lookups import EARLIEST, LATEST
from walrusmq.client.registry.registry import RegistryError
from walrusmq.runtime.timing import clocks

RECHECK_S = 60.0
"""With --follow: how often all subjects are compared. In between, only the next id is asked for."""
FRAME_BYTES = 5
"""A record with a schema begins with a zero, and the schema's id."""
NO_SCHEMAS = "If your clients keep their registry, add --no-schemas"

type Topics = Mapping[str, TopicCopy]


async def find(side: Side, urls: str | None) -> RegistrySide | None:
    """The registry at these URLs, or else the cluster's own."""
    try:
        with side.blamed():
            client = await own_registry(side.servers, side.option) if urls is None else side_registry(side.option, urls)
    except (RegistryError, SideFailed) as error:
        raise Failed(
            f"the {side.name}'s registry: {error}. Name it with --{side.option}-registry. {NO_SCHEMAS}"
        ) from None
    return None if client is None else RegistrySide(side.name, client)


class Schemas:
    """Copies the whole registry, if the user has named the source's, or once a topic turns out to use it."""

    def __init__(self, job: Job, source: RegistrySide | None, target: RegistrySide | None, *, is_asked: bool) -> None:
        self.copy = SchemaCopy(source, target) if source and target else None
        self.is_needed = is_asked
        self._job = job
        self._source = source
        self._target = target
        self._lock = asyncio.Lock()
        self._checked_s = self._compared_s = -math.inf
        self._plain: set[str] = set()
        """The topics whose first records have no schema."""

    async def keep_up(self, topics: Topics, *, is_thorough: bool = False) -> None:
        """Copy the schemas that the source has now. A failure is only printed, since `inspect` finds it again."""
        asked_s = clocks.steady_s()
        async with self._lock:
            if self.copy is None or (self._checked_s > asked_s and not is_thorough):
                return

            self._checked_s = clocks.steady_s()
            try:
                await self._keep_up(self.copy, topics, is_thorough or self._checked_s - self._compared_s > RECHECK_S)
            except Failed as failure:
                self._job.progress.state(self, failure.message)
            else:
                self._job.progress.state(self, "")

    async def _keep_up(self, copy: SchemaCopy, topics: Topics, is_due: bool) -> None:
        if is_due or await copy.has_news():
            self._compared_s = clocks.steady_s()
            if await self._are_used(topics):
                await copy.run(topics, despite_clashes=self._job.options.follows)
            else:
                await copy.look_at_source()

    async def look_for_clashes(self, topics: Topics) -> None:
        """Prepare `check`, without writing."""
        if self.copy is not None and await self._are_used(topics):
            await self.copy.compare_ids()

    def check(self, topic: str, topics: Topics) -> None:
        """Raise Failed if a topic's records could be read with another schema on the target."""
        for subject, clash in self.copy.clashes.items() if self.copy else ():
            owners = [name for name in topics if subject.startswith(f"{name}-")]
            if topic in owners or not owners or not self._job.options.follows:
                raise Failed(f"{topic} isn't copied, since {clash}")

    async def _are_used(self, topics: Topics) -> bool:
        if not self.is_needed:
            subjects = await self._source.subjects() if self._source else None
            if subjects is None or subjects:
                is_named = any(subject.startswith(f"{name}-") for subject in subjects or () for name in topics)
                self.is_needed = is_named or any([await self._is_framed(topic) for topic in topics.values()])
        return self.is_needed

    async def _is_framed(self, topic: TopicCopy) -> bool:
        """Whether a topic's first record may name a schema, as dead letters do without a subject of their own."""
        source = self._job.source
        if topic.name in self._plain:
            return False

        starts = await source.offsets(topic.partitions, EARLIEST, READ_COMMITTED)
        ends = await source.offsets(topic.partitions, LATEST, READ_COMMITTED)
        for where, start in starts.items():
            async for _, batch in source.batches(where, topic.theirs.topic_id, start, ends[where], READ_COMMITTED):
                for record in () if batch is None else source.records_in(where, batch):
                    value = record.value or b""
                    if len(value) >= FRAME_BYTES and not value[0] and any(value[1:FRAME_BYTES]):
                        return True
                    self._plain.add(topic.name)
                    return False
        return False

    async def inspect(self, topics: Topics) -> None:
        """Report each difference."""
        job = self._job
        try:
            for line in await self._find_differences(topics):
                job.progress.fail(line)
        except Failed as failure:
            job.progress.fail(failure.message)

    async def _find_differences(self, topics: Topics) -> list[str]:
        if self.copy is not None:
            return await self.copy.compare(topics) if await self._are_used(topics) else []
        if SCHEMAS_TOPIC in topics:
            return []

        if self._source is not None and await self._are_used(topics):
            return [f"the records use schemas, and the target names no registry: add --to-registry. {NO_SCHEMAS}"]
        if self._source is None and self._target is not None and await self._are_used(topics):
            return [
                f"the records seem to use schemas, and the source names no registry: add --from-registry. {NO_SCHEMAS}"
            ]
        return []
