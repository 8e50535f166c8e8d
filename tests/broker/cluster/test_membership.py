"""How a member learns from the controller that it was removed, and how it updates its address in the log."""

import asyncio
from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from support.timing.rounds import Rounds
from support.waiting import PATIENCE_S

from walrusmq.broker.cluster import membership
from walrusmq.broker.cluster.membership import Membership
from walrusmq.consensus.raft.types import NOBODY
from walrusmq.consensus.transport.errors import PeerUnreachable
from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.internal.join_cluster import JoinClusterRequest, JoinClusterResponse, Member
from walrusmq.runtime.network.address import Address

NODE_ID = 3
ENOUGH_CHECKS = 2 * membership.MAX_CHECKS_BETWEEN
ONE, TWO, HERE = Address("one", 1), Address("two", 2), Address("three", 3)
GONE = JoinClusterResponse(error_code=ErrorCode.BROKER_ID_NOT_REGISTERED)
NO_CONTROLLER = JoinClusterResponse(error_code=ErrorCode.NOT_CONTROLLER)
ASK_TWO = JoinClusterResponse(
    error_code=ErrorCode.NOT_CONTROLLER, controller_id=2, members=[Member(node_id=2, host="two", port=2)]
)


class FakeLog:
    """What Membership reads from the metadata log: its leader, and this node's address in Raft's configuration."""

    def __init__(self) -> None:
        self.leader = NOBODY
        self.is_alone = False
        self.addresses = {NODE_ID: HERE}
        self.configuration = SimpleNamespace(member=self.addresses.get)


class FakeNode:
    """The parts of a node that Membership uses, and what Membership has told it."""

    def __init__(self, *seeds: Address) -> None:
        self.log = FakeLog()
        self.image = SimpleNamespace(removed_nodes=set(), nodes={})
        self.parts = SimpleNamespace(
            me=SimpleNamespace(node_id=NODE_ID),
            settings=SimpleNamespace(join=seeds),
            image=self.image,
            proposer=SimpleNamespace(log=self.log),
            lifecycle=None,
        )

        self.withdrawn = 0
        self.introduced: list[dict[int, Address]] = []
        self.is_expelled = asyncio.Event()

    def withdraw(self) -> None:
        self.withdrawn += 1


class FakeTransport:
    """Returns a fixed response for each address. Other addresses are unreachable."""

    def __init__(self, answers: dict[Address, JoinClusterResponse]) -> None:
        self.answers = answers
        self.asked: list[Address] = []
        self.addresses: tuple[Address, ...] = ()
        self.identity = SimpleNamespace(reached_at=HERE)

    async def ask(self, address: Address, request: Any, timeout_ms: float) -> JoinClusterResponse:
        self.asked.append(address)
        if address not in self.answers:
            raise PeerUnreachable("nobody there")
        return self.answers[address]


@pytest.fixture(autouse=True)
def checks(monkeypatch: pytest.MonkeyPatch) -> Rounds:
    monkeypatch.setattr(membership, "CHECK_EVERY_S", 0.001)
    return Rounds(membership, monkeypatch)


def watching(
    node: FakeNode, transport: FakeTransport, *, here: JoinClusterResponse = NO_CONTROLLER
) -> tuple[Membership, list[JoinClusterRequest]]:
    """Return a Membership and the requests that it sends to its own node, which responds with ``here``."""
    asked_here = []

    async def admit(request: JoinClusterRequest) -> JoinClusterResponse:
        asked_here.append(request)
        return here

    def request() -> JoinClusterRequest:
        return JoinClusterRequest(node_id=NODE_ID, host=HERE.host, port=HERE.port)

    watch = Membership(
        node.parts,
        transport,
        request=request,
        admit=admit,
        introduce=node.introduced.append,
        withdraw=node.withdraw,
        removal_confirmed=node.is_expelled.set,
    )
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


async def test_a_node_with_a_controller_only_asks_if_the_log_shows_its_removal(checks: Rounds) -> None:
    node, transport = FakeNode(), FakeTransport({ONE: GONE})
    node.log.leader = 1
    await watched(node, transport, (ONE,), lambda: checks.count > ENOUGH_CHECKS)
    assert transport.asked == []

    node.image.removed_nodes.add(NODE_ID)
    await watched(node, transport, (ONE,), lambda: False)
    assert node.is_expelled.is_set()


async def test_a_node_withdraws_when_the_image_shows_its_removal() -> None:
    node = FakeNode()
    watch, _ = watching(node, FakeTransport({}))
    watch.withdraw_if_removed()
    assert node.withdrawn == 0
    node.image.removed_nodes.add(NODE_ID)
    watch.withdraw_if_removed()
    assert node.withdrawn == 1


async def test_a_node_without_a_controller_also_tries_the_join_addresses() -> None:
    node, transport = FakeNode(TWO), FakeTransport({TWO: GONE})
    await watched(node, transport, (ONE,), lambda: False)
    assert transport.asked == [ONE, TWO]


async def test_a_moved_node_announces_its_address_until_the_log_has_it(checks: Rounds) -> None:
    node, transport = FakeNode(), FakeTransport({ONE: NO_CONTROLLER, TWO: JoinClusterResponse()})
    node.log.leader = 2
    node.log.addresses[NODE_ID] = Address("three", 33)
    await watched(node, transport, (ONE, TWO), lambda: transport.asked.count(TWO) >= 2)

    node.log.addresses[NODE_ID] = HERE
    transport.asked.clear()
    checks.count = 0
    await watched(node, transport, (ONE, TWO), lambda: checks.count > ENOUGH_CHECKS)
    assert transport.asked == []


async def test_a_node_without_a_controller_discovers_members_missing_from_its_log() -> None:
    members = [Member(node_id=3, host="three", port=3), Member(node_id=5, host="five", port=5)]
    node, transport = FakeNode(), FakeTransport({ONE: JoinClusterResponse(members=members)})
    await watched(node, transport, (ONE,), lambda: len(node.introduced) > 0)
    assert node.introduced[0] == {3: HERE, 5: Address("five", 5)}


async def test_a_moved_controller_updates_its_own_address() -> None:
    node, transport = FakeNode(), FakeTransport({})
    node.log.leader = NODE_ID
    node.log.addresses[NODE_ID] = Address("three", 33)
    watch, asked_here = watching(node, transport, here=JoinClusterResponse())
    await watched(node, transport, (ONE,), lambda: len(asked_here) > 0, watch)
    assert transport.asked == []
    assert (asked_here[0].host, asked_here[0].port) == HERE
