"""When and where a link dials, in virtual time. The test decides how each attempt ends."""

import asyncio
from itertools import pairwise

import pytest

from walrusmq.consensus.transport import link as link_module
from walrusmq.consensus.transport.errors import ConnectTimedOut, NotJoined, PeerUnreachable, PortClosed
from walrusmq.consensus.transport.link import CLOSED_PORT_RETRY_MS, STABLE_S, Link
from walrusmq.protocol.messages.internal import Purpose
from walrusmq.runtime.network.address import Address
from walrusmq.runtime.timing.backoff import Backoff

STORED, ANNOUNCED, RESOLVED = (Address("127.0.0.1", port) for port in (1, 2, 3))
FAILS = PeerUnreachable("nobody there")
FIRST_PAUSE_S = 10


class Connection:
    """It lasts for some seconds, and then ends for this reason."""

    def __init__(self, lasts_s, loss="closed"):
        self.lasts_s = lasts_s
        self.loss = loss
        self.is_closing = False
        self.is_checked = False
        self.lost = asyncio.get_running_loop().create_future()

    async def check_large_packets(self):
        self.is_checked = True

    def abort(self):
        self.is_closing = True


class Attempts:
    """A link whose attempts have these outcomes. It is the link's directory too."""

    def __init__(self, *outcomes, purpose=Purpose.CONTROL, is_named=False):
        self._outcomes = list(outcomes)
        self._is_named = is_named
        self._has_ended = asyncio.Event()
        self.addresses, self.times_s, self.foretold, self.changes = [], [], [], []
        self.dialing = self.foretold.append

        backoff = Backoff(FIRST_PAUSE_S, 1000)
        self.link = Link(2, STORED, purpose, self._dial, backoff, self._changed, lambda link: True, self)

    def is_named(self, node_id):
        return self._is_named

    async def locate(self, node_id, stored):
        return RESOLVED

    def _changed(self, link):
        self.changes.append(link.connection is not None)

    async def _dial(self, address, purpose, node_id):
        loop = asyncio.get_running_loop()
        self.addresses.append(address)
        self.times_s.append(loop.time())
        if not self._outcomes:
            self._has_ended.set()
            await loop.create_future()

        if isinstance(outcome := self._outcomes.pop(0), Exception):
            raise outcome
        loop.call_later(outcome.lasts_s, outcome.lost.set_result, None)
        return outcome

    async def run(self):
        """Returns the seconds between the attempts, up to the first one that has no outcome."""
        self.link.start()
        await self._has_ended.wait()
        self.link.stop()
        await self.link.wait_closed()
        assert self.foretold == self.addresses
        return [round(later - earlier, 2) for earlier, later in pairwise(self.times_s)]


async def test_the_pauses_grow_until_a_connection_has_lasted(virtual_time):
    short, stable = Connection(STABLE_S / 2), Connection(1.5 * STABLE_S)
    attempts = Attempts(FAILS, FAILS, short, stable, FAILS)

    assert await attempts.run() == [10, 20, short.lasts_s + 40, stable.lasts_s + 10, 20]
    assert attempts.changes == [True, False] * 2
    assert (short.is_closing, attempts.link.connection) == (True, None)


@pytest.mark.parametrize(
    ("error", "purpose", "refuses_slowly", "is_quick"),
    [
        (PortClosed(), Purpose.CONTROL, False, True),
        (PortClosed(), Purpose.BULK, False, False),
        (ConnectTimedOut(), Purpose.CONTROL, False, False),
        (ConnectTimedOut(), Purpose.CONTROL, True, True),
        (FAILS, Purpose.CONTROL, True, False),
    ],
)
async def test_only_a_control_link_watches_a_closed_port_closely(
    virtual_time, monkeypatch, error, purpose, refuses_slowly, is_quick
):
    monkeypatch.setattr(link_module.system, "refuses_slowly", refuses_slowly)

    pauses_s = await Attempts(error, FAILS, purpose=purpose).run()

    assert pauses_s == [CLOSED_PORT_RETRY_MS / 1000 if is_quick else 10, 20]


async def test_news_of_the_node_ends_one_pause(virtual_time):
    attempts = Attempts(FAILS, FAILS)
    asyncio.get_running_loop().call_later(3, attempts.link.heard_of, None)

    assert await attempts.run() == [3, 20]
    assert attempts.addresses == [STORED] * 3


async def test_the_address_that_has_worked_is_tried_first_and_then_the_other(virtual_time):
    attempts = Attempts(Connection(0), FAILS, Connection(0), FAILS)
    attempts.link.heard_of(ANNOUNCED)
    attempts.link.heard_of(None)

    await attempts.run()

    assert attempts.addresses == [ANNOUNCED, ANNOUNCED, STORED, STORED, ANNOUNCED]
    assert attempts.link.last_address == STORED


@pytest.mark.parametrize("works", [False, True])
async def test_a_named_node_is_dialed_only_once_at_an_address_that_it_has_announced(virtual_time, works):
    attempts = Attempts(Connection(0) if works else FAILS, FAILS, FAILS, is_named=True)
    attempts.link.heard_of(ANNOUNCED)

    await attempts.run()

    assert attempts.addresses == [ANNOUNCED, RESOLVED, RESOLVED, RESOLVED]


async def test_what_a_named_node_has_announced_ends_with_the_connection(virtual_time):
    attempts = Attempts(Connection(5), FAILS, is_named=True)
    asyncio.get_running_loop().call_later(3, attempts.link.heard_of, ANNOUNCED)

    await attempts.run()

    assert attempts.addresses == [RESOLVED] * 3


@pytest.mark.parametrize("purpose", [Purpose.STREAM, Purpose.BULK])
async def test_after_a_silent_stream_the_next_one_must_carry_large_packets(virtual_time, purpose):
    connections = [Connection(0, loss) for loss in ("closed", "silent", "closed", "closed")]

    await Attempts(*connections, purpose=purpose).run()

    assert [each.is_checked for each in connections] == [False, False, purpose is Purpose.STREAM, False]


@pytest.mark.traceback
async def test_a_link_survives_a_defect_and_does_not_warn_of_a_node_that_is_still_joining(virtual_time, caplog):
    assert await Attempts(NotJoined("not yet"), ZeroDivisionError(), PortClosed()).run() == [10, 20, 0.05]

    assert caplog.messages == [
        "the control connection to node 2 failed",
        f"no control connection to node 2 at {STORED}: PortClosed",
    ]
