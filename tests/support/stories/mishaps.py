"""What goes wrong between a command and its cluster. Each mishap holds for the next command."""

import asyncio
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass
from functools import partial
from typing import Any

import pytest

from walrusmq.client import ConnectError
from walrusmq.client.network.connection import Connection
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.testing.faults.aims import api_name

IS_COMMAND: ContextVar[bool] = ContextVar("is_command", default=False)
"""True in a command's tasks. Mishaps spare the story's own clients."""

MAX_REQUESTS = 2000
"""For one command, and the steps before it."""

type Send = Callable[[], Awaitable[Any]]


@dataclass
class Mishap:
    """It hits the requests of one type that ``when`` chooses: ``times`` of them, after the first ``after``."""

    api: str
    effect: Callable[[Send, Any], Awaitable[Any]]
    when: Callable[[Any], object] = lambda _: True
    after: int = 0
    times: float = math.inf
    on: str | None = None
    """A node's address, if it spares the others."""
    seen: int = 0

    def hits(self, request: Any, address: str) -> bool:
        if api_name(request) != self.api or self.on not in (None, address) or not self.when(request):
            return False

        self.seen += 1
        return self.after < self.seen <= self.after + self.times


def parts(struct: Any, field: str) -> Iterator[Any]:
    """The parts of a message that have a field, at any depth."""
    if hasattr(struct, field):
        yield struct

    for declared in struct.SCHEMA.fields:
        value = getattr(struct, declared.name)
        for part in value if isinstance(value, list) else [value]:
            if hasattr(part, "SCHEMA"):
                yield from parts(part, field)


def put(struct: Any, **fields: Any) -> Any:
    """Set fields, in an expression."""
    for name, value in fields.items():
        setattr(struct, name, value)
    return struct


class Mishaps:
    """The keywords ``aim`` of each method are those of `Mishap`."""

    def __init__(self, patch: pytest.MonkeyPatch, note: Callable[[str], None]) -> None:
        self._planned: list[Mishap] = []
        self._note = note
        self._requests: Counter[str] = Counter()
        real_send = Connection.send

        def send(connection: Connection, request: Any, *arguments: Any, **more: Any) -> asyncio.Future[Any]:
            self._requests[api_name(request)] += 1
            if self._requests.total() > MAX_REQUESTS:  # otherwise it would take very long to reach the step's limit
                asyncio.get_running_loop().stop()

            sending = partial(real_send, connection, request, *arguments, **more)
            hits = [mishap for mishap in self._planned if IS_COMMAND.get() and mishap.hits(request, connection.address)]
            for mishap in hits:
                sending = partial(mishap.effect, sending, request)

            response = asyncio.ensure_future(sending())
            if hits:  # a delayed request may find its connection closed, and nobody waiting
                response.add_done_callback(lambda _: response.cancelled() or response.exception())
            return response

        patch.setattr(Connection, "send", send)

    def end(self) -> list[str]:
        """Forget all mishaps, and return the request types of those that haven't happened."""
        missed = [mishap.api for mishap in self._planned if mishap.seen <= mishap.after]
        self._planned.clear()
        self._requests.clear()
        return missed

    def edit(self, api: str, change: Callable[[Any], object], **aim: Any) -> None:
        """Change the responses."""

        async def effect(send: Send, _: Any) -> Any:
            response = await send()
            change(response)
            return response

        self._planned.append(Mishap(api, effect, **aim))

    def alter(self, api: str, where: dict[str, Any] | None = None, /, **fields: Any) -> None:
        """Set fields in each part of the responses that has the first of them, and the values in ``where``."""
        aim = {name: fields.pop(name) for name in ("when", "after", "times", "on") if name in fields}

        def change(response: Any) -> None:
            for part in list(parts(response, next(iter(fields)))):
                if all(getattr(part, name, None) == value for name, value in (where or {}).items()):
                    put(part, **fields)

        self.edit(api, change, **aim)

    def refuse(self, api: str, error: str, where: dict[str, Any] | None = None, /, **more: Any) -> None:
        """Put an error into the responses. The node has served the requests all the same."""
        self.alter(api, where, error_code=ErrorCode[error], **more)

    def leaderless(self, topic: str, *indexes: int, **aim: Any) -> None:
        """Let the metadata say that these partitions have no leader."""

        def change(response: Any) -> None:
            for part in [part for found in response.topics if found.name == topic for part in found.partitions]:
                if part.partition_index in indexes:
                    put(part, leader_id=-1, isr_nodes=[], error_code=ErrorCode.LEADER_NOT_AVAILABLE)

        self.edit("Metadata", change, **aim)

    def lose(self, api: str, reason: str = ConnectError.LOST, **aim: Any) -> None:
        """Fail the requests before they are sent. A broker that lacks their type has the reason ``version``."""

        async def effect(*_: Any) -> Any:
            raise ConnectError(reason, "", f"{api} failed ({reason})")

        self._planned.append(Mishap(api, effect, **aim))

    def before(self, api: str, step: Callable[[], Awaitable[Any]], **aim: Any) -> None:
        """Let something else happen before the requests are sent, such as ``lambda: sleep(5)``."""

        async def effect(send: Send, _: Any) -> Any:
            token = IS_COMMAND.set(False)
            await step()
            IS_COMMAND.reset(token)
            return await send()

        self._planned.append(Mishap(api, effect, **aim))

    def watch(self, api: str, show: Callable[[Any], object] = lambda _: "", **aim: Any) -> None:
        """Note the requests in the story."""

        async def effect(send: Send, request: Any) -> Any:
            self._note(f"{api} {show(request)}".rstrip())
            return await send()

        self._planned.append(Mishap(api, effect, **aim))
