"""Finds out how long records have waited for running groups, and how fast more arrive. ``findings/`` judges that."""

from collections.abc import Sequence
from typing import NamedTuple

from walrusmq.broker.activity.cluster_activity import ClusterActivity, RecordPlace
from walrusmq.broker.activity.lag import OffsetSample, is_out_of_reach, next_record, partition_lag, readings
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.broker.metadata.offset_gaps import gaps_of
from walrusmq.findings.arrivals import Arrivals
from walrusmq.findings.lags import Lag
from walrusmq.findings.stuck_groups import Backlog, Suspect, list_suspects
from walrusmq.findings.trends import Outlook, Trend, find_trend, read_rates
from walrusmq.protocol.lag import BEHIND_S
from walrusmq.protocol.messages.clients import UNMOVED_MS, ClientReport
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.segments.segment import PartitionKey

MAX_SUSPECTS = 5_000
"""The limit on unmoved offsets with unread records. Further groups are only reported as behind."""
MAX_PARTITIONS = 2_000
"""The limit on the partitions of the topics with unread records of running groups. Further topics get no trend."""
UNKNOWN = Arrivals(())


class Reading(NamedTuple):
    """A running group in a topic that it hasn't read to the end."""

    lag: Lag
    topic: TopicImage
    moving: list[RecordPlace]
    """The next records in the partitions whose offsets move."""
    resting: list[RecordPlace]
    """Those in the others."""


