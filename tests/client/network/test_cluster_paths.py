"""Which node a client asks, and when, while nodes fail, fall silent or know too little."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from support.clients.offline import elapsed_s, in_client_time
from support.external.broker_script import HOST, hang_up
from support.external.scripted_cluster import ADDRESS, ScriptedCluster

from walrusmq.client import BrokerError, Closed, ConnectError, Timeout
from walrusmq.client.addresses import MAX_ADDRESSES, FailedPaths
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.cluster import SHARING, TRANSACTION, Cluster, bounded
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.find_coordinator import Coordinator, FindCoordinatorResponse
from walrusmq.protocol.messages.list_groups import ListGroupsRequest, ListGroupsResponse
from walrusmq.protocol.messages.metadata import MetadataRequest, MetadataResponse, MetadataResponseBroker
from walrusmq.protocol.messages.sasl_authenticate import SaslAuthenticateResponse
from walrusmq.protocol.messages.sasl_handshake import SaslHandshakeResponse

ATTEMPTS_S = [0, 0.02, 0.06, 0.14, 0.3, 0.62, 1.26, 2.26, 3.26, 4.26]
"""When a request with a timeout of five seconds is tried."""
ADA = {"sasl_plain_username": "ada", "sasl_plain_password": "oysters", "sasl_mechanism": "PLAIN"}


@pytest.fixture
def script(monkeypatch):
    script = ScriptedCluster(monkeypatch)
    script.answer("ListGroups", ListGroupsResponse())
    script.answer("SaslHandshake", SaslHandshakeResponse(mechanisms=["PLAIN"]))
    script.answer("SaslAuthenticate", SaslAuthenticateResponse())
    return script


def new_cluster(*ports, **options):
    addresses = [f"{HOST}:{port}" for port in ports or [1]]
    return Cluster(addresses, client_id="me", request_timeout_ms=5000, ssl_context=None, **options)


@asynccontextmanager
async def started(script, *ports):
    """A client whose start isn't among the requests. At the end, it has left no connection open."""
    cluster = new_cluster(*ports)
    await cluster.start()
    script.asked.clear()
    script.dials.clear()

    yield cluster
    await cluster.close()
    assert script.open_ports() == []


async def failure(work, kind=ConnectError):
    with pytest.raises(kind) as raised:
        await work
    return raised.value


async def node_that_answers(script, cluster):
    await cluster.ask(ListGroupsRequest())
    return script.asked[-1].node_id


def found(node_id=0, code=0):
    coordinator = Coordinator(node_id=node_id, host=HOST, port=node_id, error_code=code, error_message="Why")
    return FindCoordinatorResponse(coordinators=[coordinator])


@pytest.mark.parametrize(
    ("ports", "refusing", "silent", "dials", "kept"),
    [
        ([1, 2], [], [], [(0, 1)], [1]),
        ([2, 1], [2], [], [(0, 2), (0, 1)], [1]),
        ([1, 2], [], [1], [(0, 1), (0.25, 2)], [2]),
        ([9], [], [], [(0, 9), (0, 1), (0, 2), (0, 3)], [1, 2, 3, 9]),
        ([9], [1, 2], [], [(0, 9), (0, 1), (0, 2), (0, 3)], [3, 9]),
    ],
)
@in_client_time
async def test_a_start_needs_one_address_and_one_advertised_node(script, ports, refusing, silent, dials, kept):
    script.nodes = [1, 2, 3, 4]
    script.refusing, script.silent = refusing, silent
    cluster = new_cluster(*ports)
    await cluster.start()

    await asyncio.sleep(0.01)
    assert (script.dials, script.open_ports()) == (dials, kept)
    assert [node for node in script.nodes if cluster.open_connection(node)] == [port for port in kept if port != 9]


@in_client_time
async def test_a_start_that_reaches_nobody_names_the_refusals_before_the_timeouts(script):
    script.silent, script.refusing = {1}, {2, 3}
    error = await failure(new_cluster(1, 2, 3, 2).start())

    assert (error.reason, error.is_retriable, elapsed_s(), script.open_ports()) == ("refused", True, 4, [])
    assert str(error).startswith(f"no broker can be reached: {HOST}:2, {HOST}:3: nothing listens there")
    assert f"the port; {HOST}:1: no answer" in str(error)


