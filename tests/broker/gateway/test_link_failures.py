"""A link sends nothing before its node has confirmed it, and says of each failed request whether it was sent."""

import asyncio

import pytest
from support.nodes.scripted_gateway import (
    HANG_UP,
    ScriptedGateway,
    limits,
    logged,
    now_ms,
    response_to,
    with_scripted_nodes,
)

import walrusmq
from walrusmq.broker.forwarding.stale_clients import GATEWAY_CLIENT_ID
from walrusmq.broker.gateway import context as gateway_context
from walrusmq.broker.gateway import link
from walrusmq.broker.gateway.link import MAX_SENT_PER_ITERATION_BYTES, NOT_THE_NODE, NoResponse
from walrusmq.protocol.errors import ErrorCode, MalformedMessage
from walrusmq.protocol.messages.api_versions import ApiVersionsResponse
from walrusmq.protocol.messages.describe_groups import DescribedGroup, DescribeGroupsRequest
from walrusmq.protocol.messages.fetch import FetchableTopicResponse, FetchRequest, PartitionData
from walrusmq.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment

UNIDENTIFIED = "it couldn't ask this node who the client is"


@pytest.fixture
def gateway():
    """The nodes return the bytes that they get."""
    return ScriptedGateway(lambda asked: response_to(asked.request, assignment=asked.request.assignments[0].assignment))


@pytest.fixture
def context(gateway):
    return gateway.context(gateway.connect(), 5)


async def echo(context, data=b"x"):
    """What node 2 returns, or the failure."""
    response = await context.ask(2, SyncGroupRequest(assignments=[SyncGroupRequestAssignment(assignment=data)]))
    return response if isinstance(response, NoResponse) else bytes(response.assignment)


def failure(reason, *, was_sent):
    return NoResponse(f"the gateway can't reach node 2: {reason}", was_sent)


@with_scripted_nodes
async def test_the_greeting_names_the_node_that_it_expects_and_the_gateway(gateway, context):
    await echo(context)

    hello = gateway.lines[0].greeting
    assert (hello.cluster_id, hello.node_id) == (gateway.node.me.cluster_id, 2)
    assert (hello.client_software_name, hello.gateway_id) == (GATEWAY_CLIENT_ID, 1)
    assert walrusmq.__version__.startswith(hello.client_software_version or "no version")


@pytest.mark.parametrize(
    ("code", "knows_clients", "reason"),
    [
        (ErrorCode.REBOOTSTRAP_REQUIRED, False, NOT_THE_NODE),
        (ErrorCode.REBOOTSTRAP_REQUIRED, True, NOT_THE_NODE),
        (ErrorCode.CLUSTER_AUTHORIZATION_FAILED, False, UNIDENTIFIED),
        (ErrorCode.NONE, True, UNIDENTIFIED),
        (None, False, "it closed the connection"),
    ],
)
@with_scripted_nodes
async def test_nothing_is_sent_after_a_failed_greeting_and_its_token_is_void(
    gateway, context, code, knows_clients, reason
):
    gateway.node.knows_clients = knows_clients
    gateway.greet = lambda _: HANG_UP if code is None else ApiVersionsResponse(error_code=code)

    assert await echo(context) == failure(reason, was_sent=False)
    assert (gateway.asked, gateway.open_lines()) == ([], [])
    assert gateway.node.gateway_tokens.redeem(bytes(gateway.lines[0].greeting.gateway_token), 2, b"") is None


@pytest.mark.parametrize("knows_clients", [False, True])
@with_scripted_nodes
async def test_a_node_has_to_ask_who_the_client_is_only_if_that_matters(gateway, context, knows_clients):
    gateway.node.knows_clients = knows_clients
    if not knows_clients:
        gateway.greet = lambda _: ApiVersionsResponse()

    assert await echo(context) == b"x"


@with_scripted_nodes
async def test_all_unanswered_requests_of_a_broken_link_may_have_been_served(gateway, context):
    gateway.script(2, None, HANG_UP)

    lost = failure("it closed the connection", was_sent=True)
    assert await asyncio.gather(echo(context), echo(context), echo(context)) == [b"x", lost, lost]
    assert gateway.forwarder.upstreams.by_id[2].links == set()


@with_scripted_nodes
async def test_failed_requests_are_counted_and_logged_once_a_second_but_idle_links_are_not(gateway, context, caplog):
    await echo(context)
    gateway.cut(2)
    gateway.refusing.add(2)
    await asyncio.sleep(0)

    for pause_s in (0.5, 0.6, 0):
        assert await echo(context) == failure("connection refused", was_sent=False)
        await asyncio.sleep(pause_s)

    upstream = gateway.forwarder.upstreams.by_id[2]
    line = "can't forward clients' requests to the client port of node 2: connection refused"
    assert (upstream.forwarded, upstream.failures) == (4, 3)
    assert logged(caplog) == [line, f"{line} (1 similar lines suppressed)"]


