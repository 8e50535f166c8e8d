"""Changes a sealed segment's *holders* (the nodes with a replica) or its *generation* (the version of its log file).

Repair, moves and compaction all use the same two steps. First, `HolderChanges.ask` has nodes copy the segment and
confirm that. Then `HolderChanges.record_move` checks that the result is safe, and writes it to the metadata log.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from walrusmq.broker.metadata.commands import Confirmation, MergedPiece, SetHolders
from walrusmq.broker.metadata.image import StaleMove, TopicImage
from walrusmq.broker.metadata.transaction_facts import command_aborts
from walrusmq.broker.placement.safety import Safety
from walrusmq.broker.repair.segment_names import SegmentName, find_sealed, name_of
from walrusmq.broker.repair.transfers import ASK_TIMEOUT_MS
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import BrokerNotAvailable, KafkaError, ReplicaNotAvailable, RequestTimedOut
from walrusmq.protocol.messages.internal.hold_segment import HoldSegmentRequest

if TYPE_CHECKING:
    from walrusmq.broker.cluster.peer_handlers import CallPeer
    from walrusmq.broker.node_parts import NodeParts
    from walrusmq.broker.placement.relief import ReplicaMove
    from walrusmq.broker.repair.transfers import Transfers
    from walrusmq.segments.log_config import LogConfig
    from walrusmq.segments.sealed.local_segments import LocalSegment
    from walrusmq.segments.segment import SealedSegment

type Answers = dict[int, Confirmation | KafkaError]
"""Each node's confirmation or refusal, by node id."""
TRANSIENT_ERRORS = (RequestTimedOut, BrokerNotAvailable, ReplicaNotAvailable)
"""The node is unreachable, isn't ready, or can't reach its source. That says nothing about its replica or its disk."""