@pytest.mark.parametrize(
    ("bootstrap", "advertised", "advice"),
    [
        ("127.0.0.1", "127.0.0.1", "change the broker's advertised address"),
        ("127.0.0.1", "broker.test", "change the broker's advertised address"),
        ("127.0.0.1", "192.0.2.1", "let the broker advertise localhost"),
        ("192.0.2.2", "192.0.2.1", "change the broker's advertised address"),
    ],
)
@in_client_time
async def test_a_start_blames_an_advertised_address_that_fails(script, monkeypatch, bootstrap, advertised, advice):
    async def resolve(host, limit):
        return [HOST]

    monkeypatch.setattr("walrusmq.client.network.connection.resolve", resolve)
    nodes = [MetadataResponseBroker(node_id=number, host=advertised, port=number) for number in (1, 2)]
    script.answer("Metadata", MetadataResponse(brokers=nodes, controller_id=1))
    script.refusing = {1, 2}

    cluster = Cluster(f"{bootstrap}:9", client_id="me", request_timeout_ms=5000, ssl_context=None)
    error = await failure(cluster.start())
    assert (error.reason, error.address, script.open_ports()) == ("refused", f"{advertised}:1", [])
    assert f"advertises this address for node 1. If it is wrong for this machine, {advice}" in error.message


@pytest.mark.parametrize(
    ("hang_ups", "login", "reason"), [(1, {}, None), (1, ADA, None), (2, {}, "login"), (2, ADA, "lost")]
)
@in_client_time
async def test_only_a_second_hang_up_shows_that_a_login_is_missing(script, hang_ups, login, reason):
    script.script("Metadata", *[hang_up] * hang_ups, script.answers["Metadata"])
    cluster = new_cluster(**login)

    if reason is None:
        await cluster.start()
    else:
        assert (await failure(cluster.start())).reason == reason
    assert script.nodes_asked("Metadata") == [1, 1]


@in_client_time
async def test_a_start_accepts_a_broker_that_knows_no_node(script):
    script.nodes = []
    async with started(script) as cluster:
        assert (cluster.metadata.nodes, await node_that_answers(script, cluster)) == ({}, 1)


@in_client_time
async def test_callers_share_a_connection_for_each_node_and_purpose(script):
    async with started(script) as cluster:
        keys = [(2, ""), (2, ""), (2, "fetch"), (1, "")]
        callers = [asyncio.create_task(cluster.connection(*key)) for key in [keys[0], *keys]]
        await asyncio.sleep(0)
        callers.pop(0).cancel()
        assert len(cluster.pending_work()) == 2

        assert await asyncio.gather(*callers) == [cluster.open_connection(*key) for key in keys]
        assert (script.open_ports(), cluster.pending_work()) == ([1, 2, 2], [])

        script.kill(2)
        assert cluster.open_connection(2) is None
        assert "advertises this address for node 2" in (await failure(cluster.connection(2))).message

        script.kill(1)
        assert (await failure(cluster.connection(1))).message.endswith("or check the port")
        assert str(await failure(cluster.connection(7))) == "the cluster has no node 7 at the moment"

        script.refusing.clear()
        assert (await cluster.connection(2)).lost is None


@in_client_time
async def test_a_close_ends_all_that_waits_and_refuses_all_that_follows(script):
    async with started(script) as cluster:
        script.silent = {1, 2}
        works = [cluster.connection(2), cluster.refresh(["t"]), cluster.ask_node(1, ListGroupsRequest())]
        callers = asyncio.gather(*works, return_exceptions=True)
        await asyncio.sleep(1)

    assert ([type(error) for error in await callers], elapsed_s()) == ([Closed, Closed, ConnectError], 1)
    for work in (cluster.connection(1), cluster.any_connection()):
        await failure(work, Closed)
    assert script.dials == [(0, 2)]