@with_scripted_nodes
async def test_a_link_keeps_the_first_reason_of_its_failure_and_never_calls_back_at_once(gateway, context):
    broken, outcomes = context.links.to(2), []
    broken.close("first")
    broken.close("second")
    broken.send([b""], outcomes.append)
    assert outcomes == []

    await asyncio.sleep(1)
    assert outcomes == [failure("first", was_sent=False)]


@pytest.mark.parametrize("is_too_late", [False, True])
@with_scripted_nodes
async def test_a_link_that_is_closed_while_it_connects_leaves_no_connection(gateway, context, is_too_late):
    async def dial_slowly(*arguments):
        try:
            await asyncio.sleep(1)
        except asyncio.CancelledError:
            if not is_too_late:
                raise
        await dial(*arguments)

    dial, gateway.dial = gateway.dial, dial_slowly
    gateway.after(100, context.connection.close)

    assert await echo(context) == failure("the client has left", was_sent=False)
    await asyncio.sleep(2)
    assert [line.is_closing() for line in gateway.lines] == [True] * is_too_late
    assert not gateway.node.gateway_tokens._issued


@pytest.mark.parametrize("has_link", [False, True])
@with_scripted_nodes
async def test_pipelined_requests_of_any_size_keep_their_order(gateway, context, has_link):
    if has_link:
        await echo(context)
    sizes = [100_000, 1, MAX_SENT_PER_ITERATION_BYTES + 5, 2, *[60_000] * 6, 3]
    values = [bytes([number]) * size for number, size in enumerate(sizes)]

    assert await asyncio.gather(*(echo(context, value) for value in values)) == values


@with_scripted_nodes
async def test_a_long_request_waits_while_the_node_reads_nothing(gateway, context):
    await echo(context)
    gateway.lines[0].link.pause_writing()
    gateway.after(100, gateway.lines[0].link.resume_writing)

    assert await echo(context, bytes(100_000)) == bytes(100_000)
    assert now_ms() == 100


@pytest.mark.parametrize("sizes", [[3 * MAX_SENT_PER_ITERATION_BYTES], [60_000] * 100], ids=["long", "many"])
@with_scripted_nodes
async def test_a_link_sends_a_limited_amount_in_one_iteration_of_the_loop(gateway, context, sizes):
    await echo(context)
    (line,) = gateway.lines
    write, written = line.write, []
    line.write = lambda data: written.append(len(data)) or write(data)

    sending = asyncio.gather(*(echo(context, bytes(size)) for size in sizes))
    while not sending.done():
        written.clear()
        await asyncio.sleep(0)
        assert sum(written) < 1.5 * MAX_SENT_PER_ITERATION_BYTES


@with_scripted_nodes
async def test_a_broken_connection_gives_the_systems_reason(gateway, context):
    gateway.script(2, lambda asked: asked.line.link.connection_lost(ConnectionResetError("reset by peer")))

    assert await echo(context) == failure("reset by peer", was_sent=True)


@with_scripted_nodes
async def test_a_short_response_does_not_wait_for_memory(gateway, context):
    gateway.forwarder.change_limits(limits(1))
    older, waiting = (gateway.context(gateway.connect(), 5) for _ in range(2))
    older.account.is_collecting = waiting.account.is_collecting = context.account.is_collecting = True
    await echo(older, bytes(100_000))
    blocked = asyncio.create_task(echo(waiting, bytes(100_000)))
    await asyncio.sleep(0.1)

    async with asyncio.timeout(0.1):
        assert await echo(context, bytes(20_000)) == bytes(20_000)
    assert not blocked.done()


@pytest.mark.parametrize("has_begun", [False, True])
@with_scripted_nodes
async def test_no_buffer_is_made_for_a_long_response_that_nobody_wants(gateway, context, monkeypatch, has_begun):
    sizes = []
    monkeypatch.setattr(link, "_allocate", lambda size: sizes.append(size) or bytearray(size))
    gateway.forwarder.change_limits(limits(1))
    gateway.script(2, lambda _: asyncio.sleep(0.1))
    abandoned = asyncio.create_task(echo(context, bytes(100_000)))
    gateway.after(101 if has_begun else 50, abandoned.cancel)
    older = gateway.context(gateway.connect(), 5).account
    older.is_collecting = context.account.is_collecting = True
    older.reserve(1)
    await asyncio.sleep(0.2)

    assert await echo(context) == b"x"
    assert sizes == []


@pytest.mark.parametrize("ending", ["memory", "cancelled", "closed"])
@with_scripted_nodes
async def test_a_response_that_waits_for_memory_does_not_block_its_link_for_good(gateway, context, ending):
    """Another client's request is older, so only that one may exceed the limit."""
    gateway.forwarder.change_limits(limits(150_000))
    older = gateway.context(gateway.connect(), 5)
    older.account.is_collecting = context.account.is_collecting = True
    await echo(older, bytes(100_000))
    waiting = asyncio.create_task(echo(context, bytes(100_000)))
    await asyncio.sleep(0.1)
    assert not waiting.done()

    if ending == "memory":
        older.connection.close()
        assert await waiting == bytes(100_000)
    elif ending == "cancelled":
        waiting.cancel()
    else:
        gateway.cut(2)
        assert await waiting == failure("it closed the connection", was_sent=True)

    async with asyncio.timeout(0.1):
        assert await echo(context) == b"x"
    assert gateway.forwarder.response_memory.used_bytes < 101_000


