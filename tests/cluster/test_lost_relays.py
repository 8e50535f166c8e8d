"""A relay may be gone by the time that a message is sent through it."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest

from walrusmq.broker.cluster.relays import Relays


async def test_a_message_is_dropped_quietly_if_its_last_relay_has_just_gone(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    transport = Mock(peers_up=[3], is_up=lambda node_id: False)
    relays = Relays(transport, Mock(), Mock())
    monkeypatch.setattr("walrusmq.broker.cluster.relays.to_wire", Mock())
    caplog.set_level("DEBUG", "walrusmq.cluster")
    relays.send(2, Mock())
    transport.peers_up = []
    await asyncio.sleep(0)
    await relays.stop()
    assert [record.levelname for record in caplog.records] == ["DEBUG"]