@pytest.mark.parametrize(("wait_s", "end_s"), [(0, 5), (7, 12)])
@in_client_time
async def test_a_request_to_a_node_has_its_version_its_connection_and_its_time(script, wait_s, end_s):
    async with started(script) as cluster:
        await cluster.ask(ListGroupsRequest(), version=1)
        await cluster.ask_coordinator("g", ListGroupsRequest(), lambda _: [], version=2, purpose="own")
        assert ([each.version for each in script.requests("ListGroups")], script.open_ports()) == ([1, 2], [1, 1])

        script.delays_s["ListGroups"] = 99
        waits = {"wait_s": wait_s} if wait_s else {}
        error = await failure(cluster.ask_coordinator("g", ListGroupsRequest(), lambda _: [], **waits))
        assert (error.reason, elapsed_s()) == ("timeout", end_s)

        await failure(cluster.ask_node(2, ListGroupsRequest(), **waits))
        assert elapsed_s() == 2 * end_s


@in_client_time
async def test_nodes_that_do_not_help_take_turns(script):
    script.nodes = [1, 2, 3]
    async with started(script) as cluster:
        answered = [await node_that_answers(script, cluster)]
        for _ in range(4):
            cluster.prefer_another_node()
            answered += [await node_that_answers(script, cluster) for _ in range(2)]

        assert answered == [1, 2, 2, 3, 3, 1, 1, 2, 2]
        assert script.dials == [(0, 2), (0, 3)]


@in_client_time
async def test_requests_wait_one_second_in_all_for_a_better_node(script):
    async with started(script) as cluster:
        script.silent = {2}
        cluster.prefer_another_node()
        for _ in range(3):
            await cluster.ask(ListGroupsRequest())
            await asyncio.sleep(0.5)

        assert (script.times_s("ListGroups"), script.nodes_asked("ListGroups")) == ([1, 1.5, 2], [1, 1, 1])

        await asyncio.sleep(5)
        await cluster.ask(ListGroupsRequest())
        assert script.dials == [(0, 2)]


@in_client_time
async def test_any_node_is_never_one_with_a_purpose_and_an_unlisted_one_only_at_need(script):
    async with started(script) as cluster:
        await cluster.connection(1, "fetch")
        await cluster.connection(2)
        script.nodes = [2]
        await cluster.refresh([])
        assert await node_that_answers(script, cluster) == 2

        script.kill(2)
        assert await cluster.any_connection() is cluster.open_connection(1)

        cluster.open_connection(1).close()
        assert await cluster.any_connection() is not cluster.open_connection(1, "fetch")


@in_client_time
async def test_a_node_that_lists_an_unreachable_one_is_left(script):
    script.nodes = [1, 2, 3]
    async with started(script) as cluster:
        script.kill(2)
        await failure(cluster.connection(2))
        assert await node_that_answers(script, cluster) == 3
        assert script.dials == [(0, 2), (0, 3)]


@in_client_time
async def test_without_nodes_the_bootstrap_addresses_take_turns_on_one_connection(script):
    script.nodes = []
    async with started(script, 8, 9) as cluster:
        for port in (9, 8, 9):
            assert (await node_that_answers(script, cluster), script.open_ports()) == (port, [port])
            cluster.prefer_another_node()


@in_client_time
async def test_a_search_and_a_caller_that_reach_the_same_node_keep_one_connection(script):
    async with started(script) as cluster:
        cluster.prefer_another_node()
        first, second = await asyncio.gather(cluster.any_connection(), cluster.connection(2))
        assert (first, first.lost, script.open_ports()) == (second, None, [1, 2])


@in_client_time
async def test_a_timeout_casts_doubt_on_each_connection_that_was_silent_as_well(script):
    script.nodes = [1, 2, 3, 4, 5, 6]
    async with started(script) as cluster:
        for key in [(2, ""), (3, ""), (4, ""), (5, SHARING), (6, "")]:
            await cluster.connection(*key)

        script.silent = {1, 2}
        timing_out = asyncio.create_task(failure(cluster.ask_node(1, ListGroupsRequest())))
        cluster.open_connection(2).send(ListGroupsRequest(), 99)
        for node_id, after_s in [(3, 2.25), (4, 0.25)]:
            await asyncio.sleep(after_s)
            await cluster.ask_node(node_id, ListGroupsRequest())

        await timing_out
        assert script.open_ports() == [2, 4, 5]
        assert (script.times_s("Metadata"), script.nodes_asked("Metadata")) == ([5], [5])

        script.silent = set()
        answered = []
        for _ in range(6):
            answered.append((await cluster.any_connection()).address)
            cluster.prefer_another_node()
        assert answered == [f"{HOST}:{port}" for port in (4, 3, 5, 6, 2, 1)]


