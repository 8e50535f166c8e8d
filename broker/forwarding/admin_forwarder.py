"""Hides the moves of leaders and coordinators from admin clients, which cache much and rarely retry.

A request first waits for a move that is under way. Then this node's handler answers it. If a move has made the handler
refuse something, the request goes one hop further. ``admin_rules`` says which APIs are treated so.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from types import CoroutineType
from typing import TYPE_CHECKING, Any

from walrusmq.broker.forwarding.admin_answers import ask_again, is_refused
from walrusmq.broker.forwarding.admin_rules import ONE_GROUP, OfMember, ToCoordinators, ToLeaders
from walrusmq.broker.forwarding.stale_clients import GATEWAY_CLIENT_ID, is_past_or_next_leader
from walrusmq.broker.handlers.context import Context
from walrusmq.broker.metadata.appliers import FIRST_SEGMENT_ID
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.partitions.move_waits import MOVE_WAIT_S, wait_while
from walrusmq.broker.server.handling import CLOSE_CONNECTION, Function, Outcome, Route, when_ready
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.offset_commit import OffsetCommitResponse
from walrusmq.runtime.timing.time_slicer import Steps, run_to_end

if TYPE_CHECKING:
    from walrusmq.broker.coordination.shards import Shards

#: How long a forwarded commit may take. The member's heartbeats wait behind it.
COMMIT_TIMEOUT_S = 1.0
#: How long the commits that a client has queued behind a refused one may take to arrive.
QUEUED_COMMITS_S = 5.0
OFFSET_FETCH_KEY = 9

type Place = tuple[str, int]
"""A partition whose leader must answer a part of a request: its topic's name, and its index."""
type Forwarded = ToLeaders | ToCoordinators


def follow_moves(route: Route, rule: Forwarded | OfMember) -> None:
    """Make a route apply its API's rule."""
    serve: Callable[..., Outcome] = _serve_member if isinstance(rule, OfMember) else _serve_admin
    route.function = partial(serve, rule, route.function)
    route.long_function = partial(serve, rule, route.long_function)


async def _serve_admin(rule: Forwarded, handler: Function, request: Any, context: Context) -> Outcome:
    if not context.is_gateway:
        await _wait_for_moves(rule, request, context)

    if len(context.node.image.nodes) == 1:
        outcome = handler(request, context)
        return await outcome if type(outcome) is CoroutineType else outcome

    may_crash = context.connection.is_librdkafka and request.SCHEMA.api_key == OFFSET_FETCH_KEY
    question = _LibrdkafkaOffsets if may_crash else _Question
    return await question(rule, handler, request, context).check_in_slices(handler(request, context))


def _serve_member(rule: OfMember, handler: Function, request: Any, context: Context) -> Outcome:
    if len(context.node.image.nodes) == 1:
        return handler(request, context)

    if rule is OfMember.MAY_LEAVE and request.member_epoch < 0:
        return _serve_admin(ONE_GROUP, handler, request, context)
    if rule is not OfMember.COMMIT:
        return when_ready(handler(request, context), partial(_note_answer, request.group_id, context))

    if request.is_live:  # only our own tools send that, and they retry
        return handler(request, context)

    commit = _Commit(ONE_GROUP, handler, request, context)
    outcome = handler(request, context)
    return commit.check_in_slices(outcome) if type(outcome) is CoroutineType else when_ready(outcome, commit.check)


def _note_answer(group_id: str, context: Context, response: Outcome) -> Outcome:
    """Remember whether this connection was last sent away to find the group's coordinator."""
    connection = context.connection
    if getattr(response, "error_code", 0) == ErrorCode.NOT_COORDINATOR:
        _note_refusal(_shard_of(group_id, context), context)
    elif connection.refused_shards:
        shard = _shard_of(group_id, context)
        connection.refused_shards = {other: at_s for other, at_s in connection.refused_shards.items() if other != shard}
    return response


def _note_refusal(shard: int, context: Context) -> None:
    connection = context.connection
    connection.refused_shards = {**connection.refused_shards, shard: context.node.awake.monotonic()}


