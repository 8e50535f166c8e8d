"""Forwards ShareFetch and ShareAcknowledge to the partitions' leaders.

The gateway holds the client's share session, and opens a further session with each leader.

A leader locks the records that it returns. So the gateway can neither drop a leader's response, nor keep it for a later
request, because the locks could expire meanwhile. When one node has records, the other nodes are told to stop waiting,
and all answers go into the same response.
"""

import asyncio
from abc import ABC, abstractmethod
from collections import defaultdict
from functools import partial
from typing import Any, ClassVar

from walrusmq.broker.forwarding.stale_clients import GATEWAY_CLIENT_ID
from walrusmq.broker.gateway.by_partition import by_topic
from walrusmq.broker.gateway.context import GatewayContext, NodeSession, RelayedSessions, replace_fields
from walrusmq.broker.gateway.fetch import MAX_RESPONSE_BYTES
from walrusmq.broker.gateway.link import NoResponse, header
from walrusmq.broker.handlers.fetch import MAX_WAIT_MS
from walrusmq.broker.handlers.share_fetch import ERROR_WAIT_MS
from walrusmq.broker.handlers.steps.share_requests import RECORD_LIMIT, ShareRequest, entries_of, session_of
from walrusmq.broker.server.handling import API_VERSIONS_KEY
from walrusmq.broker.settings import group_configs
from walrusmq.broker.shares.sessions import (
    CLOSING_EPOCH,
    OPENING_EPOCH,
    MemberSession,
    PartitionKey,
    Sessions,
    next_epoch,
)
from walrusmq.protocol.errors import (
    InvalidRecordState,
    KafkaError,
    NotLeaderOrFollower,
    RequestTimedOut,
    ShareSessionNotFound,
)
from walrusmq.protocol.messages import share_acknowledge, share_fetch
from walrusmq.runtime.timing.time_slicer import Steps
from walrusmq.runtime.work.tasks import start_task

#: A fetch for fewer records than there are leaders can't ask all leaders at once, or it might get too many records. It
#: waits this long for each leader in turn.
WAIT_PER_LEADER_MS = 50

type _Verdicts = dict[PartitionKey, list[Any]]
"""The batches of acknowledgements for each partition."""


async def forward(request: ShareRequest, context: GatewayContext) -> Any:
    """Forward a ShareFetch or ShareAcknowledge request."""
    relay = _FetchRelay if isinstance(request, share_fetch.ShareFetchRequest) else _AcknowledgeRelay
    sessions = context.share_sessions
    connection = context.connection

    try:
        try:
            session = await context.slicer.run(session_of(request, sessions, context))
        finally:
            connection.when_closed(partial(_close_all, sessions, connection))
        if session.connection is not connection:
            raise ShareSessionNotFound("the member's share session belongs to another connection")
    except KafkaError as error:
        return relay.new_response(error_code=error.code, error_message=str(error))

    if request.share_session_epoch == CLOSING_EPOCH:
        sessions.close(session)
    return await relay(request, session, context).answer()


def _close_all(sessions: Sessions[RelayedSessions], connection: object) -> None:
    """Close a connection's share sessions. The leaders release its records when the gateway disconnects from them."""
    for session in sessions.of_connection(connection):
        sessions.close(session)