@pytest.mark.parametrize(
    ("error", "codes", "nodes"),
    [
        (ConnectError("lost", "", "gone"), (), [1] * 10),
        (ConnectError("login", "", "refused"), (), [1]),
        (BrokerError(ErrorCode.NOT_CONTROLLER, "t"), [ErrorCode.NOT_CONTROLLER], [1, 2] * 5),
        (BrokerError(ErrorCode.NOT_CONTROLLER, "t"), (), [1]),
        (BrokerError(ErrorCode.INVALID_CONFIG, "t"), [ErrorCode.INVALID_CONFIG], [1] * 10),
    ],
)
@in_client_time
async def test_retries_pause_longer_each_time_and_end_before_the_timeout(script, caplog, error, codes, nodes):
    async def attempt():
        await cluster.ask(ListGroupsRequest())
        raise error

    async with started(script) as cluster:
        assert await failure(cluster.retry("trying", attempt, codes), type(error)) is error

    assert (script.times_s("ListGroups"), script.nodes_asked("ListGroups")) == (ATTEMPTS_S[: len(nodes)], nodes)
    assert caplog.messages == [f"still trying: {error}"] * (len(nodes) > 1)


@pytest.mark.parametrize(
    ("problem", "logged_s"), [(ConnectError("lost", "", "gone"), 1.26), (Timeout("slow"), 3.26), (None, None)]
)
@in_client_time
async def test_a_lost_connection_is_logged_sooner_than_another_lasting_problem(caplog, problem, logged_s):
    backoff = RequestBackoff(5)
    times_s = []
    for _ in ATTEMPTS_S[1:]:
        began_s = elapsed_s()
        await backoff.wait("trying", problem)
        times_s += [began_s] * len(caplog.messages)
        caplog.clear()

    assert times_s == [logged_s] * (problem is not None)
    assert str(await failure(backoff.wait("trying", problem), Exception)) == str(
        problem or "trying took longer than 5 s"
    )


@pytest.mark.parametrize(
    ("flaw", "asked"),
    [
        ({}, [1, 1]),
        ({"leaders": [1, -1]}, [1, 2]),
        ({"topic_error": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}, [1, 2]),
        ({"topic_error": ErrorCode.TOPIC_AUTHORIZATION_FAILED}, [1, 1]),
        ({"controller_id": -1}, [1, 2, 1, 2]),
        ({"controller_id": -1, "nodes": [1]}, [1, 1]),
    ],
)
@in_client_time
async def test_a_node_that_lacks_a_part_of_the_metadata_is_not_asked_next(script, flaw, asked):
    async with started(script) as cluster:
        vars(script).update(flaw)
        errors = [await cluster.refresh(["t"]) for _ in range(2)]

    assert errors == [{"t": script.topic_error} if script.topic_error else {}] * 2
    assert script.nodes_asked("Metadata") == asked


@pytest.mark.parametrize(
    ("nodes", "controller_id", "asked"), [([1], -1, [1]), ([1, 2], 1, [1, 1]), ([1, 2], -1, [1, 2])]
)
@in_client_time
async def test_a_change_avoids_a_node_without_a_controller_if_there_are_others(script, nodes, controller_id, asked):
    script.nodes = nodes
    async with started(script) as cluster:
        script.controller_id = controller_id
        await cluster.avoid_cut_off_node()
        await cluster.ask(ListGroupsRequest())

    assert [each.node_id for each in script.asked if each.api != "ApiVersions"] == asked


