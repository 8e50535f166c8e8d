"""The value of each metric that needs more than a counter, for a node whose parts the test plays."""

from collections import Counter
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.reports import services_of

from walrusmq.broker.groups.share.share_group import ShareGroup
from walrusmq.broker.groups.share.share_state import ShareState
from walrusmq.broker.monitoring import node_metrics
from walrusmq.broker.monitoring.node_metrics import ScrapeTotals
from walrusmq.broker.monitoring.share_metrics import ShareMetrics
from walrusmq.broker.partitions.topic_traffic import Appends
from walrusmq.consensus.raft.types import Role
from walrusmq.metrics import catalogue
from walrusmq.runtime.timing.time_slicer import run_to_end
from walrusmq.segments.log_config import LogConfig

NAMES = {metric.name: name for name, metric in vars(catalogue).items() if isinstance(metric, catalogue.Metric)}


class Readers(dict):
    """The `Metrics` of a node."""

    def count_syncs(self, *_):
        pass

    def provide(self, metric, reader):
        self[metric] = reader

    def read(self):
        """By the names in the catalogue. Labels are joined."""
        values = {}
        for metric, reader in self.items():
            value = reader()
            if isinstance(value, dict):
                assert {len(labels) for labels in value} <= {len(metric.labels)}
                value = {" ".join(labels): each for labels, each in value.items()}
            values[NAMES[metric.name]] = value
        return values


class Named(SimpleNamespace):
    """Any other attribute is its own name."""

    def __getattr__(self, name):
        return name


class Led(list):
    def log_config(self, topic):
        return LogConfig()


def started(part=None):
    return SimpleNamespace(started=part)


def log(first_offset, end_offset, position):
    return SimpleNamespace(segment=SimpleNamespace(first_offset=first_offset), end_offset=end_offset, position=position)


@pytest.mark.parametrize("fault", [None, "write"])
def test_the_metrics_of_a_nodes_parts(bench, fault):
    bench.build().create("t", 1, partitions=3)
    readers = Readers()
    store = SimpleNamespace(counters=Named(), appends=SimpleNamespace(waiting_bytes=5))
    listener = SimpleNamespace(memory=SimpleNamespace(used_bytes=20), connections=[1, 2])

    node_metrics.provide_node_metrics(readers, bench.image, store, listener, Named())
    node_metrics.provide_disk_metrics(readers, Named(space=Named, fault=fault and Named(call=fault)))
    node_metrics.provide_tls_metrics(readers, Named(expiries_s={"/a": 7}, has_bad_files=bool(fault)))
    node_metrics.provide_follower_metrics(readers, lambda: {2: (100, 0.5)})
    by_reason = {name: {"why": name} for name in ("connections_lost", "connections_refused", "raft_messages_dropped")}
    node_metrics.provide_transport_metrics(readers, Named(**by_reason))

    assert readers.read() == {
        "BUFFERED_BYTES": 25,
        "CONNECTIONS": 2,
        "TOPICS": 1,
        "PARTITIONS": 3,
        "FSYNCS": "syncs",
        "FSYNC_SECONDS": "sync_seconds",
        "FAILED_FSYNCS": "failed_syncs",
        "DAMAGED_REPLICAS": "damaged_replicas",
        "FAILED_WRITES": "failed_writes",
        "SLOW_WRITES": "slow_writes",
        "LOOP_LAG": "last_seconds",
        "LOOP_LAG_MAX": "max_seconds",
        "DISK_FREE": "free_bytes",
        "DISK_SIZE": "total_bytes",
        "DISK_SYNC": "usual_sync_s",
        "DISK_SICK": {"folder write": 1} if fault else {"folder ": 0},
        "CERTIFICATE_EXPIRY": {"/a": 7},
        "TLS_FILES_REFUSED": int(bool(fault)),
        "FOLLOWER_BACKLOG": {"2": 100},
        "FOLLOWER_LAG": {"2": 0.5},
        "INTERNAL_BYTES_RECEIVED": "bytes_received",
        "INTERNAL_BYTES_SENT": "bytes_sent",
        "INTERNAL_CONNECTIONS": {"dialed": "connections_dialed", "accepted": "connections_accepted"},
        "INTERNAL_CONNECTIONS_LOST": {"why": "connections_lost"},
        "INTERNAL_CONNECTIONS_REFUSED": {"why": "connections_refused"},
        "RAFT_MESSAGES_SENT": "raft_messages_sent",
        "RAFT_MESSAGES_RECEIVED": "raft_messages_received",
        "RAFT_MESSAGES_DROPPED": {"why": "raft_messages_dropped"},
    }


