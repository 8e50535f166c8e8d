"""The dispatcher with handlers that the test plays: what they are told, and what becomes of each kind of outcome."""

import asyncio
from types import SimpleNamespace

import pytest
from support.nodes.embedded import produce
from support.nodes.played_sockets import settled

from walrusmq.broker.handlers import HANDLER_MODULES
from walrusmq.broker.server.dispatcher import MAX_KEPT_CLIENT_ID_BYTES, Dispatcher
from walrusmq.broker.server.handling import CLOSE_CONNECTION, NO_RESPONSE, SHORT_ELEMENTS, Route, when_ready
from walrusmq.broker.server.request_memory import LARGEST_POOLED_BYTES
from walrusmq.protocol.frames import decode_response, encode_request
from walrusmq.protocol.layout import MAX_REQUEST_ELEMENTS
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.delete_groups import DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse
from walrusmq.protocol.messages.offset_commit import OffsetCommitRequest, OffsetCommitResponse
from walrusmq.protocol.messages.produce import ProduceRequest, TopicProduceData
from walrusmq.runtime.timing.waits import Deferred

ASKED = DeleteGroupsRequest()
KEY = ASKED.SCHEMA.api_key


class Handlers:
    """Each returns the next of the ``outcomes``, or else an empty response."""

    def __init__(self, port):
        self.outcomes = []
        self.calls = []
        """Which function was called, and with which context."""
        self.routes = 0
        self.dispatcher = Dispatcher(
            HANDLER_MODULES, self._new_context, port.listener.clock, port.metrics, port.slicer, self._new_route
        )
        port.listener.dispatch_to(self.dispatcher)

    def _new_context(self, connection, api_version, client_id):
        return SimpleNamespace(api_version=api_version, client_id=client_id)

    def _new_route(self, module, api_key, version):
        def handler(kind):
            def handle(request, context):
                self.calls.append((kind, context))
                return self.outcomes.pop(0) if self.outcomes else route.response()

            return handle

        self.routes += 1
        route = Route(module, api_key, version)
        route.function, route.long_function, route.new_fast_path = handler("short"), handler("long"), None
        return route


@pytest.fixture
def handlers(port):
    return Handlers(port)


def frame(correlation_id=1, request=ASKED, version=2, client_id="app"):
    return encode_request(request, version, correlation_id, client_id)


def answered(client):
    """The correlation ids of the responses."""
    ids, rest = [], bytes(client.received)
    while rest:
        ids.append(int.from_bytes(rest[4:8]))
        rest = rest[4 + int.from_bytes(rest[:4]) :]
    return ids


async def test_a_context_is_reused_until_the_version_or_the_client_id_changes(port, handlers):
    client = port.connect()
    longest = "x" * MAX_KEPT_CLIENT_ID_BYTES
    asked = [(2, "a"), (2, "a"), (1, "a"), (1, "a"), (2, "a"), (2, "b"), (2, "bb"), (1, "b"), (1, None), (1, None)]
    asked += [(1, longest), (1, longest), (1, longest + "x"), (1, longest + "x"), (1, ""), (1, "")]

    for version, client_id in asked:
        client.send(frame(version=version, client_id=client_id))
        await settled()
        assert client.connection.client_id[:10] == (client_id or "")[:10]
        assert len(client.connection.client_id_bytes) <= MAX_KEPT_CLIENT_ID_BYTES

    contexts = [context for _, context in handlers.calls]
    assert [(context.api_version, context.client_id) for context in contexts] == asked
    assert [at for at in range(1, len(asked)) if contexts[at] is contexts[at - 1]] == [1, 3, 11, 15]
    assert (port.metrics.requests[KEY], len(answered(client)), handlers.routes) == (len(asked), len(asked), 2)

    handlers.dispatcher.forget_routes()
    client.send(frame(version=1, client_id=""))
    assert handlers.routes == 3


async def test_a_tagged_field_in_a_header_is_skipped_also_after_a_plain_header(port, handlers):
    client, plain = port.connect(), frame()
    tags_at = plain.index(b"app") + 3
    tagged = plain[4:tags_at] + b"\1\7\2ab" + plain[tags_at + 1 :]

    client.send(plain, len(tagged).to_bytes(4) + tagged)
    await settled()

    assert (answered(client), client.end) == ([1, 1], None)


@pytest.mark.parametrize(
    "request_", [ASKED, DeleteGroupsRequest(groups_names=["g"] * 2 * SHORT_ELEMENTS)], ids=["short", "long"]
)
async def test_a_malformed_request_is_named_and_closes_behind_the_earlier_responses(port, handlers, caplog, request_):
    client, cut = port.connect(), frame(2, request_)[4:-1]

    client.send(frame(1), len(cut).to_bytes(4) + cut, frame(3))
    await asyncio.sleep(1)

    assert (answered(client), client.end[0], len(handlers.calls)) == ([1], "closed", 1)
    assert ["a malformed DeleteGroups v2 request" in line for line in caplog.messages] == [True]


