"""Which address the gateway dials, when it gives up on a node, and when it tries that node again."""

import asyncio

import pytest
from support.nodes.scripted_gateway import (
    HANG_UP,
    PORT,
    ScriptedGateway,
    logged,
    now_ms,
    response_to,
    with_scripted_nodes,
)

from walrusmq.broker.forwarding.read_forwarder import ReadForwarder
from walrusmq.broker.gateway.link import NoResponse
from walrusmq.broker.gateway.link_pool import LinkPool
from walrusmq.broker.gateway.upstreams import CHECK_S, CHECKS_PER_PROBE, MAX_SILENT_CHECKS
from walrusmq.broker.metadata.commands import AllocateProducerIds
from walrusmq.protocol.messages.heartbeat import HeartbeatRequest

REQUEST = HeartbeatRequest(group_id="g")
ANSWERED = response_to(REQUEST)
SILENCE_S = MAX_SILENT_CHECKS * CHECK_S
PROBE_S = CHECKS_PER_PROBE * CHECK_S


@pytest.fixture
def gateway(request):
    return ScriptedGateway(**getattr(request, "param", {}))


async def ask(gateway, node_id, client=None):
    return await gateway.context(client or gateway.connect(), 4).ask(node_id, REQUEST)


def failure(reason, *, was_sent, node_id=2):
    return NoResponse(f"the gateway can't reach node {node_id}: {reason}", was_sent)


def answer_after(delay_s):
    return lambda _: asyncio.sleep(delay_s)


@with_scripted_nodes
async def test_a_dead_node_is_not_dialed_until_it_is_back(gateway):
    client = gateway.connect()
    gateway.declare_dead(2)

    assert await ask(gateway, 2, client) == failure("it is down", was_sent=False)
    assert gateway.lines == []

    gateway.node.join(2, CLIENT=("node-2", 7))
    assert await ask(gateway, 2, client) == ANSWERED
    assert [line.address for line in gateway.lines] == [("node-2", 7)]


@with_scripted_nodes
async def test_all_requests_fail_as_soon_as_their_node_is_declared_dead(gateway, caplog):
    gateway.serve = answer_after(60)
    gateway.after(50, gateway.declare_dead, 3)
    gateway.after(100, gateway.declare_dead, 2)

    assert await asyncio.gather(ask(gateway, 2), ask(gateway, 2)) == [failure("it is down", was_sent=True)] * 2
    assert now_ms() == 100
    assert gateway.forwarder.upstreams.by_id[2].failures == 1
    assert logged(caplog) == ["can't forward clients' requests to the client port of node 2: it is down"]


@with_scripted_nodes
async def test_one_waiting_client_among_idle_ones_is_enough_to_notice_a_silent_node(gateway):
    await ask(gateway, 2)
    gateway.silent.add(2)

    assert isinstance(await ask(gateway, 2), NoResponse)


@with_scripted_nodes
async def test_a_death_that_came_in_a_snapshot_is_noticed_at_the_next_check(gateway):
    gateway.serve = answer_after(60)
    gateway.after(100, setattr, gateway.image.nodes[2], "is_live", False)

    assert await ask(gateway, 2) == failure("it is down", was_sent=True)
    assert now_ms() == 1000 * CHECK_S


@with_scripted_nodes
async def test_idle_links_to_a_dead_node_are_closed_without_a_warning(gateway, caplog):
    await ask(gateway, 2)
    await ask(gateway, 3)
    gateway.declare_dead(2)
    await asyncio.sleep(2 * SILENCE_S)

    assert [line.node_id for line in gateway.open_lines()] == [3]
    assert (len(gateway.lines), logged(caplog)) == (2, [])


@with_scripted_nodes
async def test_a_request_may_wait_for_long_at_a_node_that_answers_its_probes(gateway):
    gateway.script(2, answer_after(10 * PROBE_S + CHECK_S / 2))

    assert await ask(gateway, 2) == ANSWERED
    assert [bool(line.greeting.gateway_token) for line in gateway.lines] == [True] + [False] * 10

    await asyncio.sleep(2 * PROBE_S)
    assert gateway.open_lines() == gateway.lines[:1]


