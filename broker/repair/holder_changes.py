"""The two steps that change a sealed segment's holders or its generation: nodes confirm a copy, and a command says so.

Repair, moves, compaction and salvage all take them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any

from walrusmq.broker.metadata.commands import COPIES_LEVEL, CompactSegment, Confirmation, MoveSegment, SetHolders
from walrusmq.broker.metadata.image import StaleMove
from walrusmq.broker.metadata.transaction_facts import command_aborts
from walrusmq.broker.repair.transfers import ANSWER_S, find_sealed, name_of
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import KafkaError, RequestTimedOut
from walrusmq.protocol.messages.internal.copy_segment import CopySegmentRequest
from walrusmq.protocol.messages.internal.hold_segment import HoldSegmentRequest

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import CallPeer
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.repair.transfers import Transfers
    from walrusmq.segments.sealed.local_segments import LocalSegment
    from walrusmq.segments.segment import SealedSegment

ASK_TIMEOUT_MS = 2 * ANSWER_S * 1000 + 3000

Answers = dict[int, "Confirmation | KafkaError"]
"""By node."""


class HolderChanges:
    """``current`` is always the segment as the change found it. Used on the event loop."""

    def __init__(self, parts: NodeParts, transfers: Transfers, call_peer: CallPeer) -> None:
        self._me = parts.me
        self._image = parts.image
        self._proposer = parts.proposer
        self._call_peer = call_peer
        self._can_transfer: dict[int, tuple[int, bool]] = {}
        """By node, with its incarnation."""
        self.transfers = transfers

    def own_confirmation(self) -> Answers:
        """For a log that this node has synced and keeps."""
        return {self._me.node_id: Confirmation(node_id=self._me.node_id, incarnation=self._me.incarnation)}

    async def can_transfer(self, node_id: int) -> bool:
        """Whether a live node knows the requests of a transfer. Raises RequestTimedOut.

        An earlier release would close the connection. It registers like a node that holds the feature level back, so
        such a node is asked, with a request that both know.
        """
        node = self._image.nodes[node_id]
        if node.highest_feature_level >= COPIES_LEVEL:
            return True
        if self._can_transfer.get(node_id, (None, False))[0] != node.incarnation:
            try:
                await self._call_peer(node_id, CopySegmentRequest(), ASK_TIMEOUT_MS)
            except TransportError as error:
                raise RequestTimedOut(f"node {node_id} can't be reached: {error}") from error
            except KafkaError:
                self._can_transfer[node_id] = node.incarnation, False
            else:
                self._can_transfer[node_id] = node.incarnation, True
        return self._can_transfer[node_id][1]

    async def ask(
        self, current: LocalSegment, nodes: Sequence[int], new: SealedSegment | None = None, *,
        must_verify: bool = False,
    ) -> Answers:  # fmt: skip
        """Ask nodes to hold the segment, or its ``new`` generation, which this node has written."""
        segment = new or current.segment
        request = HoldSegmentRequest(
            **name_of(current)._asdict(),
            version=current.segment.version,
            generation=segment.generation,
            size_bytes=segment.size_bytes,
            max_timestamp=segment.max_timestamp,
            applied_index=self._image.applied_index,
            must_verify=must_verify,
        )
        return dict(zip(nodes, await asyncio.gather(*(self._ask(each, request) for each in nodes)), strict=True))

    async def _ask(self, node_id: int, request: HoldSegmentRequest) -> Confirmation | KafkaError:
        node = self._image.nodes.get(node_id)
        confirmation = Confirmation(node_id=node_id, incarnation=-1 if node is None else node.incarnation)
        here = partial(self.transfers.hold, asker=node_id)
        while self._image.is_current(node_id, confirmation.incarnation):
            if not request.size_bytes:
                return confirmation
            try:
                response = await self._call_peer(node_id, request, ASK_TIMEOUT_MS, here)
            except TransportError as error:
                return RequestTimedOut(f"it can't be reached: {error}")
            except KafkaError as error:
                return error
            if response.is_held:
                return confirmation
        return RequestTimedOut("it has stopped")

    async def begin_generation(self, current: LocalSegment) -> tuple[LocalSegment, int]:
        """The segment as it is now, and the number for a new log, which is kept until it changes. Raises KafkaError.

        The number is the index in the metadata log, so that two leaders never use one name for different bytes.
        """
        name, image = name_of(current), self._image
        last = max(self.transfers.kept_generations(name) | {current.segment.generation})
        if image.feature_level >= COPIES_LEVEL and image.applied_index <= last:
            # an attempt at this index has failed: a new version refuses its command, if that still arrives
            await self.record(current, current.segment.members)
            current = replace(current, segment=replace(current.segment, version=current.segment.version + 1))
        if find_sealed(image, name) != current:
            raise StaleMove(f"segment {name.segment_id} has changed")
        generation = max(last + 1, image.applied_index if image.feature_level >= COPIES_LEVEL else 0)
        self.transfers.keep(current, generation)
        return current, generation

    async def record(
        self, current: LocalSegment, holders: Iterable[int], answers: Mapping[int, Confirmation | KafkaError] = {},
        new: SealedSegment | None = None, *, stored_key: str | None = None,
    ) -> None:  # fmt: skip
        """Record the segment's holders. Without any, it leaves the chain, unless it is stored.

        Raises StaleMove or StaleCompaction if the segment has changed, and other KafkaErrors. The command may still
        take effect after those.
        """
        name, segment, holders = name_of(current)._asdict(), new or current.segment, list(holders)
        confirmed = [answer for each in holders if isinstance(answer := answers.get(each), Confirmation)]
        log: dict[str, Any] = {
            "generation": segment.generation,
            "size_bytes": segment.size_bytes,
            "max_timestamp": segment.max_timestamp,
            "max_timestamp_offset": segment.max_timestamp_offset,
            "abort_count": segment.abort_count,
            "crossing_aborts": command_aborts(segment.crossing_aborts),
        }
        if self._image.feature_level >= COPIES_LEVEL:
            command = SetHolders(**name, **log, version=current.segment.version, holders=holders)
            command.confirmed_by, command.stored_key = confirmed, stored_key
            await self._proposer.propose_batched(command)
        elif new is not None:
            written_by = self._me.node_id if current.segment.size_bytes else -1
            await self._proposer.propose(CompactSegment(**name, **log, written_by=written_by))
        else:  # each segment has one holder
            move = MoveSegment(**name, generation=segment.generation, source=segment.members[0])
            move.target, move.target_incarnation = confirmed[0].node_id, confirmed[0].incarnation
            await self._proposer.propose(move)


def refusals(answers: Answers) -> str:
    """Why nodes haven't confirmed."""
    return "; ".join(f"node {each}: {answer}" for each, answer in answers.items() if isinstance(answer, KafkaError))
