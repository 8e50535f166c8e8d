"""Forwards each schema registry request to the leader of ``_schemas``, which answers it and stores its changes."""

import asyncio
import json
import logging
from typing import TYPE_CHECKING, Any

from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.coordination.shards import Shards
from walrusmq.broker.coordination.state_log import StateLog, StateTopic, UnknownOutcome
from walrusmq.broker.metadata.changes import MetadataChange
from walrusmq.broker.metadata.floors import last_loss
from walrusmq.broker.metadata.topics import SCHEMAS_TOPIC
from walrusmq.broker.pacing.throttle import Throttle
from walrusmq.broker.registry.call import Call, Text
from walrusmq.broker.registry.errors import Code, Refused
from walrusmq.broker.registry.parsing import Parser
from walrusmq.broker.registry.records import RawRecords
from walrusmq.broker.registry.routes import Route, route_of
from walrusmq.broker.registry.shard import RegistryShard
from walrusmq.consensus.transport.errors import NotSent, OutcomeUnknown
from walrusmq.protocol.errors import ErrorCode, KafkaError, NotCoordinator
from walrusmq.protocol.messages.internal.ask_registry import AskRegistryRequest, AskRegistryResponse
from walrusmq.runtime.timing.backoff import Backoff
from walrusmq.runtime.timing.time_slicer import batches

if TYPE_CHECKING:
    from walrusmq.broker.handlers.context import Services
    from walrusmq.broker.node_parts import NodeParts

logger = logging.getLogger("walrusmq.registry")

#: The time limit for the leader's work on a request, and for the whole request including forwarding and retries.
ANSWER_TIMEOUT_S = 25.0
REQUEST_TIMEOUT_S = 28.0
#: The pauses between the attempts to reach the leader.
FIRST_PAUSE_S = 0.005
LONGEST_PAUSE_S = 0.1
FORMER_LEADER_S = 0.5
"""How long a request still waits for a node that is no longer the leader. Its answer may be on the way."""
MAX_ANSWER_BYTES = 8 << 20
MAX_LISTS_AT_ONCE = 4
"""How many list responses may be encoded at once. Each may grow to `MAX_ANSWER_BYTES`."""
#: Long bodies are throttled to a tenth of the event loop's time. Each MiB takes about 30 ms, with its response.
LONG_BODY_BYTES = 16 << 10
LONG_BODY_BYTES_PER_S = 3 << 20
MAX_BATCH_RECORDS = 200
SEGMENT_BYTES = 16 << 20

_RETRIED = (ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE)


