"""What a node says about itself in each state: on /readyz, to ``doctor``, and while it catches up after a start."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.reports import Viewer, services_of

from walrusmq.broker.cluster.errors import RemovedFromCluster
from walrusmq.broker.lifecycle import Phase
from walrusmq.broker.metadata.commands import FEATURE_LEVEL, AssignPartition, MarkLeaving
from walrusmq.broker.monitoring import own_findings
from walrusmq.broker.monitoring.catching_up import CHECKING, CatchingUp, MissingReplicas, lacking_on
from walrusmq.broker.monitoring.clients import describe_load
from walrusmq.broker.monitoring.readiness import Readiness, without_names
from walrusmq.broker.server.encryption import EXPIRY_WARNING_S
from walrusmq.protocol.messages.clients import BusyClient, NodeLoad
from walrusmq.runtime.disk.disk_health import LOG_FAULT
from walrusmq.runtime.disk.disk_space import DiskSpace
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.log_config import LogConfig


class Node(list):
    """All that `Readiness` looks at, in one object. As a store, it lists its partitions."""

    folder = "/data"
    problem = "the disk fails"
    fault = slow_call = started = folder_error = None
    is_stalled = is_paused = is_full = has_given_up = False
    is_valid = True
    stuck = given_up = 0
    outage = ""

    def __init__(self, bench, monkeypatch, **state):
        self.failures, self.set_aside, self.lacks_store, self.waits_for, self.retention_problems = [], [], [], [], []
        self.unopened = {}
        self.led = self.rollovers = self.repair = self.retention = self.leases = self.resources = self.lease = self
        self.files = self.inventory = self.replica_repair = self

        bench.build().log.is_disk_failing = state.pop("is_log_failing", False)
        vars(bench.lifecycle).update(state.pop("lifecycle", {}))
        self += state.pop("partitions", [])
        vars(self).update(state, started=self if "given_up" in state else None)
        monkeypatch.setattr(DiskSpace, "of", lambda *_: self)
        self.readiness = Readiness(bench.parts._replace(disk=self), self, self, None, self)

    def write_failures(self):
        return self.failures

    def names_set_aside(self):
        assert not self.is_stalled, "reading would block the event loop"
        if self.folder_error:
            raise self.folder_error
        return self.set_aside

    def scaled_timeout_s(self, usual_s):
        return usual_s

    def count_older(self, seconds):
        return self.stuck

    def problems(self):
        return self.retention_problems

    def count_given_up(self):
        return self.given_up


def led(cannot_load, saved_state):
    return SimpleNamespace(cannot_load=cannot_load, saved_state=saved_state)


CALL = SimpleNamespace(name="fsync", path="/data/log")
REMOVED = str(RemovedFromCluster(1))
SAME = object()
OUTVOTED = "the cluster has gone back to an older state"
STATES = {
    "healthy": ({"given_up": 0, "slow_call": CALL}, [], [], []),
    "starting": ({"lifecycle": {"is_serving": False}}, ["starting"], [], []),
    "stopping": ({"lifecycle": {"phase": Phase.SHUTTING_DOWN}}, ["stopping"], [], []),
    "withdrawn": ({"lifecycle": {"is_serving": False, "is_withdrawn": True}}, [REMOVED], [], []),
    "removed": ({"lifecycle": {"is_serving": False, "failure": RemovedFromCluster(1)}}, [REMOVED], [], []),
    "failed": (
        {"lifecycle": {"is_serving": False, "failure": OSError("x")}},
        ["the metadata log can't be applied: x"],
        [],
        [],
    ),
    "aside": (
        {"lifecycle": {"is_aside": True}, "fault": True, "is_valid": False},
        *(["the disk fails", "it has stepped aside"], SAME, []),
    ),
    "refused writes": ({"failures": ["t-0", "t-1"]}, ["t-0", "t-1"], ["the disk has refused the last write of 2 "], []),
    "failing log": ({"is_log_failing": True}, [LOG_FAULT.text], SAME, []),
    "failing log, known": ({"is_log_failing": True, "fault": LOG_FAULT}, ["the disk fails"], SAME, []),
    "last upload": ({"is_paused": True}, ["it takes no records"], SAME, []),
    "no lease": ({"is_valid": False, "waits_for": ["waiting"]}, ["no controller answers"], SAME, []),
    "catching up": ({"waits_for": ["waiting"]}, ["waiting"], [], []),
    "given up": ({"waits_for": ["waiting"], "has_given_up": True}, [], [], ["it is still waiting"]),
    "outage": ({"outage": "the cluster waits"}, [], [], ["the cluster waits"]),
    "stuck": (
        {"stuck": 3, "retention_problems": ["retention"]},
        [],
        ["3 of its partitions can't open", "retention"],
        [],
    ),
    "unreadable": (
        {"partitions": [led(True, 1), led(True, None), led(False, 1)]},
        *([], ["1 of its partitions can't read their open log"], []),
    ),
    "unopened": ({"unopened": {1: "t-0 is locked"}}, [], ["1 of its partitions can't be opened"], ["t-0 is locked"]),
    "lost records": ({"given_up": 4}, [], ["4 of its segments lack records"], []),
    "slow": (
        {"is_stalled": True, "slow_call": CALL, "is_full": True},
        [],
        ["the disk of /data doesn't answer: fsync"],
        [],
    ),
    "stalled": ({"is_stalled": True}, [], [], []),
    "hung": ({"is_stalled": True, "slow_call": CALL, "fault": True}, ["the disk fails"], SAME, []),
    "full": ({"is_full": True, "lacks_store": ["no store"]}, [], [], ["No space left", "no store"]),
    "no folder": ({"folder_error": OSError("gone")}, [], [], ["the data folder can't be read: gone"]),
    "set aside": (
        {"set_aside": ["a.log", "topics/set-aside/outvoted-1"]},
        *([], [OUTVOTED], [OUTVOTED, "a.log was set aside", "topics/"]),
    ),
}


def begins_with(lines, beginnings):
    return len(lines) == len(beginnings) and all(map(str.startswith, lines, beginnings, strict=False))


@pytest.mark.parametrize("name", STATES)
async def test_each_state_has_its_reasons_its_problems_and_its_warnings(bench, monkeypatch, name):
    state, unready, for_doctor, warnings = STATES[name]
    readiness = Node(bench, monkeypatch, **state).readiness
    assert begins_with(readiness.unready(), unready)
    assert begins_with(readiness.for_doctor(), unready if for_doctor is SAME else for_doctor)
    assert begins_with(readiness.warnings(), [f"warning: {line}" for line in warnings])
    assert (readiness.count_set_aside(), readiness.is_catching_up()) == (name == "set aside", "waits_for" in state)

    is_harmless = name in ("starting", "stopping") or not unready
    hidden = unready if is_harmless else ["not ready: the overview page and the log say why"]
    assert without_names(readiness.unready, "not ready") == hidden


def findings_of(bench, check, *, nodes=3, given=None, encryption=None, ages_s=None, **services):
    bench.build(nodes, **given or {})
    store = None if ages_s is None else SimpleNamespace(snapshots=SimpleNamespace(stale_ages_s=lambda: ages_s))
    subject = own_findings.Subject(
        node_id=1,
        services=services_of(bench, **services),
        partitions=None,
        encryption=SimpleNamespace(**encryption or {}),
        object_store=store,
    )
    return [finding.what for finding in getattr(own_findings, check)(subject)]


def ports(*have_own_ca):
    return {
        "for_clients": {
            at: SimpleNamespace(loaded=SimpleNamespace(has_own_ca=has)) for at, has in enumerate(have_own_ca)
        }
    }


def coordinator(jump_ms=None):
    shards = SimpleNamespace(clock_jump_ms=lambda: jump_ms)
    return SimpleNamespace(started=None if jump_ms is None else SimpleNamespace(shards=shards))


def refused(*clients):
    found = [SimpleNamespace(host=host, attempts=attempts, count=count, why="no") for host, attempts, count in clients]
    return {"refused_clients": SimpleNamespace(find_lasting=lambda: found)}


def unreadable():
    raise OSError("gone")


JUMPED = "the clock of node 1 has jumped"
OLDER = FEATURE_LEVEL - 1
NO_FOLDER = {"store": SimpleNamespace(names_set_aside=unreadable)}
FINDINGS = [
    ("missing_ca", {"encryption": ports(True, False), "nodes": 2}, ["ssl.ca.location lacks the CA"]),
    ("missing_ca", {"encryption": ports(False), "nodes": 1}, []),
    ("missing_ca", {"encryption": ports(True)}, []),
    ("clock_jump", {"groups": coordinator(), "transactions": coordinator()}, []),
    ("clock_jump", {"groups": coordinator(), "transactions": coordinator(30_000)}, [f"{JUMPED} forward by 30 "]),
    ("clock_jump", {"groups": coordinator(-7_200_000), "transactions": coordinator(1)}, [f"{JUMPED} back by 2 hours"]),
    ("held_back_level", {"given": {"level": OLDER, "feature_level_max": OLDER}}, ["the feature level is held back"]),
    ("held_back_level", {"given": {"level": OLDER}}, []),
    ("held_back_level", {"given": {"feature_level_max": FEATURE_LEVEL}}, []),
    (
        "data_folder",
        {**NO_FOLDER, "disk": SimpleNamespace(is_stalled=False)},
        ["node 1 can't read its data folder: gone"],
    ),
    ("data_folder", {**NO_FOLDER, "disk": SimpleNamespace(is_stalled=True)}, []),
    ("stale_partitions", {}, []),
    (
        "stale_partitions",
        {"ages_s": {("t", 2): 1500}, "authorizer": None},
        ["node 1's newest snapshot has t-2 as it was 1,500 s"],
    ),
    (
        "stale_partitions",
        {"ages_s": {("t", index): 1 for index in range(6)}, "authorizer": True},
        ["node 1's newest snapshot has a partition as"] * 5,
    ),
    (
        "refused_clients",
        refused(("a", 1, 1), ("b", 0, 1), ("c", 0, 2)),
        [f"node 1 refuses a client at {who}" for who in ("c (2 times): no", "b (1 time)", "a")],
    ),
    (
        "refused_clients",
        refused(*[("a", 0, 1)] * 7),
        [*["node 1 refuses a client"] * 5, "node 1 refuses 2 more clients"],
    ),
]


@pytest.mark.parametrize(("check", "state", "beginnings"), FINDINGS)
async def test_a_nodes_own_findings(bench, check, state, beginnings):
    assert begins_with(findings_of(bench, check, **state), beginnings)


@pytest.mark.parametrize("has_bad_files", [False, True])
async def test_certificates_are_reported_once_they_expire_soon(bench, has_bad_files):
    expiries_s = {"later.pem": clocks.wall_s() + EXPIRY_WARNING_S, "soon.pem": clocks.wall_s() + EXPIRY_WARNING_S - 1}
    found = findings_of(bench, "certificates", encryption={"expiries_s": expiries_s, "has_bad_files": has_bad_files})
    assert begins_with(found, ["node 1 uses soon.pem", *["node 1 can't use its changed TLS files"] * has_bad_files])


async def test_the_load_names_the_few_clients_and_topics_that_cause_most_of_it(bench):
    def connection(client_id, requests, sent_bytes=0, writes=None, reads=""):
        writings = {topic: SimpleNamespace(is_idempotent=is_it) for topic, is_it in (writes or {}).items()}
        rates = SimpleNamespace(requests=requests, received_bytes=requests, sent_bytes=sent_bytes)
        activity = SimpleNamespace(writes=writings, reads=reads)
        return SimpleNamespace(client_id=client_id, client_host="host", activity=activity, rates=rates)

    def load_of(*connections):
        watch = SimpleNamespace(
            connections=lambda: connections, rates=lambda each: each.rates, wait_s=0.25, cpu_share=0.5
        )
        return run_to_end(describe_load(watch, bench.image, Viewer("s")))

    bench.build()
    for name in "abcs":
        bench.create(name, 1)

    assert load_of(
        connection("idle", 0, 10**9, reads="c"),
        connection("writer", 30, writes={"a": False, "s": True, "x": True}),
        connection("writer", 10, writes={"c": True}),
        connection("writer", 10),
        connection("reader", 1, 130_000, reads="b"),
        connection("quiet", 4),
    ) == NodeLoad(
        wait_ms=250,
        cpu_share=0.5,
        requests_per_s=55,
        clients=[
            BusyClient(
                client_id="writer", host="host", requests_per_s=50, bytes_per_s=50, writes=True, lacks_idempotence=True
            ),
            BusyClient(client_id="reader", host="host", requests_per_s=1, bytes_per_s=130_001),
        ],
        topics=["a", "b", "c"],
    )
    assert [each.client_id for each in load_of(*(connection(str(n), n) for n in (10, 20, 30, 40))).clients] == [
        "40",
        "30",
        "20",
    ]
    assert [
        each.lacks_idempotence for each in load_of(connection("a", 10, writes={"a": True}), connection("b", 1)).clients
    ] == [False] * 2


def without_1(bench, name="t", *assigned, **sealed):
    """Its first segment was sealed, and the second is written, without node 1."""
    bench.create(name, *assigned or (2, 1, 3))
    bench.roll(name, 2, 3, **{"members": [2, 3], "next_assigned": []} | sealed)


@pytest.mark.parametrize(
    ("case", "lacking"),
    [
        ("both", MissingReplicas(1, 2, 2000)),
        ("sealed", MissingReplicas(0, 2, 2000)),
        ("stored or empty", MissingReplicas(1)),
        ("assigned elsewhere", MissingReplicas()),
        ("holders are down", MissingReplicas(offline_partitions=2, awaited={2, 3})),
        ("failover", MissingReplicas(1)),
        ("single replica", MissingReplicas()),
        ("a dead node's place", MissingReplicas()),
    ],
)
async def test_a_node_lacks_only_the_replicas_that_it_should_have_and_can_get(bench, case, lacking):
    bench.build(4)
    match case:
        case "both" | "sealed":
            without_1(bench)
            bench.roll("t", *(2, 1, 3) if case == "sealed" else (), next_assigned=[])
        case "stored or empty":
            without_1(bench, size_bytes=0)
            bench.roll("t", next_assigned=[])
            sealed = bench.partition("t").sealed
            sealed[1] = replace(sealed[1], stored_key="key")
        case "assigned elsewhere":
            without_1(bench, "t", 2, 3, 4)
        case "holders are down":
            without_1(bench)
            without_1(bench, "u")
            bench.kill(2)
            bench.kill(3)
        case "failover":
            bench.create("t", 2, 3, 4)
            bench.kill(2)
        case "single replica":
            bench.create("t", 2)
            bench.roll("t", 1)
        case _:
            bench.create("t", 2, 3, 4)
            bench.roll("t", 2, 3, 1)
            bench.kill(4)
    assert run_to_end(lacking_on(1, bench.image, lambda _: LogConfig(rotates=False))) == lacking


class Returning:
    def __init__(self, bench):
        self.is_checking = False
        self.is_valid = True
        store = SimpleNamespace(resources=SimpleNamespace(lease=self))
        self.watch = CatchingUp(services_of(bench, store=store), lambda: self.is_checking)

    async def waits_for(self):
        await asyncio.sleep(0.11)
        return self.watch.waits_for


async def test_a_node_that_returns_says_what_it_waits_for_until_it_has_caught_up(bench):
    without_1(bench.build(4), size_bytes=2_500_000)
    bench.parts.me.replaces = 4, bench.image.nodes[4].incarnation
    node = Returning(bench)
    bench.kill(1)
    node.watch.start()
    assert node.watch.waits_for == await node.waits_for() == [CHECKING]

    bench.register(1)
    node.is_checking = True
    replicas = ["waiting to be an in-sync replica of 1 partition", "waiting for copies of 1 sealed segment (2.5 MB)"]
    assert await node.waits_for() == [CHECKING, "waiting for the removal of node 4, which it replaces", *replicas]

    node.is_checking = False
    bench.apply(MarkLeaving(node_id=4, is_leaving=True))
    assert await node.waits_for() == replicas
    bench.apply(MarkLeaving(node_id=4, is_leaving=False))
    bench.register(4)
    assert await node.waits_for() == replicas

    bench.apply(AssignPartition(topic_id=topic_id(1), partition=0, copies=2, assigned=[2, 3]))
    assert (await node.waits_for(), len(asyncio.all_tasks()), bench.diary()) == ([], 1, [])


@pytest.mark.parametrize("progress", [None, "fewer", "bytes", "no lease"])
async def test_after_two_minutes_without_progress_a_node_counts_as_ready(bench, monkeypatch, progress):
    monkeypatch.setattr("walrusmq.broker.monitoring.catching_up.LOOK_AGAIN_S", 5)
    without_1(bench.build(replica_rejoin_ms=10_000), size_bytes=0)
    without_1(bench, "u", size_bytes=0)
    node = Returning(bench)
    node.watch.start()
    if progress == "fewer":
        bench.at(19, bench.roll, "u", 2, 1, 3)
        bench.at(19.5, bench.partition("u").sealed.clear)
    bench.at(19, setattr, bench.parts.metrics, "repaired_bytes", int(progress == "bytes"))
    node.is_valid = progress != "no lease"
    bench.at(21, setattr, node, "is_valid", True)

    (warning,) = await bench.after(300)
    assert warning.startswith(
        f"{155 if progress else 135} WARNING this node now counts as ready, but it has made no progress for 135 s"
    )
    assert node.watch.has_given_up
    await node.watch.stop()
    assert len(asyncio.all_tasks()) == 1


async def test_the_nodes_that_partitions_wait_for_are_named_once(bench):
    without_1(bench.build())
    for node_id in (2, 3):
        bench.kill(node_id)
    node = Returning(bench)
    node.watch.start()
    outage = (
        "the cluster waits for node 2 and node 3, which may have the newest records of 1 partition without a leader"
    )
    assert (await bench.after(5.5), node.watch.outage) == ([f"0 WARNING {outage}"], outage)

    for node_id in (2, 3):
        bench.register(node_id)
    assert (await bench.after(0.6), node.watch.outage, len(asyncio.all_tasks())) == ([], "", 1)


@pytest.mark.parametrize(("nodes", "topics", "waits"), [(2, 1, True), (1, 1, False), (2, 0, False)])
async def test_only_a_cluster_that_may_have_replicas_is_waited_for(bench, nodes, topics, waits):
    bench.build(nodes)
    if topics:
        bench.create("t", 1)
    watch = Returning(bench).watch
    watch.start()
    assert bool(watch.waits_for) == waits
    await watch.stop()
