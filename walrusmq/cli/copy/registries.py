"""Finds the schema registries of both clusters for ``walrusmq copy``, and keeps the target's ahead of the records."""

import asyncio
import math
from collections.abc import Mapping
from functools import partial
from http import HTTPStatus

import click

from walrusmq.cli.connecting.registries import own_registry, side_registry
from walrusmq.cli.copy.job import Job
from walrusmq.cli.copy.schemas import SCHEMAS_TOPIC, Named, RegistrySide, SchemaCopy, SourceRegistry
from walrusmq.cli.copy.sides import Log, Side, SideFailed, for_each
from walrusmq.cli.copy.states import Stage
from walrusmq.cli.copy.topic_copy import TopicCopy
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.client.registry.registry import RegistryError, SchemaRegistry
from walrusmq.runtime.timing import clocks
from walrusmq.schemas.framing import unframe

RECHECK_S = 60.0
"""With --follow: how often all subjects are compared. In between, only the next id is asked for."""
LOOK_BACK_OFFSETS = 1_000
"""How many of a partition's other records are searched for schemas, besides those that this run copies."""
MAX_UNKNOWN_IDS = 100
"""Plain data can look like an id. Of a topic's ids that the source doesn't list, only the lowest are remembered."""
NO_SCHEMAS = "If your clients keep their registry, add --no-schemas"


async def find(side: Side, urls: str | None) -> SchemaRegistry | None:
    """The registry at these URLs, or else the cluster's own."""
    try:
        with side.blamed():
            return await own_registry(side.servers, side.option) if urls is None else side_registry(side.option, urls)
    except (RegistryError, SideFailed) as error:
        raise Failed(
            f"the {side.name}'s registry: {error}. Name it with --{side.option}-registry. {NO_SCHEMAS}"
        ) from None