class Registry:
    """The schema registry on one node.

    Only the current leader of ``_schemas`` answers, and only from acknowledged records, so no answer is stale.

    Changes are decided one at a time, each after the previous write has succeeded or failed.
    """

    def __init__(self, parts: NodeParts, services: Services, ids_before_reset: dict[str, int]) -> None:
        self._parts = parts
        self._services = services
        self._image = parts.image
        topic = StateTopic(SCHEMAS_TOPIC, RawRecords(), 1, SEGMENT_BYTES, logger, is_durable=True, has_snapshots=False)
        self.shards = Shards(StateLog(topic, parts, services.led), self._new_shard, parts, services.deadlines)
        self._ids_before_reset = ids_before_reset
        self._parser = Parser()
        self._forwarded: dict[asyncio.Timeout, int] = {}
        """The requests that wait for another node, with that node's id."""
        self._long_bodies = Throttle(lambda: LONG_BODY_BYTES_PER_S)
        self._changing = asyncio.Lock()
        self._encoding = asyncio.Semaphore(MAX_LISTS_AT_ONCE)
        self._has_settled = asyncio.Event()
        """Set while no write is in flight. A write can outlast its timed-out request, and still use up its id."""
        self._has_settled.set()
        self._is_stopped = False

    def start(self) -> None:
        """Load the topic in the background, if this node leads it."""
        self._image.subscribe(self._follow)
        self.shards.start()

    async def stop(self) -> None:
        """Answer all waiting requests, and stop."""
        self._is_stopped = True
        self._image.unsubscribe(self._follow)
        await self.shards.stop()
        await self._parser.stop()

    async def read(self, target: str, principal: str, host: str) -> tuple[int, Any]:
        """The status and the decoded answer of a GET, for other parts of this node."""
        response = await self.ask(AskRegistryRequest(method="GET", target=target, principal=principal, host=host))
        return response.status, json.loads(bytes(response.body))

    async def ask(self, request: AskRegistryRequest) -> AskRegistryResponse:
        """Have the leader answer. This waits through a failover. Each failure becomes a response."""
        backoff = Backoff(FIRST_PAUSE_S, LONGEST_PAUSE_S)
        problem = "the leader is too slow"

        try:
            route_of(request.method, request.target)
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                while not self._is_stopped:
                    try:
                        return await self._ask_leader(request)
                    except (KafkaError, NotSent) as error:
                        if isinstance(error, KafkaError) and error.code not in _RETRIED:
                            raise Refused(Code.FORWARDING_FAILED, f"The registry's leader refused: {error}") from None
                        problem = str(error)
                    except OutcomeUnknown as error:
                        _refuse_to_repeat(request, error)
                        problem = str(error)
                    await backoff.sleep()
            raise Refused(Code.FORWARDING_FAILED, "This node is stopping.")
        except TimeoutError:
            why = f"No answer within {REQUEST_TIMEOUT_S:g} s ({problem}). A change may still take effect."
            return refusal(Code.TIMED_OUT, why)
        except Refused as refused:
            return refusal(refused.code, str(refused))

    async def answer(self, request: AskRegistryRequest) -> AskRegistryResponse:
        """Answer as the leader. Raises a KafkaError if the request is to be repeated, here or elsewhere."""
        try:
            route = route_of(request.method, request.target)
            await self.shards.wait_for_load(SCHEMAS_TOPIC)

            async with asyncio.timeout(ANSWER_TIMEOUT_S):
                if len(request.body) > LONG_BODY_BYTES:
                    await self._long_bodies.spend(len(request.body))
                if not route.may_change:
                    return await self._answer(request, route)
                async with self._changing:
                    await self._has_settled.wait()
                    return await self._answer(request, route)
        except TimeoutError:
            why = f"The request took more than {ANSWER_TIMEOUT_S:g} s. A change may still take effect."
            return refusal(Code.TIMED_OUT, why)
        except Refused as refused:
            return refusal(refused.code, str(refused))

    async def _ask_leader(self, request: AskRegistryRequest) -> AskRegistryResponse:
        await self.shards.log.make()
        self._check_topic()
        leader = await self.shards.log.leader_for(SCHEMAS_TOPIC)

        timeout_ms = (ANSWER_TIMEOUT_S + 2) * 1000
        cluster = self._services.cluster
        deadline = asyncio.timeout(None)
        try:
            async with deadline:
                if leader != self._parts.me.node_id:
                    self._forwarded[deadline] = leader
                response: AskRegistryResponse = await cluster.call(leader, request, timeout_ms, self.answer)
        except TimeoutError:
            raise OutcomeUnknown(f"node {leader} has lost the lead of {SCHEMAS_TOPIC} without answering") from None
        finally:
            self._forwarded.pop(deadline, None)
        return response

    def _check_topic(self) -> None:
        """Raise Refused if the topic's settings are unsuitable, as they can be if a user has created it."""
        topic = self.shards.log.topic
        if topic is None:
            return
        if len(topic.partitions) != 1:
            why = f"{SCHEMAS_TOPIC} has {len(topic.partitions)} partitions, but needs one. Delete it if it is empty."
            raise Refused(Code.STORE_FAILED, why)
        if topic.configs.get("cleanup.policy", self._parts.settings.text("log.cleanup.policy")) != "compact":
            why = f"Retention would delete schemas: give the topic {SCHEMAS_TOPIC} the config cleanup.policy=compact."
            raise Refused(Code.STORE_FAILED, why)

    async def _answer(self, request: AskRegistryRequest, route: Route) -> AskRegistryResponse:
        shard = self.shards.at(0)
        access = self._services.access_of(request.principal, request.host)
        call = Call(
            shard=shard,
            parser=self._parser,
            slicer=self._parts.slicer,
            access=access,
            cluster_id=self._parts.me.cluster_id,
            query=route.query,
            body=bytes(request.body),
            context=route.context,
        )
        body = await self._encode_answer(await route.answer(call, *route.arguments))
        assert route.may_change or not call.changes, "changes are made under the lock"
        for batch in batches(call.changes, MAX_BATCH_RECORDS):
            await self._store(request, shard, list(batch))
        return AskRegistryResponse(status=200, body=body)

    async def _store(self, request: AskRegistryRequest, shard: RegistryShard, batch: list[StateRecord]) -> None:
        if self.shards.at(0) is not shard:
            raise NotCoordinator(f"{SCHEMAS_TOPIC} has been loaded again")

        outcome = self.shards.waiting(shard, UnknownOutcome("the leader has changed"))
        self._has_settled.clear()
        outcome.when_done(lambda _: self._has_settled.set())
        shard.store(batch, outcome)
        self.shards.run_effects(shard)
        await self._has_settled.wait()

        error: KafkaError | None = outcome.response
        if error is None:
            return
        if error.code in (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE):
            raise Refused(Code.TOO_LARGE, f"The schema is too large for max.message.bytes of {SCHEMAS_TOPIC}.")
        if error.code not in _RETRIED:
            raise Refused(Code.STORE_FAILED, f"The change can't be stored: {error}")
        if isinstance(error, UnknownOutcome):
            _refuse_to_repeat(request, error)
        raise error

    async def _encode_answer(self, answer: Any) -> bytes:
        if not isinstance(answer, list):
            return answer.encode() if isinstance(answer, Text) else _json(answer)
        parts = []
        size = 0
        async with self._encoding:
            async for item in self._parts.slicer.each(answer):
                parts.append(_json(item))
                size += len(parts[-1]) + 1
                if size > MAX_ANSWER_BYTES:
                    why = f"The answer is longer than {MAX_ANSWER_BYTES} bytes. Ask for parts, with offset and limit."
                    raise Refused(Code.UNPROCESSABLE, why)
        return b"[%s]" % b",".join(parts)

    def _new_shard(self, index: int) -> RegistryShard:
        shard = RegistryShard(index, lambda: last_loss(self._image, SCHEMAS_TOPIC))
        shard.highest_ids |= self._ids_before_reset
        return shard

    def _follow(self, change: MetadataChange) -> None:
        self.shards.follow(change)
        if self._forwarded and (topic := self.shards.log.topic) is not None:
            for deadline, asked in self._forwarded.items():
                if asked != topic.partitions[0].open.leader and deadline.when() is None:
                    deadline.reschedule(asyncio.get_running_loop().time() + FORMER_LEADER_S)


def refusal(code: int, message: str) -> AskRegistryResponse:
    """An error in the shape that clients expect."""
    return AskRegistryResponse(status=int(str(int(code))[:3]), body=_json({"error_code": code, "message": message}))


def _refuse_to_repeat(request: AskRegistryRequest, error: Exception) -> None:
    """Raise Refused for a DELETE with an unknown outcome: repeated on ``latest``, it would delete two versions."""
    if request.method == "DELETE":
        raise Refused(Code.STORE_FAILED, f"It is unknown whether this was deleted ({error}). Look before you retry.")


def _json(value: Any) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()