async def test_a_request_with_too_many_items_is_logged_with_the_limit(port, handlers, caplog):
    client = port.connect()
    request = frame(1, DeleteGroupsRequest(groups_names=["g"] * (MAX_REQUEST_ELEMENTS + 1)))

    client.send(request)
    await asyncio.sleep(1)

    assert (client.end[0], handlers.calls) == ("closed", [])
    (line,) = caplog.messages
    assert "a DeleteGroups request has more than 131,072 items" in line
    assert "malformed" not in line


@pytest.mark.parametrize("delay", ["none", "deferred", "coroutine", "both"])
@pytest.mark.parametrize(
    ("outcome", "ids"),
    [(DeleteGroupsResponse(), [1, 2]), (NO_RESPONSE, [2]), (CLOSE_CONNECTION, [])],
    ids=["response", "none", "close"],
)
async def test_an_outcome_has_the_same_effect_however_it_is_delayed(port, handlers, delay, outcome, ids):
    client, seen = port.connect(), []
    delayed = outcome
    if delay in ("deferred", "both"):
        delayed = Deferred()
        asyncio.get_running_loop().call_later(1, delayed.resolve, outcome)
    if delay in ("coroutine", "both"):
        delayed = asyncio.sleep(0.5, delayed)
    handlers.outcomes.append(when_ready(delayed, lambda ready: seen.append(ready) or ready))

    client.send(frame(1), frame(2))
    await asyncio.sleep(2)

    assert (answered(client), client.end is None, seen) == (ids, bool(ids), [outcome])


@pytest.mark.parametrize(("count", "kind"), [(SHORT_ELEMENTS, "short"), (SHORT_ELEMENTS + 1, "long"), (3000, "long")])
async def test_a_long_request_has_its_own_handler_and_the_errors_of_its_response_count_once(
    port, handlers, count, kind
):
    client = port.connect()
    response = DeleteGroupsResponse(results=[DeletableGroupResult(group_id="g", error_code=5)] * count)
    handlers.outcomes.append(response)

    client.send(frame(request=DeleteGroupsRequest(groups_names=["g"] * count)))
    await settled()

    assert decode_response(bytes(client.received[4:]), KEY, 2)[0] == response
    assert ([call for call, _ in handlers.calls], port.metrics.request_errors) == ([kind], {(KEY, 5): count})
    assert (port.listener.memory.used_bytes, port.listener.memory.elements.used) == (0, 0)


@pytest.mark.parametrize("topics", [1, SHORT_ELEMENTS], ids=["short", "long"])
@pytest.mark.parametrize(("appends_s", "begun"), [(None, [3, 3]), (1, [2, 3])])
async def test_the_next_write_begins_only_once_the_batches_before_it_are_appended(
    port, handlers, topics, appends_s, begun
):
    client, write = port.connect(), ProduceRequest(topic_data=[TopicProduceData(name="t")] * topics)
    handlers.outcomes += [Deferred(), asyncio.sleep(appends_s, Deferred()) if appends_s else Deferred(), Deferred()]
    client.send(frame(1, write, 9) * 3, frame(2))

    counts = []
    for _ in range(2):
        await asyncio.sleep(0.75)
        counts.append(len(handlers.calls))

    assert (counts, answered(client)) == (begun, [])


@pytest.mark.parametrize(("commits_s", "finish_s"), [([], 0), ([1], 1), ([2, 1], 2), ([1, 9], 5)])
async def test_a_stop_waits_for_pending_commits_within_its_grace_but_for_no_other_deferred_response(
    port, handlers, commits_s, finish_s
):
    handlers.outcomes.append(Deferred())
    port.connect().send(frame())
    clients = [port.connect() for _ in commits_s]
    for client, commit_s in zip(clients, commits_s, strict=True):
        handlers.outcomes.append(stored := Deferred())
        asyncio.get_running_loop().call_later(commit_s, stored.resolve, OffsetCommitResponse())
        client.send(frame(request=OffsetCommitRequest(), version=8))

    await handlers.dispatcher.finish(5)
    assert port.time.elapsed_s == finish_s

    await asyncio.sleep(10)
    assert all(answered(client) == [1] for client in clients)


@pytest.mark.parametrize(("excess", "kind"), [(0, "short"), (1, "long")])
async def test_a_batch_that_is_too_large_for_the_pool_goes_to_the_long_handler(port, handlers, excess, kind):
    def write(size_bytes):
        return frame(request=produce("t", bytes(size_bytes)), version=8)

    port.connect().send(write(LARGEST_POOLED_BYTES + 4 - len(write(0)) + excess))
    await settled()

    assert [call for call, _ in handlers.calls] == [kind]


async def test_a_client_id_that_claims_more_bytes_than_its_frame_has_is_refused(port, handlers, caplog):
    client, whole = port.connect(), encode_request(ApiVersionsRequest(), 0, 1, "app")

    client.send(whole, whole.replace(b"\0\3app", b"\0\4app"))
    await asyncio.sleep(1)

    assert (answered(client), client.end[0]) == ([1], "closed")
    assert "not a Kafka request" in caplog.text