@pytest.mark.parametrize(
    ("code", "why", "nodes"),
    [
        (0, "the broker knows no live node", [2, 1] * 5),
        (ErrorCode.UNKNOWN_SERVER_ERROR, "describing the cluster: UNKNOWN_SERVER_ERROR", [2, 1] * 5),
        (ErrorCode.REBOOTSTRAP_REQUIRED, "the broker says to start again", [2] * 10),
    ],
)
@in_client_time
async def test_metadata_without_nodes_is_asked_for_again_and_never_used(script, code, why, nodes):
    async with started(script, 2) as cluster:
        some = [MetadataResponseBroker(node_id=7, host=HOST, port=7)] if code else []
        script.answer("Metadata", MetadataResponse(error_code=code, brokers=some, controller_id=1))
        assert str(await failure(cluster.describe(MetadataRequest()))).startswith(why)

        is_over = code == ErrorCode.REBOOTSTRAP_REQUIRED
        assert (list(cluster.metadata.nodes), script.open_ports()) == (([], []) if is_over else ([1, 2], [1, 2]))
        assert (script.times_s("Metadata"), script.nodes_asked("Metadata")) == (ATTEMPTS_S, nodes)


@in_client_time
async def test_concurrent_refreshes_share_a_request_if_they_agree_on_creating(script):
    async with started(script) as cluster:
        script.topic_error = ErrorCode.TOPIC_AUTHORIZATION_FAILED
        errors = await asyncio.gather(
            cluster.refresh(["t", ""]), cluster.refresh(["u"]), cluster.refresh(["v"], create=True)
        )

    assert errors == [{"t": script.topic_error, "": ErrorCode.INVALID_TOPIC_EXCEPTION}, {}, {}]
    requests = [each.request for each in script.requests("Metadata")]
    asked = [({topic.name for topic in each.topics}, each.allow_auto_topic_creation) for each in requests]
    assert asked == [({"t", "u"}, False), ({"v"}, True)]


@pytest.mark.parametrize(
    ("code", "mended_s", "attempts"),
    [
        (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, 0.1, 4),
        (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, 9, 10),
        (ErrorCode.TOPIC_AUTHORIZATION_FAILED, 9, 1),
        (None, 0.1, 4),
    ],
)
@in_client_time
async def test_a_topic_is_looked_for_while_it_may_still_appear(script, code, mended_s, attempts):
    async with started(script) as cluster:
        script.topic_error = code or 0
        script.script("Metadata", *[hang_up] * (0 if code else 3), script.answers["Metadata"])
        asyncio.get_running_loop().call_later(mended_s, setattr, script, "topic_error", 0)

        if mended_s < 5:
            assert await cluster.topic("t") is await cluster.topic("t")
        else:
            assert (await failure(cluster.topic("t"), BrokerError)).code == code

    assert (script.times_s("Metadata"), elapsed_s()) == (ATTEMPTS_S[:attempts], ATTEMPTS_S[attempts - 1])
    assert not any(each.request.allow_auto_topic_creation for each in script.requests("Metadata"))


@in_client_time
async def test_a_leader_is_looked_up_only_if_it_is_unknown_and_is_waited_for(script):
    async with started(script) as cluster:
        assert [await cluster.leader("t", 0) for _ in range(2)] == [1, 1]
        script.leaders = [1, 2, -1]
        assert (await cluster.leader("t", 1), len(script.requests("Metadata"))) == (2, 2)

        for partition in (-1, 3):
            error = await failure(cluster.leader("t", partition), BrokerError)
            assert str(error) == f"t-{partition}: UNKNOWN_TOPIC_OR_PARTITION (t has 3)"

        for timeout_s, end_s in [(1, 0.62), (None, 4.88)]:
            error = await failure(cluster.leader("t", 2, timeout_s), BrokerError)
            assert (error.code, elapsed_s()) == (ErrorCode.LEADER_NOT_AVAILABLE, end_s)