def _shard_of(group_id: str, context: Context) -> int:
    return context.node.groups().shards.log.index_of(group_id)


def _shards(rule: ToCoordinators, context: Context) -> Shards[Any]:
    return context.node.groups().shards if rule.topic == OFFSETS_TOPIC else context.node.transactions().shards


def _places(rule: Forwarded, request: Any, context: Context) -> Steps[list[Place]]:
    places: dict[Place, None] = {}
    if isinstance(rule, ToLeaders):
        for place in rule.partitions(request):
            places[place] = None
            yield
    elif rule.topic in context.node.image.topics_by_name:
        log = _shards(rule, context).log
        for key in rule.keys(request):
            places[rule.topic, log.index_of(key)] = None
            yield

    return list(places)


async def _wait_for_moves(rule: Forwarded, request: Any, context: Context) -> None:
    """The old leader's state may be stale during a move, and the new one has none yet."""
    places = await context.slicer.run(_places(rule, request, context))
    if isinstance(rule, ToLeaders):
        until_s = asyncio.get_running_loop().time() + MOVE_WAIT_S
        async for place in context.slicer.each(places):
            await wait_while(partial(context.node.led.is_changing_leader, *place), until_s)
    elif places:
        await _shards(rule, context).wait_until_settled(index for _, index in places)


class _Question:
    """One request, from just before its handler is called."""

    __slots__ = ("_applied_index", "_context", "_handler", "_request", "_rule")

    def __init__(self, rule: Forwarded, handler: Function, request: Any, context: Context) -> None:
        self._rule = rule
        self._handler: Callable[[Any, Any], Any] = handler
        self._request = request
        self._context = context
        self._applied_index = context.node.image.applied_index

    def check(self, response: Outcome) -> Outcome:
        """Pass a short response on, or complete it."""
        return self._complete(response) if run_to_end(is_refused(self._request, response)) else response

    async def check_in_slices(self, outcome: Outcome) -> Outcome:
        """Like `check`, for a response of any size.

        The completion is returned, and so gets a task of its own. This task may hold the node's one turn to build a
        large response, which the forwarded request may need.
        """
        response = await outcome if type(outcome) is CoroutineType else outcome
        return self._complete(response) if await self._is_refused(response) else response

    async def _is_refused(self, response: Outcome) -> bool:
        return await self._context.slicer.run(is_refused(self._request, response))

    async def _complete(self, response: Outcome) -> Outcome:
        context = self._context
        node = context.node
        if not self._may_forward() or not await self._has_moved():
            return response

        if context.connection.software == GATEWAY_CLIENT_ID:  # there is no second hop, but the asking node retries
            await node.proposer.others_have_applied()
            return response

        if context.is_gateway:  # its handler has made the first try
            return await self._retry(self._handler, response)

        if not node.reads().has_room(context):
            return response

        node.metrics.forwarded[type(self._request).__name__.removesuffix("Request"),] += 1
        response = await ask_again(node.reads().forward, self._request, response, context)
        return await self._retry(node.reads().forward, response)

    async def _retry(self, forward: Callable[[Any, Context], Awaitable[Any]], response: Outcome) -> Outcome:
        """Ask once more if two nodes have disagreed about a coordinator. `Scatter` retries for leaders itself."""
        if isinstance(self._rule, ToLeaders) or not await self._is_refused(response):
            return response

        await self._context.node.proposer.others_have_applied()
        return await ask_again(forward, self._request, response, self._context)

    def _may_forward(self) -> bool:
        node = self._context.node
        if getattr(self._request, "is_direct", False):
            return False
        return node.store.resources.lease.is_valid

    async def _has_moved(self) -> bool:
        """Whether a move explains the refusal. A failing disk or an outage gives the same error codes."""
        slicer = self._context.slicer
        async for place in slicer.each(await slicer.run(_places(self._rule, self._request, self._context))):
            if self._has_place_moved(*place):
                return True
        return False

    def _has_place_moved(self, topic_name: str, index: int) -> bool:
        node = self._context.node
        topic = node.image.topics_by_name.get(topic_name)
        if topic is None or not 0 <= index < len(topic.partitions):
            return False

        partition = topic.partitions[index]
        if not node.image.has_leader(partition):
            return False
        if self._context.is_gateway or node.led.leads(partition):  # it can only have moved during this request
            return node.image.applied_index != self._applied_index

        if is_past_or_next_leader(node, topic, index):
            return True

        # After a restart or a failover, this node can't tell whether it has led the partition.
        has_rolled = partition.open.id > FIRST_SEGMENT_ID
        return has_rolled and not node.led.moves.is_intact_since(topic.id, index, topic.epoch_floor)