class Schemas:
    """Copies the schemas that the topics need, or with --all the whole registry."""

    def __init__(self, job: Job, topics: Mapping[str, TopicCopy]) -> None:
        self.copy: SchemaCopy | None = None
        """None unless both sides have a registry."""
        self.is_needed = bool(job.options.from_registry or job.options.to_registry)
        self._job = job
        self._topics = topics
        self._source: SourceRegistry | None = None
        self._has_target = self._is_whole = False

        self._lock = asyncio.Lock()
        self._checked_s = self._compared_s = -math.inf
        self._named: dict[str, set[int | str]] = {}
        """The ids and GUIDs that each topic's records name."""
        self._searched: dict[tuple[bytes, TopicPartition], int] = {}
        """The offset up to which each partition has been searched, by its topic's id too."""

    async def open(self) -> None:
        """Find the registries. Raises Failed, or a UsageError."""
        job, options = self._job, self._job.options
        if options.no_schemas or options.only_groups:
            return

        source = await find(job.source, options.from_registry)
        target = await find(job.target, options.to_registry)
        if options.from_registry and target is None:
            raise click.UsageError("the target names no schema registry: add --to-registry")
        if options.to_registry and source is None:
            raise click.UsageError("the source names no schema registry: add --from-registry")

        takes_topic = SCHEMAS_TOPIC in options.topics or (source is None and job.selection.matches(SCHEMAS_TOPIC))
        if target and takes_topic and await job.source.topics(SCHEMAS_TOPIC, hidden_is_missing=True):
            raise Failed(
                f"the target's registry uses {SCHEMAS_TOPIC} itself: copy the source's with --from-registry instead"
            )

        self._source = SourceRegistry(source) if source else None
        self._has_target = target is not None
        if self._source and target:
            self.copy = SchemaCopy(self._source, RegistrySide("target", target), is_whole=options.is_all)
            self._is_whole = options.is_all
            self.is_needed |= options.is_all
            job.selection.excluded.append(SCHEMAS_TOPIC)

    def _named_by_topics(self) -> Named:
        return {name: frozenset(self._named.get(name, ())) for name in self._topics}

    async def search(self, topic: TopicCopy) -> None:
        """Find the schemas that a topic's records name, from where its copy or the last search has got to."""
        if self._is_whole:
            return

        job, topic_id = self._job, topic.theirs.topic_id
        starts = await job.source.starts(topic.partitions)
        ends = await job.source.stable_ends(topic.partitions)
        has_schemas = self._source is not None and bool(self._source.versions)
        is_copied = has_schemas and not job.options.only_checks
        reached = {copy.where: copy.position for copy in topic.copies} if is_copied else ends

        async def search_partition(where: TopicPartition) -> None:
            first = 0 if job.options.verify else reached.get(where, 0) - LOOK_BACK_OFFSETS
            start = max(starts[where], self._searched.get((topic_id, where), first))
            if first > starts[where] and (topic_id, where) not in self._searched and (has_schemas or not self._source):
                job.progress.notify("older records weren't searched for schemas: --verify searches all")

            async for record in Log(job.source, where, topic_id).records(start, ends[where]):
                await self._note(topic.name, record)
            self._searched[topic_id, where] = max(start, ends[where])

        await job.read_each(ends, search_partition)

    async def _note(self, topic: str, record: Record) -> None:
        for data, is_key in ((record.key or b"", True), (record.value or b"", False)):
            if not ((framed := unframe(data, record.headers, is_key=is_key)) and framed.schema):
                continue
            name = framed.schema if isinstance(framed.schema, int) else str(framed.schema)
            if name in self._named.get(topic, ()):
                continue

            is_stated = len(framed.payload) >= len(data)  # by a header, since the id took none of the data
            if not is_stated and self._source and await self._source.rules_out(int(name), framed.payload):
                line = f"{topic} has data that begins like schema {name}, but doesn't fit it, and so doesn't bring it"
                self._job.progress.notify(line)
                continue

            named = self._named.setdefault(topic, set())
            named.add(name)
            named.difference_update(self._unknown(named)[MAX_UNKNOWN_IDS:])
            if self._source and name in self._source.holders:
                self._compared_s = -math.inf

    def _unknown(self, named: set[int | str]) -> list[int | str]:
        """Those that the source hasn't listed. GUIDs and low ids come first, since they are least likely chance."""
        unknown = [name for name in named if not (self._source and name in self._source.holders)]
        return sorted(unknown, key=lambda name: name if isinstance(name, int) else 0)

    async def keep_up(self, *, is_thorough: bool = False) -> None:
        """Copy the schemas that the source has now. A failure is only printed, since `inspect` finds it again."""
        asked_s = clocks.steady_s()
        async with self._lock:
            if not (self._source and self.copy) or (self._checked_s > asked_s and not is_thorough):
                return

            self._checked_s = clocks.steady_s()
            try:
                if is_thorough or self._checked_s - self._compared_s > RECHECK_S or await self._source.has_news():
                    self._compared_s = clocks.steady_s()
                    await self._source.look()
                    if self._are_used():
                        await self.copy.run(self._named_by_topics(), despite_clashes=self._job.options.follow)
            except Failed as failure:
                self._job.progress.state(self, failure.message)
            else:
                self._job.progress.state(self, "")

    async def bring(self, topic: TopicCopy) -> None:
        """Copy the schemas that a topic's next records need. Raises Failed as `check` does."""
        if self._source is not None:
            await self.search(topic)
            await self.keep_up()
            await self.check(topic)

    async def look_for_clashes(self) -> None:
        """Prepare `check`, without writing. Topics whose copy has begun are searched once their positions are known."""
        if self._source is not None:
            await self._source.look()
            new = [topic for topic in self._topics.values() if not (topic.copies or topic.trouble)]
            await for_each(new, lambda topic: topic.attempt(partial(self.search, topic)))
            if self.copy is not None and self._are_used():
                await self.copy.compare_ids(self._named_by_topics())

    async def check(self, topic: TopicCopy) -> None:
        """Raise Failed if a topic's records could be read with another schema on the target."""
        if self.copy is None or topic.stage is Stage.REFLECTED:
            return
        for subject, clash in self.copy.clashes.items():
            owners = {name for name in self._topics if self._is_whole and subject.startswith(f"{name}-")}
            owners.update(self.copy.users.get(subject, ()))
            if topic.name in owners or not owners or not self._job.options.follow:
                raise Failed(f"{topic.name} isn't copied, since {clash}")

    def _are_used(self) -> bool:
        are_used = self._is_whole or (self._source is not None and self._source.is_used_by(self._named_by_topics()))
        self.is_needed |= are_used
        return are_used

    async def inspect(self) -> None:
        """Report each difference."""
        if self._job.options.no_schemas or (self.copy is None and SCHEMAS_TOPIC in self._topics):
            return
        try:
            await self._inspect()
        except Failed as failure:
            self._job.progress.fail(failure.message)

    async def _inspect(self) -> None:
        progress = self._job.progress
        if self._source is not None:
            await self._source.look()
        await for_each([topic for topic in self._topics.values() if not topic.trouble], self.search)
        unknown = self._unknown(set().union(*self._named_by_topics().values()))

        if self._source is None:
            if unknown:
                line = "the records seem to use schemas, and the source names no registry to this user"
                (progress.fail if self._has_target else progress.notify)(f"{line}: add --from-registry. {NO_SCHEMAS}")
            return

        for name in unknown[:MAX_UNKNOWN_IDS]:
            path = f"/schemas/{'ids' if isinstance(name, int) else 'guids'}/{name}"
            if await self._source.ask("GET", path, unless=(HTTPStatus.NOT_FOUND,)) is not None:
                progress.fail(f"the records name schema {name}, which the source's registry doesn't list for this user")

        if self._are_used() and self.copy is not None:
            await self.copy.compare(self._named_by_topics(), progress)
        elif self._are_used():
            progress.fail(f"the records use schemas, and the target names no registry: add --to-registry. {NO_SCHEMAS}")
