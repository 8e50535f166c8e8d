"""Pauses a commit where a large one may wait for its turn: after the first check of its member."""

import asyncio

import pytest

from walrusmq.broker.handlers import offset_commit
from walrusmq.runtime.timing.time_slicer import TimeSlicer, batches


class _Held(list):
    """The batches of the commit that is paused."""


def hold_next_commit(monkeypatch: pytest.MonkeyPatch) -> tuple[asyncio.Event, asyncio.Event]:
    """Pause it before its last batch. The first event says that it waits, and the second lets it go on."""
    is_waiting = asyncio.Event()
    may_go_on = asyncio.Event()
    each = TimeSlicer.each

    def split(offsets, size):
        return batches(offsets, size) if is_waiting.is_set() else _Held(batches(offsets, size))

    async def hold(items):
        for item in items[:-1]:
            yield item
        is_waiting.set()
        await may_go_on.wait()
        yield items[-1]

    monkeypatch.setattr(offset_commit, "MAX_IMMEDIATE_OFFSETS", 0)
    monkeypatch.setattr(offset_commit, "batches", split)
    monkeypatch.setattr(
        TimeSlicer, "each", lambda own, items: hold(items) if type(items) is _Held else each(own, items)
    )
    return is_waiting, may_go_on