class _LibrdkafkaOffsets(_Question):
    """An OffsetFetch of librdkafka, whose admin client crashes on NOT_COORDINATOR.

    A stopping node can't always forward. It closes the connection then, which it is about to do anyway.
    """

    __slots__ = ()

    async def _complete(self, response: Outcome) -> Outcome:
        response = await super()._complete(response)
        node = self._context.node
        is_stopping = node.led.moves.is_redirecting or node.fetches.is_ending_waits
        return CLOSE_CONNECTION if is_stopping and await self._is_refused(response) else response


class _Commit(_Question):
    """A commit. Admin clients send theirs without a membership, and never look for the new coordinator.

    A consumer without a membership can't be told from them, and pays for one more hop until it reconnects.
    After NOT_COORDINATOR, the client commits at the new coordinator. Older commits that are still queued on this
    connection could overwrite those offsets, so they are refused too. For a member, that lasts until this node answers
    its heartbeat again. Others send none, so their refusals end after `QUEUED_COMMITS_S`.

    A closing aiokafka consumer never looks for the new coordinator either. So if that is only slow, a member which
    may be aiokafka is told to repeat its commit here. Its next heartbeat sends it on.
    """

    __slots__ = ()

    async def _complete(self, response: Outcome) -> Outcome:
        context = self._context
        shard = _shard_of(self._request.group_id, context)
        if self._may_be_queued(shard):
            return response
        if self._follows_stalled_commit():
            return await context.slicer.run(_ask_to_repeat(response))

        try:
            async with asyncio.timeout(None if context.is_gateway else COMMIT_TIMEOUT_S):
                response = await super()._complete(response)
        except TimeoutError:
            context.node.reads().forget(context.connection)  # so that a link can't deliver the commit later
            if self._may_be_aiokafkas():
                context.connection.stalled_commit_s = context.node.awake.monotonic()
                return await context.slicer.run(_ask_to_repeat(response))

        if await self._is_refused(response):
            _note_refusal(shard, context)
        return response

    def _may_be_aiokafkas(self) -> bool:
        """aiokafka doesn't name its software."""
        return self._request.generation_id_or_member_epoch >= 0 and not self._context.connection.software

    def _follows_stalled_commit(self) -> bool:
        """If each queued commit waited in turn, the heartbeat behind them could come too late."""
        stalled_s = self._context.connection.stalled_commit_s
        is_recent = stalled_s is not None and self._context.node.awake.monotonic() - stalled_s < COMMIT_TIMEOUT_S
        return is_recent and self._may_be_aiokafkas()

    def _may_be_queued(self, shard: int) -> bool:
        """Whether the client may have sent this commit before it was told of a refusal."""
        refused_s = self._context.connection.refused_shards.get(shard)
        if refused_s is None:
            return False

        is_of_member = self._request.generation_id_or_member_epoch >= 0
        return is_of_member or self._context.node.awake.monotonic() - refused_s < QUEUED_COMMITS_S


def _ask_to_repeat(response: Outcome) -> Steps[Outcome]:
    """Turn an OffsetCommit's refusals into an error that clients retry at the same node."""
    assert isinstance(response, OffsetCommitResponse)
    for topic in response.topics:
        for partition in topic.partitions:
            if partition.error_code == ErrorCode.NOT_COORDINATOR:
                partition.error_code = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
            yield

    return response
