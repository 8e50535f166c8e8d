"""What the page's queries answer, and to whom. The test plays the viewer's client."""

import json
from types import SimpleNamespace

import pytest
from support.nodes.reports import Viewer, services_of

from walrusmq.broker.diagnosis.reports import ClusterReports
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.overview import pages
from walrusmq.broker.overview.pages import SECURITY_HEADERS, OverviewPages
from walrusmq.broker.security.meters import CONSUMER_BYTE_RATE, Meters, Quota
from walrusmq.broker.server.http import HttpRequest
from walrusmq.client.errors import BrokerError, ClientError
from walrusmq.protocol.errors import ErrorCode, NotCoordinator


class Rights(Viewer):
    """An entry of `hidden` may also be an operation on a name, such as "READ t"."""

    identity = None

    def allows(self, operation, kind, name):
        return not {name, f"{operation.name} {name}"} & self.hidden

    def refusal(self, operation, kind, name):
        return None if self.allows(operation, kind, name) else f"No {operation.name} on this {kind.name}"


class Write(tuple):
    __slots__ = ()
    topic = property(lambda self: self[0])


def member(client_id, member_id, *partitions):
    facts = {"instance_id": f"pod-{member_id}", "host": "/192.0.2.1", "partitions": partitions}
    return SimpleNamespace(client_id=client_id, member_id=member_id, **facts)


def client(name, address, idle_ms, *writes, library="lib"):
    facts = {"user": "ann", "library": library, "version": "1.2", "writes": list(map(Write, writes))}
    return SimpleNamespace(client_id=name, address=address, idle_ms=idle_ms, **facts)


class Page:
    """A node with the topics t and u. It is also the viewer's client, and the browser of records."""

    def __init__(self, bench, monkeypatch, *hidden, knows_clients=True, **settings):
        self.bench, self.error = bench.build(**settings), None
        bench.create("t", 1, partitions=3)
        bench.create("u", 1)
        bench.create(OFFSETS_TOPIC, 1)
        monkeypatch.setattr(pages, "ViewersThread", lambda: self)
        monkeypatch.setattr(pages, "Viewer", lambda *_: None)
        monkeypatch.setattr(pages, "RecordPageRequest", self.browse)

        more = {"access_of": lambda *_: Rights(*hidden), "registry": None, "meters": Meters(), "failovers": None}
        more["proposer"] = SimpleNamespace(controller_id=1)
        more["cluster"] = SimpleNamespace(call=None)
        node = services_of(bench, knows_clients=knows_clients, **more)
        self.pages = OverviewPages(node, ClusterReports(node, None), None)

    async def get(self, target, **facts):
        path, _, query = target.partition("?")
        facts = {"peer": "127.0.0.1", "host": "localhost"} | facts
        response = await self.pages.answer(HttpRequest("GET", path, {}, keeps_alive=True, query=query, **facts))

        assert response.headers == SECURITY_HEADERS
        assert (response.content_type == "application/json") == (response.status == 200)
        return json.loads(response.body) if response.status == 200 else f"{response.status} {response.body.decode()}"

    async def run(self, viewer, work):
        if self.error is not None:
            raise self.error
        return await work(self)

    def browse(self, image, topic, query, decoder):
        def answer(kind):
            return self.bench.noting("read", 0, f"{kind} of {topic.name} {list(query.partitions)}".ljust(98))

        return SimpleNamespace(prepare=lambda: iter(()), last_records=answer("last"), page=answer("page"))

    def __str__(self):
        return "as the viewer"

    async def describe_group(self, group):
        members = [member("b", "1"), member("a", "3"), member("a", "2", ("u", 0), ("t", 2), ("t", 1), ("gone", 0))]
        return SimpleNamespace(coordinator=len(group), members=members)

    async def list_rebalances(self, group):
        facts = {"reason": "joined", "host": "h", "members": 3, "client_id": "a"}
        return [SimpleNamespace(time_ms=at, member_id=cause, **facts) for at, cause in [(5, "2"), (6, None)]]

    async def list_clients(self, topic):
        usual = topic, -1, True, False
        return [
            client("idle", "192.0.2.1:1", 900, usual),
            client("b", "192.0.2.1:2", 30, usual, ("other", 0, False, False)),
            client("b", "192.0.2.1:3", 10, usual),
            client("b", "[::1]:4", 5, usual),
            client("a", "192.0.2.1:5", 20, (topic, 1, False, True), library=None),
        ]

    async def describe_configs(self, topic):
        return {name: SimpleNamespace(value=topic + name, is_default=name == "b") for name in "ba"}


async def test_members_are_listed_by_client_with_the_partitions_that_the_viewer_may_see(bench, monkeypatch):
    monkeypatch.setattr(pages, "MAX_MEMBERS", 2)

    def listed(number, **partitions):
        return {"id": number, "instance": f"pod-{number}", "client": "a", "host": "192.0.2.1", "partitions": partitions}

    rebalance = {"reason": "joined", "host": "h", "members": 3}
    assert await Page(bench, monkeypatch, "u").get("/members?group=four") == {
        "coordinator": 4,
        "memberCount": 3,
        "members": [listed("2", t=[1, 2]), listed("3")],
        "rebalances": [rebalance | {"timeMs": 5, "client": "a"}, rebalance | {"timeMs": 6, "client": None}],
    }


