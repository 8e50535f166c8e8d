"""How a member learns from the controller that it was removed, and how it updates its address in the log."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
from support.waiting import PATIENCE_S

from walrusmq.broker.cluster import membership
from walrusmq.broker.cluster.membership import Membership
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import PeerUnreachable
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest, JoinClusterResponse, Member
from walrusmq.runtime.address import Address

ONE, TWO, HERE = Address("one", 1), Address("two", 2), Address("three", 3)
GONE = JoinClusterResponse(error_code=ErrorCode.BROKER_ID_NOT_REGISTERED)
NO_CONTROLLER = JoinClusterResponse(error_code=ErrorCode.NOT_CONTROLLER)
ASK_TWO = JoinClusterResponse(
    error_code=ErrorCode.NOT_CONTROLLER, controller_id=2, members=[Member(node_id=2, host="two", port=2)]
)


class FakeNode:
    """The parts of a node that Membership uses."""

    def __init__(self, *seeds: Address) -> None:
        self.node_id = 3
        self.me = self.settings = self.image = self.proposer = self.log = self.core = self.configuration = self
        self.lifecycle = self
        self.join = seeds
        self.removed_nodes: set[int] = set()
        self.leader = NOBODY
        self.is_alone = False
        self.in_log = HERE
        self.withdrawn = 0
        self.introduced: list[dict[int, Address]] = []
        self.is_expelled = asyncio.Event()

    def member(self, node_id: int) -> Address | None:
        return self.in_log if node_id == self.node_id else None

    def withdraw(self) -> None:
        self.withdrawn += 1

    def expelled(self) -> None:
        self.is_expelled.set()


class FakeTransport:
    """Returns a fixed response for each address. Other addresses are unreachable."""

    def __init__(self, answers: dict[Address, JoinClusterResponse]) -> None:
        self.answers = answers
        self.asked: list[Address] = []
        self.addresses: tuple[Address, ...] = ()
        self.identity = self
        self.reached_at = HERE

    async def ask(self, address: Address, request: Any, timeout_ms: float) -> JoinClusterResponse:
        self.asked.append(address)
        if address not in self.answers:
            raise PeerUnreachable("nobody there")
        return self.answers[address]


@pytest.fixture(autouse=True)
def _quick(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(membership, "CHECK_EVERY_S", 0.001)


def watching(
    node: FakeNode, transport: FakeTransport, *, here: JoinClusterResponse = NO_CONTROLLER
) -> tuple[Membership, list[JoinClusterRequest]]:
    """Return a Membership and the requests that it sends to its own node, which responds with ``here``."""
    asked_here = []

    async def admit(request: JoinClusterRequest) -> JoinClusterResponse:
        asked_here.append(request)
        return here

    def request() -> JoinClusterRequest:
        return JoinClusterRequest(node_id=node.me.node_id, host=HERE.host, port=HERE.port)

    fake: Any = node
    watch = Membership(
        fake, transport,  # type: ignore[arg-type]
        request=request, admit=admit, introduce=node.introduced.append,
        withdraw=node.withdraw, removal_confirmed=node.expelled,
    )  # fmt: skip
    return watch, asked_here


async def watched(
    node: FakeNode,
    transport: FakeTransport,
    addresses: tuple[Address, ...],
    until: Callable[[], bool],
    watch: Membership | None = None,
) -> None:
    """Run the membership watch until the condition holds or the node is expelled."""
    transport.addresses = addresses
    task = asyncio.create_task((watch or watching(node, transport)[0]).watch())
    try:
        async with asyncio.timeout(PATIENCE_S):
            while not until() and not node.is_expelled.is_set():  # noqa: ASYNC110
                await asyncio.sleep(0.001)
    finally:
        task.cancel()


@pytest.mark.parametrize(
    "answers",
    [{ONE: GONE}, {ONE: ASK_TWO, TWO: GONE}, {TWO: GONE}],
    ids=["told at once", "sent on to the controller", "the first can't be reached"],
)
async def test_a_node_without_a_controller_asks_around_and_learns_of_its_removal(
    answers: dict[Address, JoinClusterResponse],
) -> None:
    node = FakeNode()
    await watched(node, FakeTransport(answers), (ONE, TWO), lambda: False)
    assert node.is_expelled.is_set()


@pytest.mark.parametrize(
    "answers",
    [
        {},
        {ONE: NO_CONTROLLER, TWO: NO_CONTROLLER},
        {ONE: JoinClusterResponse(), TWO: GONE},
        {ONE: JoinClusterResponse(error_code=ErrorCode.REQUEST_TIMED_OUT)},
        {ONE: ASK_TWO},
    ],
    ids=["nobody there", "nobody knows a controller", "it is a member", "not decided", "the controller is gone"],
)
async def test_a_node_keeps_asking_until_a_controller_confirms_its_removal(
    answers: dict[Address, JoinClusterResponse],
) -> None:
    node, transport = FakeNode(), FakeTransport(answers)
    await watched(node, transport, (ONE, TWO), lambda: transport.asked.count(ONE) >= 4)
    assert not node.is_expelled.is_set()


async def test_a_node_with_a_controller_only_asks_if_the_log_shows_its_removal() -> None:
    node, transport = FakeNode(), FakeTransport({ONE: GONE})
    node.leader = 1
    loop = asyncio.get_running_loop()
    until_s = loop.time() + 0.1
    await watched(node, transport, (ONE,), lambda: loop.time() >= until_s)
    assert transport.asked == []
    node.removed_nodes.add(3)
    await watched(node, transport, (ONE,), lambda: False)
    assert node.is_expelled.is_set()


async def test_a_node_withdraws_when_the_image_shows_its_removal() -> None:
    node = FakeNode()
    watch, _ = watching(node, FakeTransport({}))
    watch.withdraw_if_removed()
    assert node.withdrawn == 0
    node.removed_nodes.add(3)
    watch.withdraw_if_removed()
    assert node.withdrawn == 1


async def test_a_node_without_a_controller_also_tries_the_join_addresses() -> None:
    node, transport = FakeNode(TWO), FakeTransport({TWO: GONE})
    await watched(node, transport, (ONE,), lambda: False)
    assert transport.asked == [ONE, TWO]


async def test_a_moved_node_announces_its_address_until_the_log_has_it() -> None:
    node, transport = FakeNode(), FakeTransport({ONE: NO_CONTROLLER, TWO: JoinClusterResponse()})
    node.leader, node.in_log = 2, Address("three", 33)
    await watched(node, transport, (ONE, TWO), lambda: transport.asked.count(TWO) >= 2)
    node.in_log = HERE
    transport.asked.clear()
    loop = asyncio.get_running_loop()
    until_s = loop.time() + 0.1
    await watched(node, transport, (ONE, TWO), lambda: loop.time() >= until_s)
    assert transport.asked == []


async def test_a_node_without_a_controller_discovers_members_missing_from_its_log() -> None:
    members = [Member(node_id=3, host="three", port=3), Member(node_id=5, host="five", port=5)]
    node, transport = FakeNode(), FakeTransport({ONE: JoinClusterResponse(members=members)})
    await watched(node, transport, (ONE,), lambda: len(node.introduced) > 0)
    assert node.introduced[0] == {3: HERE, 5: Address("five", 5)}


async def test_a_moved_controller_updates_its_own_address() -> None:
    node, transport = FakeNode(), FakeTransport({})
    node.leader, node.in_log = node.me.node_id, Address("three", 33)
    watch, asked_here = watching(node, transport, here=JoinClusterResponse())
    await watched(node, transport, (ONE,), lambda: len(asked_here) > 0, watch)
    assert transport.asked == []
    assert (asked_here[0].host, asked_here[0].port) == HERE
