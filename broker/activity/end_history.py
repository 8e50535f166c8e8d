"""Remembers where this node's partitions ended in the last minute and a half, by the node's own clock.

That tells when records arrived. Their timestamps can't, because producers choose them.
"""

import logging
from typing import TYPE_CHECKING

from walrusmq.runtime.work.tasks import Tasks

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Services
    from walrusmq.protocol.messages.internal.describe_record_times import (
        DescribeRecordTimesRequest,
        DescribeRecordTimesResponse,
    )
    from walrusmq.runtime.timing.time_slicer import Steps

logger = logging.getLogger("walrusmq.monitoring")

SAMPLE_S = 5.0
KEPT_S = 100.0
"""A little more than ``findings/arrivals.py`` looks back. It limits a partition to about 20 samples."""

type Sample = tuple[float, int]
"""A monotonic time, and a partition's high watermark at that time."""


def add_sample(samples: list[Sample], now_s: float, end: int) -> None:
    """Append a sample, and drop those that are no longer needed. A quiet partition keeps two."""
    if len(samples) > 1 and samples[-2][1] == end:
        samples.pop()
    samples.append((now_s, end))

    while len(samples) > 1 and samples[1][0] <= now_s - KEPT_S:
        del samples[0]


class EndHistory:
    """A former leader keeps its samples too, so that the nodes together know a partition that rotates."""

    def __init__(self, node: Services) -> None:
        self._node = node
        self._tasks = Tasks(logger)
        self._samples: dict[tuple[bytes, int], list[Sample]] = {}
        """By topic id and index, the oldest first."""

    def start(self) -> None:
        """Start the timer."""
        self._tasks.every(lambda: SAMPLE_S, self.sample, "noting the partitions' ends")

    async def stop(self) -> None:
        """Stop the timer."""
        await self._tasks.end()

    async def sample(self) -> None:
        """Note the end of each partition that this node leads."""
        await self._node.slicer.run(self._sample())

    def _sample(self) -> Steps[None]:
        now_s = self._node.clock.monotonic()
        for partition in self._node.led:
            if not partition.is_hidden:
                samples = self._samples.setdefault((partition.topic_id, partition.index), [])
                add_sample(samples, now_s, partition.high_watermark)
            yield

        for key in list(self._samples):
            samples = self._samples.get(key, [])
            if samples and samples[-1][0] < now_s - KEPT_S:
                del self._samples[key]
            yield

    def describe(self, request: DescribeRecordTimesRequest, response: DescribeRecordTimesResponse) -> Steps[None]:
        """Add the samples that a request asks for. A partition's leader adds its present end."""
        for key in zip(request.watched_topic_ids, request.watched_indexes, strict=False):
            now_s = self._node.clock.monotonic()
            samples = list(self._samples.get(key, ()))
            if (partition := self._node.led.get(*key)) is not None:
                samples.append((now_s, partition.high_watermark))

            response.sample_counts.append(len(samples))
            response.sample_ages_ms += [int(1000 * (now_s - at_s)) for at_s, _ in samples]
            response.sample_ends += [end for _, end in samples]
            yield