@in_client_time
async def test_a_coordinator_is_remembered_until_it_is_forgotten_or_leaves(script):
    script.answer("FindCoordinator", found(code=ErrorCode.COORDINATOR_NOT_AVAILABLE), found(3), found(1), found(2))
    async with started(script) as cluster:
        assert [await cluster.coordinator("g") for _ in range(2)] == [3, 3]
        assert await cluster.coordinator("g", TRANSACTION) == 1

        await cluster.refresh([])
        cluster.forget_coordinator("unknown")
        assert [await cluster.coordinator("g"), await cluster.coordinator("g", TRANSACTION)] == [2, 1]

        cluster.forget_coordinator("g", TRANSACTION)
        assert await cluster.coordinator("g", TRANSACTION) == 2

        script.answer("FindCoordinator", found(code=ErrorCode.GROUP_AUTHORIZATION_FAILED))
        error = await failure(cluster.coordinator("h"), BrokerError)
        assert str(error) == "finding the coordinator of group h: GROUP_AUTHORIZATION_FAILED (Why)"

    asked = [(each.at_s, each.node_id, each.request.key_type) for each in script.requests("FindCoordinator")]
    assert asked == [(0, 1, 0), (0.02, 2, 0), (0.02, 2, 1), (0.02, 2, 0), (0.02, 1, 1), (0.02, 1, 0)]


@pytest.mark.parametrize("first", [None, *(ListGroupsResponse(error_code=code) for code in (14, 15, 16))])
@in_client_time
async def test_a_request_follows_its_coordinator(script, first):
    refusal = ListGroupsResponse(error_code=ErrorCode.INVALID_REQUEST)
    script.answer("FindCoordinator", found(2), found(1))
    script.answer("ListGroups", first, refusal)

    async with started(script) as cluster:
        asking = cluster.ask_coordinator("x", ListGroupsRequest(), lambda each: [0, each.error_code], kind=TRANSACTION)
        assert (await asking).error_code == refusal.error_code

    assert (script.times_s("ListGroups"), script.nodes_asked("ListGroups")) == ([0, 0.02], [2, 1])
    assert [each.request.key_type for each in script.requests("FindCoordinator")] == [TRANSACTION] * 2


class Client:
    def __init__(self, cluster):
        self._cluster = cluster

    @bounded
    async def _work(self, work):
        return await work


@pytest.mark.parametrize(("pause_ms", "end_s"), [(0, 6), (4000, 10), (20_000, 26)])
@in_client_time
async def test_a_call_ends_a_second_after_its_timeout_which_counts_from_the_end_of_a_pause(script, pause_ms, end_s):
    async def hang():
        await cluster.ask(ListGroupsRequest())
        await asyncio.sleep(99)

    script.answer("ListGroups", ListGroupsResponse(throttle_time_ms=pause_ms))
    async with started(script) as cluster:
        await cluster.connection(2)
        error = await failure(Client(cluster)._work(hang()), Timeout)

    assert (str(error).partition(":")[0], elapsed_s()) == ("work took longer than 5 s", end_s)


@in_client_time
async def test_a_call_keeps_its_own_result_and_its_own_timeout(script):
    async with started(script) as cluster:
        assert await Client(cluster)._work(asyncio.sleep(5.9, "done")) == "done"
        error = await failure(Client(cluster)._work(asyncio.wait_for(asyncio.sleep(9), 1)), TimeoutError)
        assert not isinstance(error, Timeout)
        await asyncio.sleep(10)


@in_client_time
async def test_a_client_is_only_for_its_own_loop_and_process(script, monkeypatch):
    cluster = Cluster(ADDRESS, client_id="me", request_timeout_ms=5000, ssl_context=None)
    await asyncio.to_thread(cluster.check_caller)
    await cluster.start()
    assert "belongs to the event loop" in str(await failure(asyncio.to_thread(cluster.check_caller), Closed))

    with monkeypatch.context() as patch:
        patch.setattr("os.getpid", lambda: 0)
        assert "forked" in str(await failure(cluster.start(), Closed))
        await cluster.close()
    assert script.open_ports() == [1]

    await cluster.close()
    await asyncio.to_thread(cluster.check_caller)


def test_only_the_oldest_failure_is_forgotten_for_a_new_one():
    paths = FailedPaths()
    for number in [*range(MAX_ADDRESSES), 0]:
        paths.add(str(number))
    assert paths.rank("never") < paths.rank("1") < paths.rank("2") < paths.rank("0")

    paths.add("new")
    assert paths.rank("never") == paths.rank("1") < paths.rank("2")
