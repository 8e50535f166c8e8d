"""Keeps a service's output from being stored, for ``assert_at_least_once``.

A Produce request waits, so that even a producer without retries sees no error. A transaction's records are let through,
because they count only once it commits. Its commit waits instead.

But a waiting request blocks its connection. A service that needs the connection for something else would stand still,
and so look safe. A retriable error frees the connection. If the test has chosen topics, their records get that error at
once. Otherwise they get it after a limited wait, if another request waits behind them.
"""

import asyncio
import math
from collections.abc import Collection
from typing import Any, NamedTuple

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.handlers.produce import copy_batches
from walrusmq.broker.metadata.topics import is_internal
from walrusmq.broker.server.handling import CLOSE_CONNECTION
from walrusmq.protocol.errors import ErrorCode
from walrusmq.runtime.timing import clocks
from walrusmq.testing.faults.aims import api_name, part_of, partitions_of, topic_name
from walrusmq.testing.faults.injection import Handler, api_named
from walrusmq.testing.faults.refusals import refuse_part
from walrusmq.testing.polling import POLL_S
from walrusmq.testing.state.contents import OWN_CLIENT_ID

__tracebackhide__ = True

WAIT_SHARE = 0.4
"""The share of the hold for which one request waits. With this, a producer needs no more than two retries."""
FREEING_S = 0.05
"""After a wait, output is refused for this long, which clears the connection. Clients wait longer before they retry."""


class Output(NamedTuple):
    """A batch that was held back."""

    topic: str
    batch: bytes
    client_id: str
    transactional_id: str | None
    at_s: float


def outputs_in(request: Any, context: Context) -> list[Output]:
    """The first batch for each topic of a Produce request."""
    return [
        Output(
            topic=topic_name(topic, context),
            batch=bytes(topic.partition_data[0].records or b""),
            client_id=context.client_id or "",
            transactional_id=request.transactional_id,
            at_s=clocks.steady_s(),
        )
        for topic in request.topic_data
        if topic.partition_data
    ]


class HeldOutput:
    """A `Watcher` that holds back output, from the first record for the ``inputs`` until `release`.

    Output is what goes to ``topics``, or with None to any topic but the inputs.
    """

    def __init__(self, inputs: Collection[str], topics: Collection[str] | None, hold_s: float) -> None:
        self.first: dict[str, Output] = {}
        """The first batch that was held back for each topic."""
        self.written: set[str] = set()
        """The topics of that output, and of what the same clients write after the release."""
        self.passed: set[str] = set()
        """The other topics that were written meanwhile."""
        self.inputs = inputs
        self.has_input = False
        """Whether the hold has begun."""
        self._topics = topics
        self._max_wait_s = WAIT_SHARE * hold_s
        self._freed: dict[int, float] = {}
        """When each connection's last wait has ended, by its ``sender``."""
        self._transactions: set[str] = set()
        self._is_released = False

    def release(self) -> None:
        """Let all output through."""
        self._is_released = True

    def __call__(self, serve: Handler, request: Any, context: Context) -> Any:
        kind = api_name(request)
        if self._is_released:
            writers = {output.client_id for output in self.first.copy().values()}
            if kind == "Produce" and (context.client_id or "") in writers:
                self.written.update(topic for topic, _ in partitions_of(request, context) if self._is_output(topic))
            return serve(request, context)

        if kind == "EndTxn" and request.committed and request.transactional_id in self._transactions:
            return self._held(serve, request, context)
        if kind == "Produce":
            return self._produce(serve, request, context)
        return serve(request, context)

    def _produce(self, serve: Handler, request: Any, context: Context) -> Any:
        written = {topic for topic, _ in partitions_of(request, context)}
        if not self.has_input or context.client_id == OWN_CLIENT_ID:  # this can't be the output for the test's records
            if not written.isdisjoint(self.inputs):
                self.has_input = True
            return serve(request, context)

        self.passed |= {topic for topic in written if not self._is_output(topic) and topic not in self.inputs}
        held_part = part_of(request, context, self._is_output)
        if held_part is None:
            return serve(request, context)

        for output in outputs_in(held_part, context):
            self.first.setdefault(output.topic, output)
            self.written.add(output.topic)

        if request.transactional_id is not None:
            self._transactions.add(request.transactional_id)
            return serve(request, context)

        is_freeing = clocks.steady_s() < self._freed.get(context.connection.sender, -math.inf) + FREEING_S
        has_other_topics = not all(map(self._is_output, written))
        if request.acks and (self._topics is not None or is_freeing or has_other_topics):
            return self._refuse(serve, request, context)

        copy_batches(request)
        is_blocking = asyncio.Event()
        if request.acks:
            context.connection.on_next_request(is_blocking.set)
        return self._held(serve, request, context, is_blocking)

    def _refuse(self, serve: Handler, request: Any, context: Context) -> Any:
        error = ErrorCode.NOT_ENOUGH_REPLICAS
        return refuse_part(serve, request, context, api_named("Produce"), error, self._is_output)

    def _is_output(self, topic: str, _: int | None = None) -> bool:
        if self._topics is not None:
            return topic in self._topics
        return bool(topic) and topic not in self.inputs and not is_internal(topic)

    async def _held(
        self, serve: Handler, request: Any, context: Context, is_blocking: asyncio.Event | None = None
    ) -> Any:
        wait_ends_s = clocks.steady_s() + self._max_wait_s
        while not self._is_released:  # another thread sets this, for the nodes of a whole cluster
            if is_blocking is not None and is_blocking.is_set() and clocks.steady_s() > wait_ends_s:
                self._freed[context.connection.sender] = clocks.steady_s()
                return self._refuse(serve, request, context)
            await asyncio.sleep(POLL_S)
            if context.connection.is_closing:
                return CLOSE_CONNECTION
        return serve(request, context)
