"""Streams the cluster's state (the *picture*) to open overview pages: in full once, and then as changes every second.

A partition appears in the picture as its *chain*: the list of its segments (see ``segment_map.py``).
"""

import asyncio
import itertools
import json
import logging
from collections.abc import AsyncGenerator
from dataclasses import replace
from typing import Any

from walrusmq.broker.activity.cluster_activity import ClusterActivity
from walrusmq.broker.activity.lag import LagWatch, readings
from walrusmq.broker.activity.mirror_states import find_mirrors
from walrusmq.broker.cluster.registration import advertised_addresses, client_address, command_address
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.acls import ChangeAcls
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.commands import (
    AssignPartition,
    CompactSegment,
    CreatePartitions,
    CreateTopic,
    DeleteTopic,
    MoveLogStart,
    MoveSegment,
    ResourceType,
    RolloverSegment,
    SetConfigs,
    SetHolders,
)
from walrusmq.broker.metadata.image import ImageReplaced
from walrusmq.broker.metadata.image_parts import TopicImage
from walrusmq.broker.metadata.members import is_told_to_drain
from walrusmq.broker.overview.live_findings import LiveFindings, node_states
from walrusmq.broker.overview.page_commands import address_options, cluster_commands
from walrusmq.broker.overview.segment_map import MAX_PARTITIONS_OF_TOPIC, Json, SegmentMap, compact_json
from walrusmq.broker.security.gateway_tokens import Client
from walrusmq.findings.finding import Finding, Remark, Verdict, problem
from walrusmq.findings.lags import Lag
from walrusmq.findings.placement import shares, still_to_move
from walrusmq.findings.wording import printable, roughly
from walrusmq.protocol.lag import is_dropped
from walrusmq.protocol.messages.internal.describe_activity import (
    DescribeActivityResponse,
    GroupActivity,
    LongTransaction,
    ShareOffsets,
)
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.network.sockets import is_wildcard
from walrusmq.runtime.text.shell_commands import aim
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.tasks import end_task, start_task

logger = logging.getLogger("walrusmq.overview")

TICK_S = 1.0
TICKS_PER_LAG = 5
"""Lag in seconds takes reads from disk, so it is measured less often."""
MAX_PARTITIONS = 5_000
"""The limit on partitions in a picture. Further topics are only counted."""
MAX_GROUPS = 500
OUT_OF_DATE = problem("this page is out of date", "the node's log says why")
MAX_TRANSACTIONS = 20
NOTHING = -2
"""The last picture number of a viewer that hasn't seen any picture.

It never directly precedes the current number, so such a viewer gets the whole picture and not just a change.
"""