@pytest.mark.parametrize("is_leader", [False, True])
def test_the_metrics_of_the_cluster(bench, monkeypatch, is_leader):
    differences = "walrusmq.broker.metadata.differences"
    monkeypatch.setattr(f"{differences}.compare_capabilities", lambda _: {"same": {1: "a", 2: "a"}})
    monkeypatch.setattr(f"{differences}.compare_values", lambda _: {"other": {1: "a", 2: "b"}})
    bench.build(5, me=2).create("t", 2, partitions=3)
    bench.kill(4)
    bench.kill(5)
    role = Role.LEADER if is_leader else Role.FOLLOWER
    vars(bench.log).update(role=role, elections=6, term=7, leader=2 if is_leader else 1)
    groups = started(SimpleNamespace(group_count=8, rebalances=9) if is_leader else None)
    readers = Readers()

    cluster = SimpleNamespace(unreachable_nodes=lambda: [3, 4])
    node_metrics.provide_cluster_metrics(readers, services_of(bench, groups=groups, cluster=cluster))

    assert readers.read() == {
        "PARTITIONS_LED": 3,
        "NODE_INFO": {f"2 {bench.parts.me.cluster_id}": 1},
        "NODE_UP": {"1": 1, "2": 1, "3": 0, "4": 0, "5": 0},
        "LINK_BROKEN": {"2 1": 0, "2 3": 1, "2 4": 0, "2 5": 0},
        "NODES_DIFFER": {"same": 0, "other": 1},
        "GROUPS": 8 * is_leader,
        "GROUP_REBALANCES": 9 * is_leader,
        "RAFT_ROLE": {each.value: int(each is role) for each in Role},
        "RAFT_ELECTIONS": 6,
        "RAFT_TERM": 7,
        "RAFT_LEADER": int(is_leader),
        "RAFT_COMMIT": 500,
        "RAFT_APPLIED": bench.image.applied_index,
    }


