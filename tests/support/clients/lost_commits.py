"""Loses the commits of our transactional producers, with any broker."""

import asyncio
import contextlib
from collections.abc import Callable, Iterator

import pytest

from walrusmq.client import (
    ConnectError,
)
from walrusmq.client.network.connection import Connection
from walrusmq.protocol.messages.end_txn import EndTxnRequest


@contextlib.contextmanager
def commits_lost(*, are_executed: bool, when: Callable[[], bool] = lambda: True) -> Iterator[list[object]]:
    """Break the connection at each commit, before or after the broker receives the request."""
    send, lost = Connection.send, []

    def lossy(self: Connection, request: object, *args: object, **how: object) -> asyncio.Future:
        async def lose() -> None:
            if are_executed:
                await send(self, request, *args, **how)
            lost.append(request)
            raise ConnectError(ConnectError.LOST, self.address, "the connection was lost")

        is_hit = isinstance(request, EndTxnRequest) and request.committed and when()
        return asyncio.ensure_future(lose()) if is_hit else send(self, request, *args, **how)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Connection, "send", lossy)
        yield lost
