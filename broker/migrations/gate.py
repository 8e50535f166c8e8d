"""Holds a starting node back until its cluster is at `LOWEST_LEVEL`, and knows the settings of all its nodes.

Until then no node opens a partition, deletes, uploads or takes clients. Otherwise one node's shorter retention could
delete what another keeps. Each step is a command in the metadata log, so a node may be killed at any point.
"""

import asyncio
import logging
import os
from collections.abc import Collection
from typing import TYPE_CHECKING

from walrusmq._pickling import PicklableError
from walrusmq.broker.cluster.majority import is_majority
from walrusmq.broker.data_folder import DataFolderError
from walrusmq.broker.metadata.commands import CommandListener, EndSession, RegisterNode
from walrusmq.broker.metadata.feature_levels import highest_level
from walrusmq.broker.metadata.features import LOWEST_LEVEL
from walrusmq.broker.metadata.node_removal import offsets_only_on
from walrusmq.broker.metadata.profiles import NodeProfile, SetProfile
from walrusmq.broker.metadata.snapshot import level_in
from walrusmq.broker.metadata.stored_image import stored_image, stored_members
from walrusmq.consensus.errors import MetadataDamaged
from walrusmq.consensus.group_storage import GroupStorage
from walrusmq.consensus.storage import FILE_NAME
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.text.plurals import counted
from walrusmq.runtime.text.shell_commands import command

if TYPE_CHECKING:
    from walrusmq.broker.cluster.cluster import Cluster
    from walrusmq.broker.metadata.image_parts import NodeImage
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.consensus.raft.configuration import Configuration
    from walrusmq.runtime.disk.files import Files

logger = logging.getLogger("walrusmq.migrations")

LOOK_S = 0.5
QUIET_S = 3.0
"""Nodes that are started together need this long to find each other. A longer wait is logged."""
REMIND_S = 60.0
SKIPPED = ""
"""The version that is recorded for a node that the cluster has risen without."""


class OldNodeRunning(DataFolderError, PicklableError):
    """A node of an earlier release runs in a cluster that can't be upgraded node by node."""

    def __init__(self, node_ids: Collection[int], newcomer_id: int | None = None) -> None:
        """``newcomer_id`` is this node's id, if it has only just joined."""
        if newcomer_id is None:
            way_out = "To postpone that, start this node with its earlier release"
        else:
            way_out = f"Then start this node again, or undo its join with {command('node remove', str(newcomer_id))}"
        super().__init__(
            f"the cluster is below feature level {LOWEST_LEVEL}, and an earlier release still runs on "
            f"{_in_words(node_ids)}. Stop all nodes, and then start this version on each, without feature.level.max. "
            f"{way_out}"
        )