class _Relay(ABC):
    """What both APIs do: split a request's acknowledgements among the leaders, and merge their responses."""

    new_topic: ClassVar[Any]
    new_partition: ClassVar[Any]
    new_response: ClassVar[Any]
    new_topic_result: ClassVar[Any]
    new_result: ClassVar[Any]
    new_leader: ClassVar[Any]
    """These build the parts of the API's request and response."""

    def __init__(self, request: Any, session: MemberSession[RelayedSessions], context: GatewayContext) -> None:
        self._request = request
        self._session = session
        self._context = context
        self._is_closing = request.share_session_epoch == CLOSING_EPOCH
        self._verdicts: dict[int, _Verdicts] = defaultdict(dict)
        self._results: dict[PartitionKey, Any] = {}
        self._has_news = False
        """Whether a node has answered a fetch with records or an error."""

    async def answer(self) -> Any:
        run = self._context.slicer.run
        await run(self._route())
        await self._ask_leaders()
        return await run(self._response())

    def _route(self) -> Steps[None]:
        """Find the leader of each acknowledged partition."""
        nodes = self._session.own.nodes
        upstreams = self._context.links.upstreams
        led = self._context.node.led
        for node_id in [node_id for node_id, session in nodes.items() if not self._is_open(node_id, session)]:
            del nodes[node_id]

        for key, batches in entries_of(self._request):
            if batches:
                segment = upstreams.open_segment(*key)
                if segment is None:
                    self._refuse(key, led.why_not_led(*key))
                elif segment.leader not in nodes:
                    self._refuse(key, InvalidRecordState("the member holds no records of this partition's leader"))
                else:
                    self._verdicts[segment.leader].setdefault(key, []).extend(batches)
            yield

    def _is_open(self, node_id: int, session: NodeSession) -> bool:
        return session.link.failure is None and session.link is self._context.links.to(node_id)

    async def _ask_leaders(self) -> None:
        nodes = self._verdicts.keys() | (self._session.own.nodes.keys() if self._is_closing else set())
        await self._ask(dict.fromkeys(nodes, 0), 0)

    async def _ask(self, max_records: dict[int, int], wait_ms: int) -> None:
        """Send a request to each node in ``max_records``, and merge all responses."""
        if len(max_records) == 1:
            node_id, count = next(iter(max_records.items()))
            await self._ask_node(node_id, count, wait_ms)
            return

        asking = {
            start_task(self._ask_node(node_id, count, wait_ms)): node_id for node_id, count in max_records.items()
        }
        waiting = set(asking)
        try:
            while waiting and not self._has_news:
                _, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            if wait_ms > 0:
                for task in waiting:  # a node ends a forwarded fetch when another request follows
                    link = self._context.links.to(asking[task])
                    link.send([header(API_VERSIONS_KEY, 0, GATEWAY_CLIENT_ID)], lambda _: None)
            await asyncio.gather(*asking)
        finally:
            for task in asking:
                task.cancel()

    async def _ask_node(self, node_id: int, max_records: int, wait_ms: int) -> None:
        run = self._context.slicer.run
        nodes = self._session.own.nodes
        session = nodes.get(node_id)
        if session is None:
            session = nodes[node_id] = NodeSession(self._context.links.to(node_id))

        verdicts = self._verdicts.pop(node_id, {})
        request = await run(self._request_for(node_id, session, verdicts))
        response = await self._send(node_id, request, max_records, wait_ms)

        if isinstance(response, NoResponse) or response.error_code:
            nodes.pop(node_id, None)
            await run(self._merge_failure(node_id, verdicts, response))
        else:
            session.epoch = next_epoch(session.epoch)
            await run(self._merge(response))

    async def _send(self, node_id: int, request: Any, max_records: int, wait_ms: int) -> Any:
        """The limits apply only to a request that acquires records."""
        return await self._context.ask(node_id, request)

    def _request_for(self, node_id: int, session: NodeSession, verdicts: _Verdicts) -> Steps[Any]:
        epoch = CLOSING_EPOCH if self._is_closing else session.epoch
        request = replace_fields(self._request, share_session_epoch=epoch)

        entries = (
            (key, self.new_partition(partition_index=key[1], acknowledgement_batches=batches))
            for key, batches in verdicts.items()
        )
        request.topics = yield from by_topic(entries, _with_id(self.new_topic))
        return request

    def _merge(self, response: Any) -> Steps[None]:
        for topic in response.responses:
            for data in topic.partitions:
                self._merge_partition(self._result((topic.topic_id, data.partition_index)), data)
                yield

    def _merge_partition(self, result: Any, data: Any) -> None:
        result.error_code = data.error_code
        result.error_message = data.error_message

    def _merge_failure(self, node_id: int, verdicts: _Verdicts, response: Any) -> Steps[None]:
        may_have_arrived = isinstance(response, NoResponse) and response.was_sent
        error_class = RequestTimedOut if may_have_arrived else InvalidRecordState
        error = error_class(_why_failed(node_id, response))

        for key in verdicts:
            self._refuse(key, error)
            yield

    def _result(self, key: PartitionKey) -> Any:
        if key not in self._results:
            self._results[key] = self.new_result(partition_index=key[1])
        return self._results[key]

    @abstractmethod
    def _refuse(self, key: PartitionKey, error: KafkaError) -> None:
        """Answer a partition's acknowledgements with an error."""

    def _response(self) -> Steps[Any]:
        if self._request.share_session_epoch == OPENING_EPOCH:
            for key in list(self._session.partitions):
                self._result(key)
                yield

        for result in self._results.values():
            if NotLeaderOrFollower.code in (result.error_code, getattr(result, "acknowledge_error_code", 0)):
                result.current_leader = self.new_leader(leader_id=-1, leader_epoch=-1)  # no hint
            yield

        node = self._context.node
        configs = node.image.group_configs.get(self._session.group_id, {})
        return self.new_response(
            acquisition_lock_timeout_ms=group_configs.number("share.record.lock.duration.ms", configs, node.settings),
            responses=(yield from by_topic(self._results.items(), _with_id(self.new_topic_result))),
        )