class Backlogs:
    """One look at the running groups. Call `find`, and then read the results."""

    def __init__(self, node: Services, activity: ClusterActivity, reports: Sequence[ClientReport]) -> None:
        self._node = node
        self._activity = activity
        self._reports = reports
        self._arrivals: dict[PartitionKey, Arrivals] = {}
        self._rates: dict[bytes, list[float]] = {}

        self.unmoved: list[Backlog] = []
        self.outlooks: dict[str, Outlook] = {}
        self.keeping_up: set[tuple[str, str]] = set()
        """The moving groups and their topics in which all unread records have only just arrived."""
        self.uncommitted: dict[tuple[str, str], list[int]] = {}
        """By group and topic, the partitions in which records have waited for a minute without a first commit."""

    async def find(self, lags: Sequence[Lag]) -> None:
        """Ask the nodes for the partitions' recent ends, and judge the groups that have these lags."""
        run = self._node.slicer.run
        running = {(lag.group, lag.topic): lag for lag in lags if lag.members and not lag.is_dropped}

        suspects = await run(self._locate_suspects(running))
        unread = await run(self._locate_unread(running))
        self._arrivals = await self._activity.arrivals(await run(_choose_partitions(suspects, unread)))

        # Many clients commit the offset of a marker, which may be much older than the record after it.
        skipped = await self._activity.skip_markers([first for _, first in suspects])
        suspects = [(suspect, skipped.get(first, first)) for suspect, first in suspects]

        await run(self._judge_suspects(suspects, unread))
        await run(self._find_trends(unread))
        await run(self._find_uncommitted(unread))

    def _locate_suspects(self, running: dict[tuple[str, str], Lag]) -> Steps[list[tuple[Suspect, RecordPlace]]]:
        """Each unmoved offset at which a record waits, with that record."""
        suspects: list[tuple[Suspect, RecordPlace]] = []
        live = self._activity.answering()

        for suspect in list_suspects(self._reports):
            yield
            is_wanted = (suspect.group, suspect.where.topic) in running and len(suspects) < MAX_SUSPECTS
            if is_wanted and (first := self._find_readable(suspect, live)) is not None:
                suspects.append((suspect, first))

        return suspects

    def _find_readable(self, suspect: Suspect, live: set[int]) -> RecordPlace | None:
        """A group that waits for a dead node or for an open transaction has no record to skip."""
        activity = self._activity
        name, index = suspect.where
        topic = self._node.image.topics_by_name.get(name)
        if topic is None or index >= len(topic.partitions) or not partition_lag(suspect.offset, topic, index, activity):
            return None

        first = next_record(suspect.offset, topic, index, activity)
        stable_end = activity.high_watermark(topic, index) - activity.held_back(topic, [index])
        is_readable = first.offset < stable_end and not is_out_of_reach(topic.partitions[index], first.offset, live)
        return first if is_readable else None

    def _locate_unread(self, running: dict[tuple[str, str], Lag]) -> Steps[list[Reading]]:
        """The largest lags come first, since the limit may leave the last out."""
        unmoved = set()
        for suspect in list_suspects(self._reports):
            unmoved.add((suspect.group, *suspect.where))
            yield

        found = []
        for group in self._activity.groups():
            for sample in readings(group, self._node.image):
                yield
                if (lag := running.get((group.group_id, sample.topic.name))) is not None:
                    found.append((yield from self._locate_next_records(lag, sample, unmoved)))

        return sorted(found, key=lambda reading: -reading.lag.records)

    def _locate_next_records(
        self, lag: Lag, sample: OffsetSample, unmoved: set[tuple[str, str, int]]
    ) -> Steps[Reading]:
        reading = Reading(lag, sample.topic, moving=[], resting=[])
        for index, offset in sample.offsets.items():
            yield
            if offset is not None and partition_lag(offset, sample.topic, index, self._activity):
                places = reading.resting if (lag.group, lag.topic, index) in unmoved else reading.moving
                places.append(next_record(offset, sample.topic, index, self._activity))
        return reading

    def _judge_suspects(self, suspects: list[tuple[Suspect, RecordPlace]], unread: list[Reading]) -> Steps[None]:
        behind = set()
        for reading in unread:
            if not (yield from self._have_just_arrived(reading.moving)):
                behind.add(reading.lag.group)

        for suspect, first in suspects:
            yield
            arrivals = self._arrivals.get((first.topic_id, first.partition), UNKNOWN)
            if not arrivals.has_waited(first.offset, suspect.unmoved_ms):
                continue

            is_growing = arrivals.end_before(suspect.unmoved_ms) != arrivals.end_before(0)
            backlog = Backlog(suspect, is_growing=is_growing, is_behind_elsewhere=suspect.group in behind)
            self.unmoved.append(backlog)

            outlook = self.outlooks.setdefault(suspect.group, Outlook())
            (outlook.stuck if backlog.is_stuck else outlook.waiting).add(suspect.where)

    def _find_trends(self, unread: list[Reading]) -> Steps[None]:
        reads = read_rates(self._reports)
        for reading in unread:
            yield
            lag = reading.lag
            key = (lag.group, lag.topic)
            outlook = self.outlooks.setdefault(lag.group, Outlook())
            if outlook.stuck:
                continue

            is_recent = yield from self._have_just_arrived(reading.moving + reading.resting)
            if is_recent and not (lag.is_blocked or lag.unknown_partitions):
                if key in reads:
                    self.keeping_up.add(key)
            elif (trend := (yield from self._find_trend(reading, reads.get(key)))) is not None:
                outlook.trends[lag.topic] = trend
            else:
                outlook.is_partial = True

    def _find_uncommitted(self, unread: list[Reading]) -> Steps[None]:
        for lag, topic, *_ in unread:
            for index in lag.uncommitted:
                yield
                arrivals = self._arrivals.get((topic.id, index), UNKNOWN)
                if arrivals.has_waited(topic.partitions[index].log_start_offset, UNMOVED_MS):
                    self.uncommitted.setdefault((lag.group, lag.topic), []).append(index)

    def _have_just_arrived(self, records: list[RecordPlace]) -> Steps[bool]:
        """Whether it is known that none of the records has waited for `BEHIND_S`."""
        for topic_id, index, offset in records:
            yield
            if self._arrivals.get((topic_id, index), UNKNOWN).has_waited(offset, 1000 * BEHIND_S) is not False:
                return False
        return True

    def _find_trend(self, reading: Reading, read_per_s: float | None) -> Steps[Trend | None]:
        lag = reading.lag
        topic = reading.topic
        if read_per_s is None or lag.unknown_partitions or lag.is_blocked:
            return None

        if topic.id not in self._rates:
            self._rates[topic.id] = yield from self._sum_rates(topic)
        return find_trend(lag.records, read_per_s, self._rates[topic.id])

    def _sum_rates(self, topic: TopicImage) -> Steps[list[float]]:
        """The topic's arrivals per second, in the spans that are known for all its partitions."""
        totals = None
        for index, partition in enumerate(topic.partitions):
            yield
            arrivals = self._arrivals.get((topic.id, index), UNKNOWN)
            rates = arrivals.rates(gaps_of(partition, arrivals.oldest_end))
            totals = rates if totals is None else [total + rate for total, rate in zip(totals, rates, strict=False)]
        return totals or []


def _choose_partitions(suspects: list[tuple[Suspect, RecordPlace]], unread: list[Reading]) -> Steps[list[PartitionKey]]:
    chosen = dict.fromkeys((first.topic_id, first.partition) for _, first in suspects)
    room = MAX_PARTITIONS

    for topic in {reading.topic.id: reading.topic for reading in unread}.values():
        yield
        if len(topic.partitions) <= room:
            room -= len(topic.partitions)
            chosen |= dict.fromkeys((topic.id, index) for index in range(len(topic.partitions)))

    return list(chosen)
