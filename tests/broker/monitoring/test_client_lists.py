"""Which connections and troubles a node reports to whom. The test plays the connections and the groups."""

from functools import partial
from types import SimpleNamespace
from typing import NamedTuple

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.reports import Viewer, services_of

from walrusmq.broker.monitoring import clients
from walrusmq.broker.monitoring.clients import Clients
from walrusmq.broker.monitoring.load import Traffic
from walrusmq.protocol.messages.clients import (
    UNMOVED_MS,
    ClientConnection,
    ClientQuery,
    ClientReport,
    FlappingGroup,
    NodeLoad,
    OneRecordProducer,
    WrittenTopic,
)
from walrusmq.protocol.messages.internal.describe_clients import DescribeClientsRequest

LOAD = NodeLoad(requests_per_s=5)
SEARCHES = {"find_unmoved_offsets": "unmoved", "find_read_rates": "read_rates", "find_fully_spread": "fully_spread"}


def played_load(*_):
    yield
    return LOAD


def played_search(field, *arguments):
    (report,) = (each for each in arguments if isinstance(each, ClientReport))
    setattr(report, field, ["found"])
    yield


class Writing(NamedTuple):
    acks: int = 1


class Node:
    """It has the topics t, u and secret. The user bob may not read u, and the viewer may not see what is `hidden`."""

    def __init__(self, bench, monkeypatch, *hidden):
        self.bench, self.open, self.one_record_connections = bench.build(), [], []
        for name in ("t", "u", "secret"):
            bench.create(name, 1)
        monkeypatch.setattr(clients, "describe_load", played_load)
        for name, field in SEARCHES.items():
            monkeypatch.setattr(clients, name, partial(played_search, field))

        self.groups, self.now_s = SimpleNamespace(started=None), bench.parts.clock.monotonic()
        rights = {"viewer": Viewer("secret", *hidden), "bob": Viewer("u")}
        services = services_of(bench, groups=self.groups, access_of=lambda user, _: rights.get(user, Viewer()))
        self.clients = Clients(services, [self, self], self)

    def connections(self):
        return self.open

    def rates(self, connection):
        return Traffic(1.26, 2.6, 3.6)

    def connect(self, number, user="ann", writes=(), reads=(), groups=(), *, is_from_gateway=False, one_record=None):
        used = {"writes": dict.fromkeys(writes, Writing()), "reads": reads, "groups": groups, "has_forgotten": True}
        names = {"peer": str(number), "principal": user, "client_id": "app", "client_host": "host"}
        self.open.append(
            SimpleNamespace(
                activity=SimpleNamespace(number=number, **used),
                software="lib",
                software_version="1",
                opened_at=self.now_s - 8,
                last_request_at=self.now_s - 2,
                is_from_gateway=is_from_gateway,
                as_one_record_connection=lambda: one_record,
                **names,
            )
        )

    async def report(self, **query):
        return (
            await self.clients.describe(DescribeClientsRequest(principal="viewer", query=ClientQuery(**query)))
        ).report


async def test_a_connection_is_described_with_what_the_viewer_may_see(bench, monkeypatch):
    node = Node(bench, monkeypatch)
    node.connect(1, "bob", ["secret", topic_id(2), "deleted", "t"], [topic_id(1), "u", "secret"], ["g", "secret"])

    assert (await node.report()).connections == [
        ClientConnection(
            address="1",
            principal="bob",
            client_id="app",
            software="lib",
            software_version="1",
            age_ms=8000,
            idle_ms=2000,
            groups=["g"],
            has_more=True,
            requests_per_s=1.3,
            received_bytes_per_s=3,
            sent_bytes_per_s=4,
            writes=[WrittenTopic(name=name, acks=1) for name in "ut"],
            reads=["t"],
        )
    ]


@pytest.mark.parametrize(
    ("query", "limits", "listed", "next_after"),
    [
        ({}, {}, "12346", 0),
        ({"after": 3}, {}, "46", 0),
        ({"principal": "bob"}, {}, "3", 0),
        ({"group": "g"}, {}, "24", 0),
        ({"topic": "t"}, {}, "12", 0),
        ({"topic": "u"}, {}, "14", 0),
        ({"topic": "secret"}, {}, "", 0),
        ({"topic": "missing"}, {}, "", 0),
        ({"group": "secret"}, {}, "", 0),
        ({}, {"PAGE_CONNECTIONS": 2}, "12", 2),
        ({"after": 3}, {"PAGE_CONNECTIONS": 2}, "46", 0),
        ({}, {"PAGE_TOPICS": 3}, "12", 2),
        ({}, {"PAGE_TOPICS": 2}, "1", 1),
    ],
)
async def test_a_page_has_the_next_connections_that_match(bench, monkeypatch, query, limits, listed, next_after):
    for name, value in limits.items():
        monkeypatch.setattr(clients, name, value)
    node = Node(bench, monkeypatch)
    node.connect(6, writes=["secret"], groups=["secret"])
    node.connect(5, writes=["t"], is_from_gateway=True)
    node.connect(4, reads=["u"], groups=["g"])
    node.connect(3, "bob", reads=["u"])
    node.connect(2, reads=[topic_id(1)], groups=["h", "g"])
    node.connect(1, writes=["t", topic_id(2)])

    report = await node.report(**query)

    assert ("".join(each.address for each in report.connections), report.next_after) == (listed, next_after)


@pytest.mark.parametrize("sees_cluster", [True, False])
async def test_the_troubles_of_producers_and_groups(bench, monkeypatch, sees_cluster):
    node = Node(bench, monkeypatch, *["cluster"] * (not sees_cluster))

    def seen(host, count, topic="t", age_s=60):
        facts = {"principal": "ann", "host": host, "software": "lib", "topic": topic, "opened_at": node.now_s - age_s}
        return [SimpleNamespace(client_id=f"app-{number}", **facts) for number in range(count)]

    node.one_record_connections = [*seen("a", 5), *seen("few", 4), *seen("old", 9, age_s=61), *seen("a", 9, "secret")]
    for found in [*seen("b", 100), *seen("c", 99), None]:
        node.connect(0, one_record=found)

    def history(cycles):
        return SimpleNamespace(is_flapping=lambda _: cycles > 1, cycles=cycles, first_cycle_ms=400, last_cause="why")

    cycles = {"calm": 1, "some": 5, "most": 7, "secret": 9, "share": 9, "gone": 9, "elsewhere": 9}
    shard = SimpleNamespace(groups={name: SimpleNamespace(group_type=name) for name in cycles if name != "gone"})
    node.groups.started = SimpleNamespace(
        now_ms=lambda: 1000,
        history=SimpleNamespace(histories=lambda: [(name, history(count)) for name, count in cycles.items()]),
        shards=SimpleNamespace(find=lambda name: None if name == "elsewhere" else shard),
    )

    report = await node.report(troubles=True)

    producers = [
        OneRecordProducer(client_id=client_id, principal="ann", host=host, topic="t", connections=count)
        for client_id, host, count in [("app-4", "a", 10), ("app-99", "b", 100)]
    ]
    assert (report.one_record_producers, report.connections) == (producers * sees_cluster, [])
    assert report.flapping_groups == [
        FlappingGroup(group_id=name, rounds=cycles[name], during_ms=600, cause="why") for name in ("most", "some")
    ]
    assert (report.unmoved_ms, report.unmoved_since_ms) == (UNMOVED_MS, bench.parts.clock.now_ms() - UNMOVED_MS)
    assert report.unmoved == report.read_rates == report.fully_spread == ["found"]
    assert report.load == (LOAD if sees_cluster else NodeLoad())