@pytest.mark.parametrize("has_link", [False, True])
@with_scripted_nodes
async def test_a_silent_node_is_given_up_until_it_answers_a_probe(gateway, has_link):
    client, reason = gateway.connect(), f"there is no answer from node-2:{PORT}"
    if has_link:
        await ask(gateway, 2, client)
    gateway.silent.add(2)

    assert await ask(gateway, 2, client) == failure(reason, was_sent=has_link)
    assert now_ms() == 1000 * SILENCE_S

    await asyncio.sleep(SILENCE_S + PROBE_S / 2)
    assert await ask(gateway, 2, client) == failure(reason, was_sent=False)
    assert (now_ms(), len(gateway.open_lines())) == (2000 * SILENCE_S + 500 * PROBE_S, 1)
    assert gateway.forwarder.upstreams.by_id[2].failures == 1

    gateway.silent.clear()
    await asyncio.sleep(PROBE_S + CHECK_S)
    assert await ask(gateway, 2, client) == ANSWERED


@with_scripted_nodes
async def test_a_silent_node_that_has_restarted_is_asked_at_once(gateway):
    gateway.silent.add(2)
    await ask(gateway, 2)
    gateway.declare_dead(2)
    gateway.silent.clear()
    gateway.node.join(2, CLIENT=("node-2", PORT))

    assert await ask(gateway, 2) == ANSWERED


@with_scripted_nodes
async def test_the_gateways_own_node_is_asked_whatever_the_cluster_thinks_of_it(gateway):
    gateway.node.moved.add(1)
    gateway.declare_dead(1)
    gateway.script(1, answer_after(2 * SILENCE_S))

    assert await ask(gateway, 1) == ANSWERED


@with_scripted_nodes
async def test_an_address_that_may_belong_to_another_host_by_now_is_not_dialed(gateway):
    gateway.node.moved.add(2)

    assert await ask(gateway, 2) == failure("it can't be found by its name", was_sent=False)
    assert gateway.lines == []


@with_scripted_nodes
async def test_a_listener_with_tls_is_not_dialed_without_it(gateway):
    gateway.image.nodes[2].listeners = {"A:SASL_SSL": ("node-2", PORT)}

    assert await ask(gateway, 2) == failure("its listener uses TLS, and no port of this node does", was_sent=False)
    assert gateway.lines == []


def listening(*keys):
    """Each listener's port is its place in the list."""
    return {key: ("node-1", port) for port, key in enumerate(keys)}


ALL = ("A", "B:SASL_PLAINTEXT", "C:SASL_SSL", "D:SSL")


@pytest.mark.parametrize(
    ("keys", "protocol", "kind", "between_nodes", "chosen"),
    [
        (ALL[::-1], "PLAINTEXT", LinkPool, "PLAINTEXT", "A"),
        (ALL, "SASL_PLAINTEXT", LinkPool, "PLAINTEXT", "B:SASL_PLAINTEXT"),
        (ALL, "SSL", LinkPool, "PLAINTEXT", "D:SSL"),
        (ALL[:3], "SSL", LinkPool, "PLAINTEXT", "C:SASL_SSL"),
        (ALL[:0:-1], "PLAINTEXT", LinkPool, "PLAINTEXT", "B:SASL_PLAINTEXT"),
        (ALL, "PLAINTEXT", LinkPool, "SSL", "A"),
        (ALL, "PLAINTEXT", ReadForwarder, "PLAINTEXT", "A"),
        (ALL, "PLAINTEXT", ReadForwarder, "SSL", "C:SASL_SSL"),
    ],
)
@pytest.mark.parametrize("node_id", [1, 2])
def test_a_link_uses_the_listener_that_is_most_like_the_gateway(keys, protocol, kind, between_nodes, chosen, node_id):
    """The clients of a former leader may have come with TLS, so theirs prefer it if the nodes use it."""
    settings = {"gateway_security_protocol": protocol, "security_inter_broker_protocol": between_nodes}
    gateway = ScriptedGateway(kind=kind, own_ports=listening(*keys), **settings)
    gateway.image.nodes[2].listeners = {key: ("node-2", port) for port, key in enumerate(keys)}

    @with_scripted_nodes
    async def connect(gateway):
        assert await ask(gateway, node_id) == ANSWERED

    connect(gateway=gateway)
    (line,) = gateway.lines
    assert (keys[line.address[1]], line.tls) == (chosen, chosen if chosen.endswith("SSL") else None)


