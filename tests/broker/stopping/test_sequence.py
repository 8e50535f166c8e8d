"""The steps of a stop come in the order of the table in ``sequence.py``, each with its share of the time."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager
from types import SimpleNamespace

import pytest

from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.settings import Settings
from walrusmq.broker.stopping import controlled_shutdown, draining, last_upload, sequence
from walrusmq.protocol.errors import BrokerNotAvailable
from walrusmq.protocol.messages.internal.last_upload import LastUploadRequest

STORE_S = 4.0


@pytest.fixture
def stop_of(bench, monkeypatch):
    """Builds a `Stop` whose steps only take time. Each notes the node's phase and its own time limit."""
    monkeypatch.setattr(sequence, "MAX_STOP_S", 2.7)

    def step(name, takes_s=None, result=None):
        return lambda *given, **named: bench.noting(f"{bench.lifecycle.phase.name}: {name}", takes_s, result)(
            *given, **named
        )

    @asynccontextmanager
    async def moving_the_rest():
        bench.note("moves begin")
        yield
        bench.note("moves end")

    def build(nodes=3, *, has_store=False, cluster_uploads=0, is_drained=True, has_gateway=False, **given):
        bench.build(nodes, **given)
        monkeypatch.setattr(Settings, "store_stop_s", STORE_S * has_store)

        class Upload:
            runs = 0
            finish = staticmethod(step("own upload", 2))
            answer = staticmethod(step("answer", 0, "the answer"))
            stop = staticmethod(step("upload stops", 0))
            wait_for_majority = staticmethod(step("wait for a majority", 0))
            is_over = False
            is_due_for_cluster = property(lambda self: self.runs < cluster_uploads)

            async def run(self, limit_s):
                self.runs += 1
                await step("cluster's upload", 2)(limit_s)

        controlled = SimpleNamespace(
            move_all=step("move all", 1),
            mark=step("mark", 0),
            move_active=step("move active", 0.25),
            wait_for_other_marks=step("other marks", 0),
            moving_the_rest=moving_the_rest,
            stop=step("marking stops", 0),
        )
        monkeypatch.setattr(controlled_shutdown, "ControlledShutdown", lambda *_: controlled)
        monkeypatch.setattr(last_upload, "LastUpload", lambda *_, **__: Upload())
        monkeypatch.setattr(draining, "Drain", lambda *_: SimpleNamespace(drain=step("drain", 3, is_drained)))

        bench.handlers = []
        bench.log.stop = step("log stops", 0)
        listener = SimpleNamespace(stop_accepting=step("no more connections"), stop=step("port closes", 0.5))
        opened = AsyncExitStack()
        stop = sequence.Stop(
            bench.parts,
            store=SimpleNamespace(limit_stop=step("syncs may take"), resources=SimpleNamespace(lease=None)),
            cluster=SimpleNamespace(
                is_connected=lambda _: True,
                register_handlers=bench.handlers.append,
                end_session=step("session ends", 0),
                registration=SimpleNamespace(stop=step("registration stops", 0)),
            ),
            partitions=SimpleNamespace(
                led=SimpleNamespace(moves=SimpleNamespace(begin_redirecting=step("redirect"))),
                rollovers=SimpleNamespace(finish=step("rollovers finish", 0)),
            ),
            object_store=object() if has_store else None,
            coordinators=None,
            ports=SimpleNamespace(
                gateway=SimpleNamespace(stop=step("gateway stops", 0.125)) if has_gateway else None,
                listener=listener,
                listeners=[listener, listener],
                dispatcher=SimpleNamespace(finish=step("requests finish", 0.25)),
                stop_forwarding=step("forwarding stops", 0),
            ),
            fetches=SimpleNamespace(end_waits=step("fetches end")),
            opened=opened,
        )
        opened.push_async_callback(step("parts close", 0))
        return stop

    return build


MOVES = ["0 STOPPING: move all 6.5", "1 STOPPING: mark 0.4", "1 done"]
DRAIN = {"drain_on_stop_ms": 20_000}
PREPARATIONS = {
    "a single node": ({"nodes": 1, **DRAIN}, ["0 done"]),
    "a single node by default": ({"nodes": 1}, ["0 done"]),
    "two nodes": ({"nodes": 2}, MOVES),
    "moves turned off": ({"drain_on_stop_ms": 0}, ["0 STOPPING: mark 0.4", "0 done"]),
    "no store to upload to": ({"cluster_uploads": 1}, MOVES),
    "a store": ({"has_store": True}, ["0 STOPPING: move all 3.25", *MOVES[1:]]),
    "the cluster stops, and a majority returns": (
        {"has_store": True, "cluster_uploads": 1},
        [
            *("0 STOPPING: move all 3.25", "1 STOPPING: mark 0.4", "1 STOPPING: cluster's upload 5.5"),
            *("3 STOPPING: wait for a majority 0", "3 STOPPING: move all 1.75", "4 STOPPING: mark 0.4", "4 done"),
        ],
    ),
    "a drain": (
        {"has_store": True, "cluster_uploads": 1, **DRAIN},
        [
            *("0 DRAINING: drain 20", "3 STOPPING: move all 17 is_drained=True", "4.25 STOPPING: redirect"),
            *("4.3 STOPPING: mark 0.4", "4.3 STOPPING: cluster's upload 19.7"),
            *("6.3 STOPPING: wait for a majority 13.7", "6.3 STOPPING: mark 0.4", "6.3 done"),
        ],
    ),
    "a futile drain": ({"is_drained": False, **DRAIN}, ["0 DRAINING: drain 20", "3 STOPPING: mark 0.4", "3 done"]),
    "a futile drain before an upload": (
        {"is_drained": False, "has_store": True, **DRAIN},
        ["0 DRAINING: drain 20", "3 DRAINING: mark 0.4", "3 DRAINING: other marks 1", "3 STOPPING: mark 0.4", "3 done"],
    ),
}