@pytest.mark.parametrize(
    ("is_fetch", "count", "used_bytes", "is_dropped"),
    [(False, 3000, 251, True), (False, 3000, 250, False), (False, 1001, 251, False), (True, 3000, 251, False)],
)
@with_scripted_nodes
async def test_a_large_response_is_dropped_while_memory_is_short_but_never_records(
    gateway, context, monkeypatch, is_fetch, count, used_bytes, is_dropped
):
    monkeypatch.setattr(gateway_context, "LARGEST_POOLED_BYTES", 20_000)
    memory = context.connection.memory
    memory.max_bytes, memory.kept_bytes = 1000, used_bytes
    request = FetchRequest() if is_fetch else DescribeGroupsRequest()
    records = [FetchableTopicResponse(partitions=[PartitionData()] * count)]
    response = response_to(request, **({"responses": records} if is_fetch else {"groups": [DescribedGroup()] * count}))
    gateway.script(2, response)

    dropped = NoResponse("the gateway has no memory for such a large response now", was_sent=True)
    assert await context.ask(2, request) == (dropped if is_dropped else response)
    assert memory.kept_bytes == used_bytes


@pytest.mark.parametrize("is_confirmed", [False, True])
@with_scripted_nodes
async def test_an_impossible_frame_size_means_a_stranger_only_before_the_greeting(gateway, context, is_confirmed):
    """From a confirmed node it is a bug. The event loop logs the exception, and closes the connection."""
    if is_confirmed:
        await echo(context)
    gateway.silent.add(2)
    asking = asyncio.create_task(echo(context))
    await asyncio.sleep(0.1)

    (line,) = gateway.lines
    line.link.get_buffer(-1)[:4] = b"\xff" * 4
    try:
        line.link.buffer_updated(4)
    except MalformedMessage:
        line.link.connection_lost(OSError("malformed"))

    assert await asking == failure("malformed" if is_confirmed else NOT_THE_NODE, was_sent=is_confirmed)


@with_scripted_nodes
async def test_a_stop_ends_the_checks_for_free_memory(gateway, context):
    gateway.forwarder.change_limits(limits(1))
    older = gateway.context(gateway.connect(), 5).account
    older.is_collecting = context.account.is_collecting = True
    older.reserve(1)
    granted = context.account.reserve(100_000)
    await asyncio.sleep(0.1)

    await gateway.forwarder.stop()
    older.release()
    await asyncio.sleep(1)
    assert not granted.done()


@pytest.mark.parametrize("is_short", [False, True])
@with_scripted_nodes
async def test_while_memory_is_short_a_link_reads_little_of_a_response_that_may_be_long(gateway, context, is_short):
    def read_bytes():
        return len(context.links.to(2).get_buffer(-1))

    gateway.script(2, lambda _: asyncio.sleep(1))
    asking = asyncio.create_task(echo(context))
    await asyncio.sleep(0.1)
    gateway.forwarder.response_memory.is_short = is_short
    assert read_bytes() == (link.SHORT_RECEIVE_BYTES if is_short else link.RECEIVE_BYTES)

    await asking
    assert read_bytes() == link.RECEIVE_BYTES, "no response is due"


@with_scripted_nodes
async def test_a_greeting_is_not_taken_for_the_response_of_the_request_behind_it(gateway, context):
    gateway.forwarder.response_memory.is_short = True
    gateway.silent.add(2)
    asking = asyncio.create_task(echo(context))
    await asyncio.sleep(0.1)

    assert len(context.links.to(2).get_buffer(-1)) == link.RECEIVE_BYTES
    asking.cancel()


@with_scripted_nodes
async def test_a_long_response_counts_for_its_own_request_and_not_for_the_next(gateway, context):
    other = gateway.context(gateway.connect(), 5)
    other.links = context.links

    await asyncio.gather(echo(context, bytes(100_000)), echo(other))

    assert (context.account.held_bytes // 1000, other.account.held_bytes) == (100, 0)


@with_scripted_nodes
async def test_a_plain_callback_gets_a_long_response_without_reserving_memory(gateway, context):
    request, frames = SyncGroupRequest(assignments=[SyncGroupRequestAssignment(assignment=bytes(100_000))]), []
    api_key = request.SCHEMA.api_key

    context.links.to(2).send(
        [link.header(api_key, 5, None), link.format_of(api_key, 5).request.encode(request)], frames.append
    )
    await asyncio.sleep(1)

    assert ([len(frame) // 1000 for frame in frames], gateway.forwarder.response_memory.used_bytes) == ([100], 0)