@pytest.mark.parametrize(
    "listeners",
    [
        {"CLIENT": ("node-2", 1), "NETWORK": ("node-2", 2)},
        {"A": ("localhost", 1), "A@NETWORK": ("node-2", 2)},
        {"CLIENT": ("127.0.0.1", 1), "B:SASL_PLAINTEXT": ("node-2", 2)},
    ],
)
@with_scripted_nodes
async def test_another_node_is_dialed_where_other_machines_reach_it(gateway, listeners):
    gateway.image.nodes[2].listeners = listeners
    await ask(gateway, 2)

    assert [line.address for line in gateway.lines] == [("node-2", 2)]


@pytest.mark.parametrize(
    ("gateway", "dialed"),
    [
        ({"own_ports": {"CLIENT": (bound, PORT)}}, dialed)
        for bound, dialed in {"0.0.0.0": "127.0.0.1", "::": "::1", "node-1": "node-1"}.items()
    ],
    indirect=["gateway"],
)
@with_scripted_nodes
async def test_the_own_node_is_dialed_where_it_listens(gateway, dialed):
    await ask(gateway, 1)

    assert [line.address for line in gateway.lines] == [(dialed, PORT)]


@with_scripted_nodes
async def test_each_client_keeps_its_own_link_until_it_breaks(gateway):
    ada, bob = gateway.connect(), gateway.connect()
    ada.principal, ada.client_host = "User:ada", "the host of ada"
    gateway.script(2, None, None, None, HANG_UP)

    for client in (ada, bob, ada, ada, bob, ada):
        await ask(gateway, 2, client)

    assert [gateway.lines.index(asked.line) for asked in gateway.asked] == [0, 1, 0, 0, 1, 2]
    assert gateway.lines[0].client == gateway.lines[2].client == ("User:ada", "the host of ada")


@with_scripted_nodes
async def test_nothing_is_sent_for_a_client_that_has_left(gateway):
    client = gateway.connect()
    context = gateway.context(client, 4)
    await context.ask_each({2: REQUEST, 3: REQUEST})
    client.close()

    assert gateway.open_lines() == []
    assert await context.ask(2, REQUEST) == failure("the client has left", was_sent=False)
    await asyncio.sleep(1)
    assert len(gateway.lines) == 2


@with_scripted_nodes
async def test_a_stop_closes_links_and_probes_and_opens_no_more(gateway):
    subscribers = len(gateway.image._subscribers)
    context = gateway.context(gateway.connect(), 4)
    gateway.silent.add(2)
    asking = asyncio.create_task(context.ask(2, REQUEST))
    await asyncio.sleep(PROBE_S + CHECK_S)
    assert len(gateway.open_lines()) == 2

    await gateway.forwarder.stop()

    assert isinstance(await asking, NoResponse)
    assert isinstance(await context.ask(3, REQUEST), NoResponse)
    assert (gateway.open_lines(), len(gateway.image._subscribers)) == ([], subscribers - 1)


@with_scripted_nodes
async def test_other_commands_about_a_silent_node_do_not_shorten_its_time(gateway):
    gateway.silent.add(2)
    incarnation = gateway.image.nodes[2].incarnation
    for at_ms in (100, 200):
        gateway.after(at_ms, gateway.node.apply, AllocateProducerIds(node_id=2, incarnation=incarnation, count=1000))

    assert isinstance(await ask(gateway, 2), NoResponse)
    assert now_ms() == 1000 * SILENCE_S
