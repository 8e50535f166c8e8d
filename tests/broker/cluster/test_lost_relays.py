"""A relay may be gone by the time that something is sent through it. Node 1 has no link to node 2 here."""

import asyncio
import logging
from collections.abc import AsyncIterator

import pytest
from support.consensus.raft_samples import answer
from support.consensus.transports import Node, stop_all
from support.waiting import PATIENCE_S, until

from walrusmq.broker.cluster.relays import MAX_MESSAGES_IN_FLIGHT, Relays
from walrusmq.consensus.transport.errors import NotSent, OutcomeUnknown
from walrusmq.consensus.transport.limits import TransportTimes
from walrusmq.protocol.messages.internal.forward_propose import ForwardProposeRequest
from walrusmq.protocol.messages.internal.relay import RelayRequest

TIMEOUT_MS = PATIENCE_S * 1000
REQUEST = ForwardProposeRequest(command=b"command")


class RelayingNode(Node):
    """A transport with its relays. ``requests`` has only those that were meant for this node."""

    def __init__(self, node_id: int) -> None:
        super().__init__(node_id, times=TransportTimes())
        self.relays = Relays(self.transport, super().serve, self.received)

    async def serve(self, request, peer):
        assert isinstance(request, RelayRequest)
        return await self.relays.answer(request, peer)

    async def link_to(self, *others: Node) -> None:
        """Keep links to these nodes only. All other links are gone before the event loop's next iteration."""
        self.meet({other.id: other.address for other in others})
        if others:
            await until(lambda: len(self.transport.peers_up) == len(others))

    async def stop(self) -> None:
        await self.relays.stop()
        await super().stop()


@pytest.fixture
async def nodes() -> AsyncIterator[list[RelayingNode]]:
    started = sender, target, relay, spare = [await RelayingNode(node_id).start() for node_id in (1, 2, 3, 4)]
    await sender.link_to(relay)
    await relay.link_to(target)
    await spare.link_to(target)
    yield started
    await stop_all(started)


async def test_messages_whose_last_relay_has_just_gone_are_dropped_quietly_and_block_no_later_ones(nodes, caplog):
    sender, target, relay, _ = nodes
    for index in range(MAX_MESSAGES_IN_FLIGHT):
        sender.relays.send(2, answer(1, 2, index))
    await sender.link_to()
    await asyncio.sleep(0)  # the messages look for their relay
    await sender.link_to(relay)
    later = answer(1, 2, 1000)
    sender.relays.send(2, later)
    await until(lambda: target.messages)
    assert target.messages == [(1, later)]
    assert not [record for record in caplog.records if record.levelno >= logging.WARNING]


async def test_a_message_whose_relay_has_just_gone_takes_another(nodes):
    sender, target, relay, spare = nodes
    await sender.link_to(relay, spare)
    first, second = answer(1, 2, 1), answer(1, 2, 2)
    sender.relays.send(2, first)
    await until(lambda: target.messages)
    sender.relays.send(2, second)
    await sender.link_to(spare)
    await until(lambda: len(target.messages) == 2)
    assert target.messages == [(1, first), (1, second)]


async def test_a_request_is_not_sent_if_its_relay_has_lost_the_target_and_the_retry_takes_another(nodes):
    sender, target, relay, spare = nodes
    await sender.link_to(relay, spare)
    await relay.link_to()
    with pytest.raises(NotSent):
        await sender.relays.request(2, REQUEST, TIMEOUT_MS)
    assert (await sender.relays.request(2, REQUEST, TIMEOUT_MS)).index == len(REQUEST.command)
    assert [(request.command, peer.node_id) for request, peer in target.requests] == [(REQUEST.command, 1)]


@pytest.mark.parametrize("link", ["to the relay", "to the target"])
async def test_the_outcome_is_unknown_if_a_link_goes_after_the_request_has_arrived(nodes, link):
    sender, target, relay, _ = nodes
    target.answer = lambda *_: asyncio.Event().wait()
    asking = asyncio.create_task(sender.relays.request(2, REQUEST, TIMEOUT_MS))
    await until(lambda: target.requests)
    await (sender if link == "to the relay" else relay).link_to()
    with pytest.raises(OutcomeUnknown):
        await asking