async def test_the_connections_of_a_producer_make_one_entry_and_the_idlest_are_only_counted(bench, monkeypatch):
    monkeypatch.setattr(pages, "MAX_PRODUCERS", 3)
    usual = {"client": "b", "host": "192.0.2.1", "user": "ann", "library": "lib 1.2", "acks": -1}
    usual |= {"isIdempotent": True, "isTransactional": False, "connections": 1}
    other = {"client": "a", "library": None, "acks": 1, "isIdempotent": False, "isTransactional": True, "idleMs": 20}

    assert await Page(bench, monkeypatch).get("/producers?topic=t") == {
        "producers": [usual | other, usual | {"idleMs": 10, "connections": 2}, usual | {"host": "::1", "idleMs": 5}],
        "producerCount": 4,
        "problem": None,
    }


HIDDEN, MISSING = "403 You may not describe this topic.\n", "404 There is no topic x.\n"
SETTINGS = [{"name": "a", "value": "ta", "isDefault": False}, {"name": "b", "value": "tb", "isDefault": True}]


@pytest.mark.parametrize(
    ("target", "hidden", "answer"),
    [
        ("/settings?topic=t", "cluster", {"settings": SETTINGS, "problem": None}),
        ("/settings?topic=x", "x", HIDDEN),
        ("/settings?topic=x", "", MISSING),
        (
            "/settings?topic=t",
            "DESCRIBE_CONFIGS t",
            {"settings": [], "problem": "This needs the right to describe the topic's settings."},
        ),
        ("/producers?topic=x", "x", HIDDEN),
        ("/producers?topic=x", "", MISSING),
        (
            "/producers?topic=t",
            "cluster",
            {"producers": [], "producerCount": 0, "problem": "This needs the right to describe the cluster."},
        ),
        ("/members?group=g", "DESCRIBE g", "403 No DESCRIBE on this GROUP.\n"),
        ("/records?topic=x", "READ x", "403 No READ on this TOPIC.\n"),
        ("/schemas?topic=t", "READ t", "403 No READ on this TOPIC.\n"),
        ("/browse?topic=x", "", MISSING),
        ("/schemas?topic=t", "", {"subjects": [], "problem": None}),
        ("/records?topic=t&partition=1", "", "last of t [0, 1, 2]".ljust(98)),
        ("/browse?topic=t&partition=1", "", "page of t [1]".ljust(98)),
    ],
)
async def test_a_query_needs_its_right_before_it_shows_whether_the_topic_exists(
    bench, monkeypatch, target, hidden, answer
):
    assert await Page(bench, monkeypatch, hidden).get(target) == answer


@pytest.mark.parametrize(
    ("facts", "is_shown"),
    [
        ({"peer": "192.0.2.1"}, False),
        ({"host": "other.test"}, False),
        ({"peer": "192.0.2.1", "certificate": b"trusted"}, True),
    ],
)
async def test_without_a_login_records_are_only_for_the_own_machine(bench, monkeypatch, facts, is_shown):
    answer = await Page(bench, monkeypatch).get("/records?topic=u", **facts)
    refusal = "403 Records are only shown to a browser on the node's own machine."
    assert answer.strip() == ("last of u [0]" if is_shown else refusal)


async def test_errors_become_refusals(bench, monkeypatch):
    page = Page(bench, monkeypatch)
    assert (await page.get("/browse?topic=t&partition=x")).startswith("400 ")

    missing, denied = (BrokerError(code, "no") for code in (ErrorCode.GROUP_ID_NOT_FOUND, ErrorCode.NOT_COORDINATOR))
    for page.error, answer in [
        (missing, f"404 {missing}\n"),
        (denied, f"503 {denied}\n"),
        (ClientError("it is down"), "503 it is down\n"),
        (NotCoordinator("not here"), "503 not here\n"),
        (TimeoutError(), "503 The cluster took too long to answer.\n"),
    ]:
        assert await page.get("/members?group=g") == answer


@pytest.mark.parametrize("knows_clients", [True, False])
async def test_a_quota_delays_a_page_for_twenty_seconds_at_most_and_then_refuses(bench, monkeypatch, knows_clients):
    def find_quota(quotas, key, user, client_id):
        assert (key, client_id) == (CONSUMER_BYTE_RATE, pages.CLIENT_ID)
        return {"ann": Quota(3.2, 1), "bob": Quota(25, 2)}.get(user)

    monkeypatch.setattr(pages, "find_quota", find_quota)
    page, outcomes = Page(bench, monkeypatch, knows_clients=knows_clients), []
    for user in ("ann", "ann", "eve", "bob"):
        began_s = bench.time.elapsed_s
        answer = await page.get("/records?topic=u", principal=f"User:{user}")
        outcomes.append((answer.strip(), round(bench.time.elapsed_s - began_s, 3)))

    shown, refused = "last of u [0]", "429 The quota consumer_byte_rate is used up. Try again in 11 s."
    assert outcomes == ([(shown, 20), (refused, 0), (shown, 0), (shown, 3)] if knows_clients else [(shown, 0)] * 4)
    assert bench.parts.metrics.throttled_seconds[CONSUMER_BYTE_RATE,] == pytest.approx(33.25 * knows_clients)