class LivePicture:
    """The picture for all viewers with the same permissions. It polls the nodes only while it has viewers.

    A viewer that misses a change gets the whole picture again.
    """

    def __init__(
        self, node: Services, activity: ClusterActivity, lag: LagWatch, user: Client, *, is_remote: bool
    ) -> None:
        self._access = node.access_of(user.principal, user.host)
        self._sees = self._access.sees
        """Whether the viewers may describe a topic or a group. Without arguments, it asks about the cluster."""
        self._is_remote = is_remote
        self._me = node.me
        self._image = node.image
        self._config_of = node.led.log_config
        self._is_internal = node.led.is_reserved
        """Whether a topic is the cluster's own. That includes the topic of its schema registry."""
        self._slicer = node.slicer
        self._activity = activity
        self._lag = lag
        self._lags: list[Lag] = []
        self._clock = node.clock
        self._mirrors: dict[str, bool] = {}
        """Whether each mirror is fed."""

        self.viewers = 0
        self._number = 0
        """The number of the current picture."""
        self._change = b""
        """The changes since the previous picture."""
        self._is_next = asyncio.Event()
        """Wakes the viewers when the next picture is ready. It is then replaced by a new event."""
        self._one_by_one = asyncio.Lock()
        """Keeps an update from changing the picture while it is being encoded for a viewer."""
        self._ticking: asyncio.Task[None] | None = None

        self._topics: dict[bytes, Any] = {}
        """The topic table that the picture was built from. Restoring a snapshot replaces it."""
        self._shown: dict[bytes, None] = {}
        """The topics in the picture."""
        self._topics_left_out = self._partition_count = 0
        self._is_outdated = False
        """Whether topics were created, deleted or reconfigured since the last picture, or nodes have changed."""
        self._touched: dict[bytes, set[int]] = {}
        """Partitions whose chains have changed since the last picture."""
        self._hidden: dict[tuple[bytes, int], int] = {}
        """The end of each partition's last transaction marker, as last sent."""

        self._groups: dict[str, Json] = {}
        self._groups_left_out = 0

        self._findings = LiveFindings(node, activity, user)
        self._health = self._findings.health
        self._nodes: object = None
        """The feature level and the nodes' states in the last picture, for detecting a change."""
        self._failure: list[Finding] = []
        """The problem to show while the picture can't be updated."""

    async def events(self) -> AsyncGenerator[bytes]:
        """Server-sent events: ``picture`` with everything, and then ``change`` each second."""
        self.viewers += 1
        try:
            if self._ticking is None:
                self._is_outdated = True
                self._image.subscribe(self._follow)
                self._ticking = start_task(self._tick(), name="watching the cluster")
                await self._is_next.wait()

            seen = NOTHING
            while True:
                is_next = self._is_next
                if seen == self._number - 1:
                    seen = self._number
                    yield self._change
                elif seen != self._number:
                    async with self._one_by_one:
                        seen = self._number
                        picture = await self._whole()
                    yield picture
                await is_next.wait()
        finally:
            self.viewers -= 1
            if not self.viewers:
                await self.stop()

    async def stop(self) -> None:
        """Stop polling the nodes."""
        ticking = self._ticking
        self._ticking = None
        if ticking is not None:
            self._image.unsubscribe(self._follow)
            await end_task(ticking)
            await self._findings.stop()

    async def _tick(self) -> None:
        loop = asyncio.get_running_loop()
        for tick in itertools.count():
            began_s = loop.time()
            async with self._one_by_one:
                try:
                    await self._draw(tick)
                    self._failure = []
                except Exception:
                    logger.exception("couldn't update the overview page")
                    self._failure = [OUT_OF_DATE]
                    self._is_outdated = True
                    self._number += 2  # skipping a number makes each viewer get a whole picture
                is_next = self._is_next
                self._is_next = asyncio.Event()
                is_next.set()
            await asyncio.sleep(max(0.0, began_s + TICK_S - loop.time()))

    async def _draw(self, tick: int) -> None:
        """Poll the nodes, and build the event with the changes since the last picture."""
        ends = await self._activity.refresh()
        self._touch_hidden()
        if tick % TICKS_PER_LAG == 0:
            self._lags = await self._lag.measure(self._activity)
            await self._findings.check_applications(self._lags)

        if tick % TICKS_PER_LAG == 0 or self._is_outdated:
            mirrors = await self._slicer.run(find_mirrors(self._image, self._access, self._clock.now_ms()))
            self._mirrors = {name: state.is_fed for name, state in mirrors.items()}

        await self._judge()
        groups = await self._changed_groups()
        if self._topics is not self._image.topics or self._is_outdated:
            await self._choose_topics()
            self._number += 2  # skipping a number makes each viewer get a whole picture
            return

        touched = self._touched
        self._touched = {}

        change = self._current_state()
        change["groups"] = groups
        change["chains"] = {}
        segment_map = self._segment_map()
        async for topic_id, index in self._slicer.each((key, number) for key in touched for number in touched[key]):
            if (topic := self._topic_shown(topic_id)) is not None:
                chain = segment_map.chain(topic, index)
                change["chains"].setdefault(topic.name, {})[index] = chain

        # Each topic gets one flat list: a partition's index, the numbers from `end_of`, the next index, and so on.
        change["ends"] = {
            topic.name: [
                number
                for index in indexes
                if index < MAX_PARTITIONS_OF_TOPIC
                for number in (index, *self._activity.end_of(topic, index))
            ]
            for topic_id, indexes in ends.items()
            if (topic := self._topic_shown(topic_id)) is not None
        }

        self._change = _event("change", compact_json(change))
        self._number += 1

    def _touch_hidden(self) -> None:
        """Mark the partitions with new transaction markers, so that their chains are sent again."""
        before = self._hidden
        self._hidden = {
            key: partition.hidden_ends[-1]
            for key, partition in self._activity.transactional.items()
            if partition.hidden_ends
        }
        for (topic_id, index), _ in before.items() ^ self._hidden.items():
            if (topic := self._topic_shown(topic_id)) and index < min(len(topic.partitions), MAX_PARTITIONS_OF_TOPIC):
                self._touched.setdefault(topic_id, set()).add(index)

    async def _judge(self) -> None:
        """Update the findings. If a node has changed, the whole picture is resent."""
        await self._findings.update()

        states = node_states(self._health.reachable())
        if states != self._nodes:
            self._nodes = states
            self._is_outdated = True

    def _segment_map(self) -> SegmentMap:
        return SegmentMap(self._health.reachable(), self._activity, self._config_of)

    async def _whole(self) -> bytes:
        """The whole picture. Its topics are put together one by one, since there may be thousands."""
        topics = []
        segment_map = self._segment_map()
        async for topic_id in self._slicer.each(list(self._shown)):
            topic = self._topic_shown(topic_id)
            if topic is not None:
                described = await self._slicer.run(segment_map.topic(topic, is_internal=self._is_internal(topic.name)))
                topics.append(f"{json.dumps(topic.name)}:{described}")

        details = self._current_state() | {
            "cluster": self._me.cluster_id,
            "node": self._me.node_id,
            "bootstrap": client_address(self._image, self._me.node_id),
            "commands": cluster_commands(self._find_command_address()),
            "groups": self._groups,
            "partitions": self._partition_count,
            "topicsLeftOut": self._topics_left_out,
        }

        # The topics are JSON already, so they are spliced in before the closing brace.
        return _event("picture", f'{compact_json(details)[:-1]},"topics":{{{",".join(topics)}}}}}')

    def _find_command_address(self) -> str:
        return command_address(self._image, self._me.node_id, is_remote=self._is_remote)

    def _current_state(self) -> Json:
        """The small values, which are sent every time."""
        image = self._image
        activity = self._activity
        controller = self._findings.cluster.controller_id
        address = address_options(self._find_command_address())
        findings = [
            replace(finding, what=aim(finding.what, address), advice=aim(finding.advice, address))
            for finding in self._failure + self._findings.current()
        ]
        transactions = activity.transactions(self._access)
        unstored_ms = max((report.unstored_age_ms for report in activity.nodes.values()), default=-1)

        return {
            "time": clocks.wall_s(),
            "findings": [
                {
                    "verdict": finding.verdict,
                    "what": _sentence(finding.what),
                    "advice": _sentence(finding.advice),
                    "isRemark": isinstance(finding, Remark),
                }
                for finding in findings
            ],
            "problems": [_line(finding) for finding in findings if finding.verdict is Verdict.BAD],
            "warnings": [_line(finding) for finding in findings if finding.verdict is Verdict.WARNING],
            "mirrors": list(self._mirrors.items()),
            "isFailingOver": self._health.is_failing_over,
            "unstored": roughly(unstored_ms / 1000) if unstored_ms > 0 and self._sees() else "",
            "away": [node.id for node in self._health.reachable().nodes.values() if not node.is_live],
            "repairs": [
                [
                    topic.name,
                    repair.partition,
                    repair.segment_id,
                    node_id,
                    repair.source,
                    repair.done_bytes,
                    repair.size_bytes,
                ]
                for node_id, reported in activity.nodes.items()
                for repair in reported.repairs
                if node_id not in activity.silent and (topic := self._topic_shown(repair.topic_id)) is not None
            ],
            "transactions": [self._transaction(transaction) for transaction in transactions[:MAX_TRANSACTIONS]],
            "mayLackGroups": bool(activity.unreported.group_shards or activity.unreported.transaction_shards),
            "groupsLeftOut": self._groups_left_out,
            "nodes": [self._node(node_id, controller) for node_id in sorted(image.nodes)],
        }

    def _transaction(self, found: LongTransaction) -> Json:
        known = self._image.topics_by_name
        topics = {written.topic: written.indexes for written in found.topics if written.topic in known}
        return {
            "id": found.transactional_id,
            "state": found.state,
            "openMs": found.open_ms,
            "timeoutMs": found.timeout_ms,
            "topics": sorted(topics),
            "heldBack": sum(self._activity.held_back(known[name], indexes) for name, indexes in topics.items()),
        }

    def _node(self, node_id: int, controller: int) -> Json:
        node = self._image.nodes[node_id]
        reported = self._activity.nodes.get(node_id)
        if not node.is_live:
            state = "down"
        elif node_id in self._activity.silent:
            state = "silent"
        elif is_told_to_drain(self._image, node_id):
            state = "draining"
        else:
            state = "live"

        details = {"id": node_id, "state": state, "controller": node_id == controller, "version": node.software_version}

        if self._sees():
            cluster = self._findings.cluster
            details |= {"rack": node.rack, "share": shares(cluster).get(node_id)}
            if node_id == controller:
                details["toMove"] = still_to_move(cluster)

        if reported is not None and self._sees():
            details |= {
                "page": self._page_address(node_id, reported),
                "received": reported.bytes_received,
                "sent": reported.bytes_sent,
                "repaired": reported.repaired_bytes,
                "isCatchingUp": reported.is_catching_up,
                "connections": reported.connections,
                "disk": [reported.free_disk_bytes, reported.total_disk_bytes],
            }
        return details

    def _page_address(self, node_id: int, reported: DescribeActivityResponse) -> str | None:
        """Where a node serves its own page. A port on all interfaces gets the host that the node advertises."""
        bound = next((port.address for port in reported.health.port_security if port.name == "http.listen"), None)
        if bound is None:
            return None

        host, _, port = bound.rpartition(":")
        if not is_wildcard((host.strip("[]"), int(port))):
            return bound

        advertised = advertised_addresses(self._image.nodes[node_id])
        return next((str(Address(name, int(port))) for name, _ in advertised), None)

    async def _changed_groups(self) -> Json:
        """The groups that are new or have changed since the last call. A group that is gone maps to None."""
        groups: dict[str, Json] = {}
        self._groups_left_out = sum(reported.groups_left_out for reported in self._activity.nodes.values())
        in_flight = {
            (queue.group_id, queue.topic, queue.index): queue.records
            for reported in self._activity.nodes.values()
            for queue in reported.in_flight
        }
        behind_s: dict[str, int] = {}
        for lag in self._lags:
            if lag.seconds is not None and self._sees(lag.topic):
                behind_s[lag.group] = max(int(lag.seconds), behind_s.get(lag.group, 0))

        async for group in self._slicer.each(self._activity.groups()):
            if not self._sees(group=group.group_id):
                continue
            if len(groups) == MAX_GROUPS:
                self._groups_left_out += 1
                continue
            groups[group.group_id] = {
                "state": group.state,
                "protocol": group.group_type,
                "behindS": behind_s.get(group.group_id),
                "members": [[member.client_id, member.client_host] for member in group.members],
                **self._offsets(group),
                **self._findings.outlook(group.group_id),
            }
            for share in group.shares:
                if self._sees(share.topic) and (topic := self._image.topics_by_name.get(share.topic)):
                    indexes = range(len(topic.partitions))
                    held = [in_flight.get((group.group_id, share.topic, index), 0) for index in indexes]
                    columns = [list(indexes), *_share_columns(share, indexes), held]
                    groups[group.group_id]["committed"][share.topic] = columns

        before = self._groups
        self._groups = groups
        gone = dict.fromkeys(before.keys() - groups.keys())
        return gone | {name: group for name, group in groups.items() if before.get(name) != group}

    def _offsets(self, group: GroupActivity) -> Json:
        """A consumer group's offsets by topic, with null where it has none, and the topics that it has dropped."""
        committed = {
            topic.name: [list(offsets), list(offsets.values())]
            for topic, offsets in readings(group, self._image)
            if self._sees(topic.name)
        }
        subscribed = set(group.subscribed)
        return {"committed": committed, "dropped": [name for name in committed if is_dropped(name, subscribed)]}

    async def _choose_topics(self) -> None:
        """Choose as many topics as fit in the picture."""
        self._topics = self._image.topics
        self._is_outdated = False
        self._touched.clear()
        self._shown.clear()
        room = MAX_PARTITIONS
        self._topics_left_out = self._partition_count = 0
        async for topic in self._slicer.each(list(self._image.topics.values())):
            if self._sees(topic.name):
                self._partition_count += 0 if self._is_internal(topic.name) else len(topic.partitions)
                room -= min(len(topic.partitions), MAX_PARTITIONS_OF_TOPIC)
                if room < 0:
                    self._topics_left_out += 1
                else:
                    self._shown[topic.id] = None

    def _topic_shown(self, topic_id: bytes) -> TopicImage | None:
        topic = self._image.topics.get(topic_id) if topic_id in self._shown else None
        return topic if topic is not None and self._sees(topic.name) else None

    def _follow(self, change: MetadataChange) -> None:
        """Mark the parts of the picture that a change of the metadata has outdated."""
        command = change.command
        match command:
            case (
                RolloverSegment() | MoveLogStart() | CompactSegment() | MoveSegment() | SetHolders() | AssignPartition()
            ):
                if command.partition < MAX_PARTITIONS_OF_TOPIC:
                    self._touched.setdefault(command.topic_id, set()).add(command.partition)
            case CreateTopic() | DeleteTopic() | CreatePartitions():
                self._is_outdated = True
            case ChangeAcls() | ImageReplaced():
                self._findings.permissions_changed()
                self._is_outdated = True
            case SetConfigs():
                self._is_outdated |= command.resource_type == ResourceType.TOPIC


def _share_columns(share: ShareOffsets, indexes: range) -> tuple[list[int | None], list[int]]:
    """A share group's start offsets, with null where it has none, and the counts of finished records after them."""
    starts = dict(zip(share.indexes, share.start_offsets, strict=True))
    done = dict(zip(share.indexes, share.done_counts, strict=True))
    return [starts.get(index) for index in indexes], [done.get(index, 0) for index in indexes]


def _sentence(text: str) -> str:
    """A part of a finding as a sentence. Control characters are escaped, or a name could reverse the text."""
    return printable(f"{text[0].upper()}{text[1:].removesuffix('.')}.") if text else ""


def _line(finding: Finding) -> str:
    return f"{_sentence(finding.what)} {_sentence(finding.advice)}".rstrip()


def _event(name: str, data: str) -> bytes:
    """Format an event for the browser's EventSource. The JSON has no line breaks."""
    return f"event: {name}\ndata: {data}\n\n".encode()