@pytest.mark.parametrize("case", PREPARATIONS)
async def test_the_steps_of_a_preparation(bench, stop_of, case):
    given, diary = PREPARATIONS[case]
    assert await bench.during(stop_of(**given).prepare()) == diary
    assert bench.lifecycle.phase is Phase.STOPPING


async def test_the_steps_of_a_full_shutdown(bench, stop_of):
    stop = stop_of(has_store=True, has_gateway=True)
    assert await bench.during(stop.shut_down()) == [
        "0 SHUTTING_DOWN: syncs may take 5.89",
        "0 SHUTTING_DOWN: mark 0.4",
        "0 SHUTTING_DOWN: move active 0.25",
        "0.25 moves begin",
        "0.25 SHUTTING_DOWN: own upload 4",
        "2.25 moves end",
        "2.25 CLOSING: gateway stops 0.375",
        "2.375 CLOSING: no more connections",
        "2.375 CLOSING: fetches end",
        "2.375 CLOSING: requests finish 0.625",
        "2.625 CLOSING: upload stops",
        "2.625 CLOSING: marking stops",
        "2.625 CLOSING: parts close",
        "2.625 done: True",
    ]
    assert await bench.during(stop.close_ports()) == [
        *("0 CLOSING: port closes 0.375", "0.5 CLOSING: forwarding stops", "0.5 done"),
    ]
    assert await bench.during(stop.shut_down()) == ["0 done: True"]
    assert stop.budget.answers_s == 0


@pytest.mark.parametrize(("cluster_uploads", "own_s"), [(0, 4), (1, 2.5), (2, 0)])
async def test_the_own_upload_gets_what_the_preparation_has_left(bench, stop_of, cluster_uploads, own_s):
    stop = stop_of(has_store=True, cluster_uploads=cluster_uploads)
    await bench.during(stop.prepare())
    assert f"0.25 SHUTTING_DOWN: own upload {own_s}" in await bench.during(stop.shut_down())


@pytest.mark.parametrize(("nodes", "state", "grace_s"), [(1, "is_serving", 1), (3, "is_aside", 1), (3, "is_killed", 0)])
async def test_a_node_without_peers_or_clients_only_closes(bench, stop_of, nodes, state, grace_s):
    stop = stop_of(nodes, has_store=nodes > 1)
    setattr(bench.lifecycle, state, True)
    assert await bench.during(stop.prepare()) == ["0 done"]
    assert (await bench.during(stop.shut_down()))[1:] == [
        *("0 CLOSING: no more connections", "0 CLOSING: fetches end", f"0 CLOSING: requests finish {grace_s}"),
        *("0.25 CLOSING: parts close", "0.25 done: True"),
    ]


async def test_a_removed_node_closes_its_ports_before_its_other_parts(bench, stop_of):
    stop = stop_of()
    stop.withdraw()
    assert (bench.lifecycle.is_serving, bench.lifecycle.is_withdrawn) == (False, True)

    diary = await bench.during(stop.shut_down())
    assert diary[:3] == ["0 RUNNING: fetches end", "0 RUNNING: port closes 1", "0 RUNNING: port closes 1"]
    assert diary[-2:] == ["0.5 CLOSING: parts close", "0.5 done: True"]


@pytest.mark.parametrize(
    ("is_prepared", "other_stops", "is_killed", "ends_session"),
    [(True, False, False, True), (True, True, False, False), (False, True, False, True), (False, False, True, False)],
)
async def test_the_session_ends_unless_the_whole_cluster_stops(
    bench, stop_of, is_prepared, other_stops, is_killed, ends_session
):
    stop = stop_of()
    bench.lifecycle.advance(Phase.STOPPING)
    bench.lifecycle.is_killed = is_killed
    if other_stops:
        bench.mark_stopping(2)
    if is_prepared:
        await bench.during(stop.prepare())

    assert bench.lifecycle.is_cluster_stopping() == other_stops
    assert await bench.during(stop.close_metadata_log()) == [
        f"0 STOPPING: rollovers finish {0 if is_killed else 0.4}",
        *["0 STOPPING: session ends 0.8"] * ends_session,
        *("0 STOPPING: registration stops", "0 STOPPING: log stops", "0 done"),
    ]


@pytest.mark.parametrize("has_store", [False, True])
async def test_a_late_shutdown_says_so_and_goes_on(bench, stop_of, has_store):
    stop = stop_of(1, has_store=has_store)
    hanging = asyncio.get_running_loop().create_future()
    stop._opened.push_async_callback(lambda: hanging)
    limit_s = 2.7 + STORE_S * has_store
    assert (await bench.during(stop.shut_down()))[-2:] == [
        f"{limit_s} ERROR the shutdown has taken more than 2.7 s, though no call to the disk hangs (a busy CPU?): "
        "acknowledged records are safe, and the next start checks the rest",
        f"{limit_s} done: False",
    ]

    hanging.set_exception(OSError("the disk is gone"))
    with pytest.raises(OSError, match="the disk is gone"):
        await stop.shut_down()


async def test_only_a_serving_node_with_a_store_takes_part_in_anothers_last_upload(bench, stop_of):
    stop_of()
    assert not bench.handlers

    stop_of(has_store=True)
    (load,) = bench.handlers
    assert await load()[LastUploadRequest]("the request", None) == "the answer"
    bench.lifecycle.is_serving = False
    with pytest.raises(BrokerNotAvailable):
        await load()[LastUploadRequest]("the request", None)