def test_the_totals_are_zero_until_a_scrape_counts_them(bench):
    bench.build().create("led", 1, 2, partitions=2)
    bench.create("followed", 2, 1)
    bench.create("lost", 3)
    for name in ("led", "led", "followed", "lost"):
        bench.roll(name)
    bench.kill(3)

    led = Led([SimpleNamespace(high_watermark=207, last_stable_offset=204, log=log(200, 209, 90))] * 2)
    led.traffic = SimpleNamespace(by_topic={"led": Appends(11, 12)}, count=lambda _: None)
    store = SimpleNamespace(counters=SimpleNamespace(), followed=[(None, SimpleNamespace(log=log(100, 105, 50)))] * 2)
    readers, groups, transactions = Readers(), started(), started()
    node = services_of(bench, metrics=readers, led=led, store=store, groups=groups, transactions=transactions)
    totals = ScrapeTotals(node)

    traffic = {"TOPIC_ENTRIES_APPENDED": {"led": 11}, "TOPIC_BYTES_APPENDED": {"led": 12}}
    ended = {"committed": 0, "aborted": 0, "timed_out": 0}

    def not_zero():
        return {name: value for name, value in readers.read().items() if value}

    assert not_zero() == traffic | {"ENDED_TRANSACTIONS": ended}

    def open_transactions():
        yield
        return [("id", SimpleNamespace(open_ms=lambda now_ms, at=at: now_ms - at)) for at in opened_ms]

    opened_ms = [8000, 7500, 9000]
    groups.started = SimpleNamespace(is_loading=False, groups=lambda: [SimpleNamespace(members="ab")] * 2)
    shards, counts = SimpleNamespace(now_ms=lambda: 10_000), Counter(committed=3, timed_out=1)
    transactions.started = SimpleNamespace(open_transactions=open_transactions, shards=shards, counts=counts)
    run_to_end(totals.refresh())

    assert not_zero() == traffic | {
        "SEGMENTS": {"open": 3, "sealed": 3, "unavailable": 2},
        "HELD_SEGMENTS": {"open": 3, "sealed": 3},
        "HELD_ENTRIES": {"open": 24, "sealed": 300},
        "HELD_BYTES": {"open": 280, "sealed": 3000},
        "PARTITIONS_WITHOUT_LEADER": 1,
        "SEALED_UNREADABLE": 1,
        "HELD_BACK": 6,
        "PARTITIONS_UNDER_MIN_ISR": 1,
        "PARTITIONS_UNDER_REPLICATED": 1,
        "GROUP_MEMBERS": 4,
        "OPEN_TRANSACTIONS": 3,
        "OLDEST_TRANSACTION": 2.5,
        "ENDED_TRANSACTIONS": ended | counts,
    }

    opened_ms, groups.started.is_loading, groups.started.groups = [], True, None
    run_to_end(totals.refresh())
    assert [readers.read()[name] for name in ("GROUP_MEMBERS", "OPEN_TRANSACTIONS", "OLDEST_TRANSACTION")] == [4, 0, 0]


async def test_the_metrics_of_share_groups(bench):
    bench.build(metrics_partitions=2).create("t", 1, partitions=4)
    readers, shares, groups = Readers(), started(), started()

    async def ends(keys):
        return {key: SimpleNamespace(log_start_offset=2, high_watermark=10) for key in keys if key[1] != 3}

    node = services_of(bench, metrics=readers, shares=shares, groups=groups, share_store=lambda: Named(ends=ends))
    metrics = ShareMetrics(node)
    await metrics.refresh()
    verdicts = dict.fromkeys(["gap", "accept", "release", "reject", "renew"], 0)
    assert {name: value for name, value in readers.read().items() if value} == {"SHARE_ACKNOWLEDGED": verdicts}

    def group(name, *starts):
        built = object.__new__(ShareGroup)
        states = {index: ShareState(1, start_offset=start) for index, start in enumerate(starts)}
        built.group_id, built.states = name, SimpleNamespace(by_topic={topic_id(9): states, topic_id(1): states})
        return built

    counts = {"delivered": 1, "expired": 2, "exhausted": 3, "deleted": 4, "dead_letters": 5, "failures": 6}
    queues = [SimpleNamespace(group_id=name, topic="t", in_flight=4) for name in "aabc"]
    shares.started = SimpleNamespace(
        sessions="abc", counts=SimpleNamespace(verdicts={1: 7, 4: 8}, **counts), each_queue=lambda: queues
    )
    held = [{0: "classic", 1: group("a", 0, 7, -1, 0)}, {0: group("b", -1), 1: group("c", 0)}]
    groups.started = SimpleNamespace(shards=SimpleNamespace(loaded=[SimpleNamespace(groups=each) for each in held]))
    await metrics.refresh()

    assert readers.read() == {
        "SHARE_BACKLOG": {"a t": 11, "c t": 8},
        "SHARE_IN_FLIGHT": {"a t": 8, "b t": 4},
        "SHARE_SESSIONS": 3,
        "SHARE_ACKNOWLEDGED": verdicts | {"accept": 7, "renew": 8},
        **{f"SHARE_{name.upper()}": count for name, count in counts.items()},
    }