class HolderChanges:
    """Asks nodes to copy a sealed segment, and records the new holders.

    ``current`` is always the segment as the caller found it. If it has changed meanwhile, the command is refused.
    """

    def __init__(
        self,
        parts: NodeParts,
        transfers: Transfers,
        call_peer: CallPeer,
        log_config: Callable[[TopicImage], LogConfig],
    ) -> None:
        self._log_config = log_config
        self._me = parts.me
        self._image = parts.image
        self._proposer = parts.proposer
        self._call_peer = call_peer
        self.transfers = transfers

    def own_confirmation(self) -> Answers:
        """Return this node's own confirmation, for a log that it writes and syncs itself."""
        return {self._me.node_id: Confirmation(node_id=self._me.node_id, incarnation=self._me.incarnation)}

    async def ask(
        self,
        current: LocalSegment,
        nodes: Sequence[int],
        new: SealedSegment | None = None,
        *,
        must_verify: bool = False,
        merged: Sequence[SealedSegment] = (),
    ) -> Answers:
        """Ask nodes to hold the segment, or its ``new`` generation, which this node has written.

        ``merged`` are the earlier segments that the new generation includes.
        """
        segment = new or current.segment
        request = HoldSegmentRequest(
            **name_of(current)._asdict(),
            version=current.segment.version,
            generation=segment.generation,
            size_bytes=segment.size_bytes,
            max_timestamp=segment.max_timestamp,
            applied_index=self._image.applied_index,
            must_verify=must_verify,
            merged_from=merged[0].id if merged else 0,
        )

        answers = await asyncio.gather(*(self._ask(node_id, request) for node_id in nodes))
        return dict(zip(nodes, answers, strict=True))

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

    async def move(self, move: ReplicaMove) -> None:
        """Move one replica to another node, unless the segment has changed. Raises KafkaError.

        The old replica is dropped only after all other holders have confirmed theirs.
        """
        current = find_sealed(self._image, SegmentName(move.topic_id, move.partition, move.segment_id))
        if current is None or move.source not in current.segment.holders or move.target in current.segment.holders:
            return

        holders = [move.target if node_id == move.source else node_id for node_id in current.segment.holders]
        if not self.is_safe(current, holders, answers={}):
            return

        answers = await self.ask(current, holders)
        if find_sealed(self._image, name_of(current)) != current:
            return
        if reasons := refusals(answers):
            raise ReplicaNotAvailable(reasons)
        await self.record_move(current, holders, answers)

    def is_safe(
        self, current: LocalSegment, holders: Sequence[int], answers: Answers, merged: Sequence[SealedSegment] = ()
    ) -> bool:
        """Whether `Safety` allows these holders, for the segment and for each that is ``merged`` into it.

        A present holder counts unless it has refused for a lasting reason.
        """
        topic = self._image.topics[current.topic_id]
        safety = Safety(self._image, topic.partitions[current.index], self._log_config(topic))

        failed = {node_id for node_id, answer in answers.items() if isinstance(answer, KafkaError)}
        refusing = {node_id for node_id in failed if not isinstance(answers[node_id], TRANSIENT_ERRORS)}
        pieces = [piece for piece in (*merged, current.segment) if piece.size_bytes]
        return all(safety.allows(set(piece.holders) - refusing, holders) for piece in pieces)

    async def record_move(
        self,
        current: LocalSegment,
        holders: Sequence[int],
        answers: Answers,
        new: SealedSegment | None = None,
        *,
        stored_key: str | None = None,
        merged: Sequence[SealedSegment] = (),
    ) -> None:
        """Like `record`, for every change that may drop a good replica. ``new`` is a compacted generation.

        Raises ReplicaNotAvailable if the segment would be less safe, as when a node has died during the copy.
        """
        if not self.is_safe(current, holders, answers, merged):
            raise ReplicaNotAvailable(f"on the nodes {list(holders)} it would have fewer replicas or racks than now")

        is_compaction = new is not None
        await self.record(
            current, holders, answers, new, stored_key=stored_key, is_compaction=is_compaction, merged=merged
        )

    async def begin_generation(self, current: LocalSegment) -> tuple[LocalSegment, int]:
        """Reserve a generation number for a new log. Returns the updated segment and that number. Raises KafkaError.

        The number is the index in the metadata log, so that two leaders never use one name for different bytes.
        """
        name = name_of(current)
        image = self._image
        last = max(self.transfers.kept.generations(name) | {current.segment.generation})
        if image.applied_index <= last:
            # An earlier attempt has used this number. Record the same holders again, which advances the log index. It
            # also raises the segment's version, so the earlier attempt's command is refused if it still arrives.
            await self.record(current, current.segment.holders)
            current = replace(current, segment=replace(current.segment, version=current.segment.version + 1))

        if find_sealed(image, name) != current:
            raise StaleMove(f"segment {name.segment_id} has changed")
        generation = max(last + 1, image.applied_index)
        self.transfers.kept.keep(current, generation)

        await self.transfers.local.run(name, lambda: None)  # an abandoned log with this number may be being removed
        return current, generation

    async def record(
        self,
        current: LocalSegment,
        holders: Iterable[int],
        answers: Mapping[int, Confirmation | KafkaError] = {},
        new: SealedSegment | None = None,
        *,
        stored_key: str | None = None,
        is_compaction: bool = False,
        merged: Sequence[SealedSegment] = (),
    ) -> None:
        """Record the segment's holders. With no holders, the segment is removed, unless it is in the object store.

        Raises StaleMove or StaleCompaction if the segment has changed, and other KafkaErrors. The command may still
        take effect after any of the other errors.
        """
        segment = new or current.segment
        holders = list(holders)
        confirmed = [answer for node_id in holders if isinstance(answer := answers.get(node_id), Confirmation)]

        command = SetHolders(
            **name_of(current)._asdict(),
            version=current.segment.version,
            holders=holders,
            confirmed_by=confirmed,
            stored_key=stored_key,
            generation=segment.generation,
            size_bytes=segment.size_bytes,
            max_timestamp=segment.max_timestamp,
            max_timestamp_offset=segment.max_timestamp_offset,
            abort_count=segment.abort_count,
            crossing_aborts=command_aborts(segment.crossing_aborts),
            is_compaction=is_compaction,
            merged=[MergedPiece(segment_id=piece.id, version=piece.version) for piece in merged],
            merged_epochs=[span.epoch for span in segment.epochs] if merged else [],
        )
        await self._proposer.propose_batched(command)


def refusals(answers: Answers) -> str:
    """Why nodes haven't confirmed."""
    return "; ".join(
        f"node {node_id}: {answer}" for node_id, answer in answers.items() if isinstance(answer, KafkaError)
    )
