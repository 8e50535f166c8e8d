"""Raises the cluster's *feature level* as soon as every registered node supports a higher level.

The level decides which commands and formats the nodes may use during a rolling upgrade. It never decreases.
"""

import asyncio
import logging

from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import (
    FEATURE_LEVEL,
    RegisterNode,
    RemoveNode,
    SetFeatureLevel,
    UnregisterNode,
)
from walrusmq.broker.metadata.features import LOWEST_LEVEL
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.profiles import NodeProfile
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.work.tasks import end_task, start_task

logger = logging.getLogger("walrusmq.metadata")

RETRY_S = 1.0


def highest_level(held_at: int | None) -> int:
    """The highest level that a node offers when it registers, given its ``feature.level.max``."""
    return FEATURE_LEVEL if held_at is None else min(held_at, FEATURE_LEVEL)


class FeatureLevels:
    """Runs on every node. A repeated command has no effect, and the image refuses a level that some node lacks."""

    def __init__(self, image: ClusterImage, proposer: Proposer) -> None:
        self._image = image
        self._proposer = proposer
        self._raising: asyncio.Task[None] | None = None

    async def start(self, profile: NodeProfile) -> None:
        """Raise the level now if that is possible, and from now on whenever a node registers or leaves."""
        await self._raise(profile if len(self._image.nodes) == 1 else None)
        self._image.subscribe(self._follow)
        self._raise_soon()

    async def stop(self) -> None:
        """Stop following the image."""
        self._image.unsubscribe(self._follow)
        await end_task(self._raising)

    @property
    def _wanted(self) -> int | None:
        level = min(self._image.common_feature_level, FEATURE_LEVEL)
        return level if level > self._image.feature_level and level >= LOWEST_LEVEL else None

    def _follow(self, change: MetadataChange) -> None:
        if isinstance(change.command, RegisterNode | UnregisterNode | RemoveNode):
            self._raise_soon()

    def _raise_soon(self) -> None:
        if self._wanted is not None and (self._raising is None or self._raising.done()):
            self._raising = start_task(self._keep_raising(), name="raising the feature level")

    async def _keep_raising(self) -> None:
        while self._wanted is not None:
            await asyncio.sleep(RETRY_S)  # Give a node that has just registered the time to raise the level itself.
            await self._raise()

    async def _raise(self, profile: NodeProfile | None = None) -> None:
        if (level := self._wanted) is None:
            return

        try:
            await self._proposer.propose(SetFeatureLevel(level=level, profile=profile))
        except KafkaError as error:
            logger.warning("the feature level can't be raised to %d yet: %s", level, error)