class _AcknowledgeRelay(_Relay):
    """Relays a ShareAcknowledge."""

    new_topic = share_acknowledge.AcknowledgeTopic
    new_partition = share_acknowledge.AcknowledgePartition
    new_response = share_acknowledge.ShareAcknowledgeResponse
    new_topic_result = share_acknowledge.ShareAcknowledgeTopicResponse
    new_result = share_acknowledge.PartitionData
    new_leader = share_acknowledge.LeaderIdAndEpoch

    def _refuse(self, key: PartitionKey, error: KafkaError) -> None:
        result = self._result(key)
        result.error_code = error.code
        result.error_message = str(error)


class _FetchRelay(_Relay):
    """Relays a ShareFetch. It also keeps each leader's session up to date, and acquires records."""

    new_topic = share_fetch.FetchTopic
    new_partition = share_fetch.FetchPartition
    new_response = share_fetch.ShareFetchResponse
    new_topic_result = share_fetch.ShareFetchableTopicResponse
    new_result = staticmethod(partial(share_fetch.PartitionData, records=b""))
    new_leader = share_fetch.LeaderIdAndEpoch

    def __init__(self, request: Any, session: MemberSession[RelayedSessions], context: GatewayContext) -> None:
        super().__init__(request, session, context)
        self._acquires = not (self._is_closing or request.is_renew_ack)
        self._wanted: dict[int, set[PartitionKey]] = defaultdict(set)
        self._has_failed = False
        """Whether some partition doesn't exist, or the request to its leader has failed."""

    def _route(self) -> Steps[None]:
        """Also find the leader of each partition in the session."""
        yield from super()._route()
        if not self._acquires:
            return

        for key in list(self._session.partitions):
            segment = self._context.links.upstreams.open_segment(*key)
            if segment is None:
                self._fail(key, self._context.node.led.why_not_led(*key))
            else:
                self._wanted[segment.leader].add(key)
            yield

    async def _ask_leaders(self) -> None:
        if self._acquires:
            await self._acquire()
        else:
            await super()._ask_leaders()

    async def _acquire(self) -> None:
        request = self._request
        now_s = asyncio.get_running_loop().time
        own = self._session.own
        wait_ms = min(request.max_wait_ms, MAX_WAIT_MS) if request.min_bytes > 0 else 0
        until_s = now_s() + wait_ms / 1000

        leaders = sorted(self._wanted)
        has_changes = [
            node_id for node_id, session in own.nodes.items() if session.partitions and node_id not in leaders
        ]
        others = dict.fromkeys([*self._verdicts, *has_changes], 0)
        if self._results:
            wait_ms = 0

        if not (request.share_acquire_mode == RECORD_LIMIT and 0 < request.max_records < len(leaders)):
            await self._ask(others | self._divide(leaders), wait_ms)
        else:
            asked = 0
            while asked < len(leaders) or (now_s() < until_s and not self._has_failed):
                leader_wait_ms = (
                    0 if asked < len(leaders) else min(WAIT_PER_LEADER_MS, round((until_s - now_s()) * 1000) + 1)
                )
                chosen = [leaders[(own.shift + place) % len(leaders)] for place in range(request.max_records)]
                own.shift += len(chosen)
                await self._ask(others | dict.fromkeys(chosen, 1), leader_wait_ms)
                asked += len(chosen)
                others = {}
                if self._has_news or self._session.is_closed:
                    break

        if not self._has_news and (self._has_failed or not leaders):
            pause_s = min(until_s - now_s(), ERROR_WAIT_MS / 1000) if self._has_failed else until_s - now_s()
            await asyncio.sleep(min(pause_s, 1.0))

    def _divide(self, leaders: list[int]) -> dict[int, int]:
        """Divide ``max_records`` among the leaders. The remainder goes to different leaders each time."""
        total = max(self._request.max_records, 0)
        own = self._session.own
        own.shift += 1
        count = len(leaders)
        shares = {node_id: (total + (own.shift + place) % count) // count for place, node_id in enumerate(leaders)}
        return {node_id: max(share, min(total, 1)) for node_id, share in shares.items()}

    async def _send(self, node_id: int, request: Any, max_records: int, wait_ms: int) -> Any:
        if self._acquires:
            request.max_records = max_records
            request.max_wait_ms = wait_ms if max_records else 0
        return await super()._send(node_id, request, max_records, wait_ms)

    def _request_for(self, node_id: int, session: NodeSession, verdicts: _Verdicts) -> Steps[Any]:
        wanted = self._wanted.get(node_id, set()) if self._acquires else session.partitions
        added: _Verdicts = {key: [] for key in wanted - session.partitions}
        forgotten = (session.partitions | verdicts.keys()) - wanted
        session.partitions = wanted

        request = yield from super()._request_for(node_id, session, added | verdicts)
        entries = ((key, key[1]) for key in forgotten)
        request.forgotten_topics_data = yield from by_topic(entries, _with_id(share_fetch.ForgottenTopic))

        limits = request.max_bytes, self._context.bytes_per_client(), MAX_RESPONSE_BYTES
        request.max_bytes = -(-min(limits) // max(len(self._wanted), 1))
        return request

    def _merge_partition(self, result: Any, data: Any) -> None:
        super()._merge_partition(result, data)
        result.records = data.records
        result.acquired_records = data.acquired_records
        if data.acknowledge_error_code:
            result.acknowledge_error_code = data.acknowledge_error_code
            result.acknowledge_error_message = data.acknowledge_error_message

        self._has_news |= bool(data.acquired_records or data.error_code or data.acknowledge_error_code)

    def _merge_failure(self, node_id: int, verdicts: _Verdicts, response: Any) -> Steps[None]:
        yield from super()._merge_failure(node_id, verdicts, response)

        error = NotLeaderOrFollower(_why_failed(node_id, response))
        for key in self._wanted.get(node_id, ()):
            self._fail(key, error)
            yield

    def _refuse(self, key: PartitionKey, error: KafkaError) -> None:
        result = self._result(key)
        result.acknowledge_error_code = error.code
        result.acknowledge_error_message = str(error)

    def _fail(self, key: PartitionKey, error: KafkaError) -> None:
        result = self._result(key)
        result.error_code = error.code
        result.error_message = str(error)
        self._has_failed = True


def _why_failed(node_id: int, response: Any) -> str:
    return response.reason if isinstance(response, NoResponse) else f"node {node_id} refused: {response.error_message}"


def _with_id(new_topic: Any) -> Any:
    return lambda topic_id, partitions: new_topic(topic_id=topic_id, partitions=partitions)