class Gate:
    """A start calls `before_opening`, `before_registering` and `wait`, in this order. Each raises OldNodeRunning."""

    def __init__(self, parts: NodeParts, cluster: Cluster) -> None:
        self._parts = parts
        self._image = parts.image
        self._cluster = cluster
        self._stored_level: int | None = None
        """None if the folder has no readable metadata."""
        self._report_at_s = parts.clock.monotonic() + QUIET_S
        self._reported: Collection[int] = ()

    async def before_opening(self, files: Files, metadata: str) -> None:
        """Look for running nodes of an earlier release, while the data folder is still as that release has left it."""
        if not files.exists(os.path.join(metadata, FILE_NAME)):
            return

        storage = GroupStorage(metadata, files)
        try:
            stored = storage.open()
        except MetadataDamaged:  # the next step of the start repairs that, or reports it
            return
        finally:
            storage.close()

        members = stored_members(stored)
        self._stored_level = level_in(stored.snapshot.data) if stored.snapshot.last_index else 0
        if self._stored_level >= LOWEST_LEVEL or len(members.members) < 2:
            return

        image = stored_image(stored, has_zero_epochs=self._parts.me.has_zero_epochs)
        self._stored_level = image.feature_level
        me = image.nodes.get(self._parts.me.node_id)
        if me is not None and me.highest_feature_level < LOWEST_LEVEL:  # so the cluster can't have risen meanwhile
            await self._greet(members)

    async def before_registering(self) -> None:
        """Keep out of an old cluster that still runs. It would give partitions to this node, which serves none."""
        log = self._parts.proposer.log
        if log.is_alone or (self._stored_level or 0) >= LOWEST_LEVEL:
            return

        while not await log.wait_until(lambda: not self.is_old, LOOK_S):
            if await self._has_caught_up():
                if self.is_old:
                    await self._greet(log.configuration)
                return

            if self._stored_level:
                present = await self._greet(log.configuration, refuses=False)
                self._report({member.node_id for member in log.configuration.members} - present, present)

    async def _has_caught_up(self) -> bool:
        log = self._parts.proposer.log
        described = await self._cluster.describe_members()
        end = max((member.log_end for member in described.members), default=0)
        return not described.error_code and await log.wait_until(lambda: log.applied_index + 1 >= end, LOOK_S)

    async def wait(self, profile: NodeProfile) -> None:
        """Return once the level has risen, and all nodes have sent their profiles. This node has registered."""
        parts = self._parts
        log = parts.proposer.log

        def is_open() -> bool:
            return not self.is_old and not self._awaited()

        def owes_profile() -> bool:
            return not self.is_old and parts.me.node_id in self._awaited()

        while not is_open():
            try:
                if owes_profile():
                    command = SetProfile(node_id=parts.me.node_id, incarnation=parts.me.incarnation, profile=profile)
                    await parts.proposer.propose(command)
                elif not await log.wait_until(lambda: is_open() or owes_profile(), LOOK_S):
                    await self._look_for_the_others()
            except KafkaError as error:
                if log.is_alone:  # only its disk can have refused
                    raise
                logger.info("the upgrade waits for a controller: %s", error)
                await asyncio.sleep(LOOK_S)

        if self._reported:
            logger.info("the upgrade goes on, at feature level %d", self._image.feature_level)

    @property
    def is_old(self) -> bool:
        """Whether the metadata, as far as it is applied, is below `LOWEST_LEVEL`."""
        return self._image.feature_level < LOWEST_LEVEL

    def _awaited(self) -> set[int]:
        return {
            node.id
            for node in self._image.nodes.values()
            if node.highest_feature_level < LOWEST_LEVEL or (node.profile is None and node.software_version != SKIPPED)
        }

    async def _look_for_the_others(self) -> None:
        present = await self._greet(self._parts.proposer.log.configuration, refuses=self.is_old)
        missing = self._awaited() - present

        skipped = {int(word) for word in (self._parts.settings.upgrade_without or "").split(",") if word}
        for node_id in missing & skipped:
            if not self._image.is_live(node_id):  # until then, it may have a lease
                await self._skip(self._image.nodes[node_id])
        self._report(missing - skipped, present)

    async def _greet(self, members: Configuration, *, refuses: bool = True) -> set[int]:
        """The members that run, this one included."""
        me = self._parts.me.node_id
        addresses = {Address(member.host, member.port) for member in members.members if member.node_id != me}
        addresses.update(Address(seed.host, seed.port) for seed in self._parts.settings.join or ())
        peers = await self._cluster.greet(addresses)

        if refuses and (old := {peer.node_id for peer in peers if not peer.has_gate}):
            is_newcomer = bool(self._image.nodes) and me not in self._image.nodes  # before_opening has no image yet
            raise OldNodeRunning(old, me if is_newcomer else None)
        return {me, *(peer.node_id for peer in peers)}

    async def _skip(self, node: NodeImage) -> None:
        """Record that the node has started with a newer release, and has died at once. Its records stay trusted."""
        proposer = self._parts.proposer
        stranded = sum(bool(offsets_only_on(self._image, each, [node.id])) for _, _, each in self._image.partitions())
        logger.warning(
            "the upgrade goes on without node %d. If that node had a longer retention than the others, they may now "
            "delete records that it kept",
            node.id,
        )
        if stranded:
            logger.warning(
                "node %d has the only copy of records of %s. They can't be read until it starts with this version",
                node.id,
                counted(stranded, "partition"),
            )

        registration = RegisterNode(
            node_id=node.id,
            rack=node.rack,
            listeners=[CommandListener(name=name, host=at[0], port=at[1]) for name, at in node.listeners.items()],
            software_version=SKIPPED,
            highest_feature_level=highest_level(self._parts.settings.feature_level_max),
            run_id=node.run_id,
            previous_run_id=node.run_id,
        )
        await proposer.propose(EndSession(node_id=node.id, incarnation=await proposer.propose(registration)))

    def _report(self, missing: Collection[int], present: set[int]) -> None:
        now_s = self._parts.clock.monotonic()
        is_news = self._reported and missing != self._reported
        if not missing or (now_s < self._report_at_s and not is_news):
            return

        self._reported = missing
        self._report_at_s = now_s + REMIND_S
        if is_majority(present, self._parts.proposer.log.configuration.voters):
            way_out = (
                f"restart one of the others with --upgrade-without {','.join(map(str, sorted(missing)))}. Then only "
                "the others' retention counts, and records without another copy stay offline"
            )
        else:
            way_out = "start it on a majority of the nodes. If most are lost for good, use walrusmq node recover"
        logger.warning(
            "the upgrade waits for %s, and no client is served until then: start this version there. If you can't, %s",
            _in_words(missing),
            way_out,
        )


def _in_words(node_ids: Collection[int]) -> str:
    return f"node{'s' * (len(node_ids) > 1)} {', '.join(map(str, sorted(node_ids)))}"
