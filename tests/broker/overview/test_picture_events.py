"""The events that an open page gets, for reports and findings that the test chooses."""

import asyncio
import json
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed
from support.nodes.reports import Reporters, Viewer, ends, group

from walrusmq.broker.activity.lag import LagWatch
from walrusmq.broker.metadata.commands import DeleteTopic, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.overview import live_findings, live_picture, segment_map
from walrusmq.broker.overview.live_picture import LivePicture
from walrusmq.findings.finding import Remark, Verdict, ok, problem, warning
from walrusmq.protocol.messages.describe_cluster import NodeDetails, PortSecurity
from walrusmq.protocol.messages.internal import describe_activity as messages
from walrusmq.protocol.messages.internal.describe_activity import DescribeActivityResponse as Report
from walrusmq.runtime.timing import clocks
from walrusmq.segments.log_config import LogConfig

T = topic_id(1)


class Page(Reporters):
    """It plays the diagnosis too, and notes the costly steps."""

    def __init__(self, bench, monkeypatch):
        super().__init__(bench)
        self.viewer = Viewer()
        self.of_cluster, self.about_nodes, self.about_applications = [], [], []
        self.outlooks = {}
        self.check_s = 0
        monkeypatch.setattr(live_findings, "Diagnosis", lambda *_: self)
        monkeypatch.setattr("walrusmq.broker.overview.live_findings.about_cluster", lambda _: self.of_cluster)

        self.node.access_of = lambda *_: self.viewer
        self.node.cluster.describe_nodes = self._describe_nodes
        self.node.proposer.controller_id = 1
        user = SimpleNamespace(principal="", host="")
        self.picture = LivePicture(self.node, self.activity, LagWatch(self.node), user, is_remote=False)
        self.events = self.picture.events()

    async def _describe_nodes(self, address_of):
        self.bench.note("describe")
        nodes = [
            NodeDetails(
                node_id=each, state="live" if each in self.reports else "silent", entries=each in self.reports or -1
            )
            for each in self.bench.image.nodes
        ]
        return SimpleNamespace(nodes=nodes, problems=[])

    def of_nodes(self):
        return self.about_nodes

    def of_silent_nodes(self, explained):
        return [warning(f"{explained} are silent", "")] if self.activity.silent else []

    def of_transactions(self):
        return [ok("no transaction hangs")]

    async def of_applications(self, lags):
        self.bench.note("check")
        found = self.about_applications
        await asyncio.sleep(self.check_s)
        return found

    async def next(self, kind=None, events=None):
        name, data, *rest = (await anext(events or self.events)).decode().split("\n")
        assert (name, rest) == (f"event: {kind or name[7:]}", ["", ""])
        return json.loads(data.removeprefix("data: "))


@pytest.fixture
async def page(bench, monkeypatch):
    bench.build(racks="a").create("t", 2, 1, partitions=2)
    bench.parts.me.cluster_id = "ours"
    page = Page(bench, monkeypatch)
    yield page
    await page.events.aclose()
    assert len(asyncio.all_tasks()) == 1


def chain(**facts):
    usual = {
        "start": 0,
        "sealed": [],
        "open": [1, 2, 0, 0, 0, [2, 1]],
        "copies": 2,
        "inSync": [2, 1],
        "hasLeader": True,
    }
    return usual | {"gaps": [], "hidden": [], "older": []} | facts


async def test_the_first_event_has_everything(bench, page):
    bench.mark_draining(2)
    bench.kill(3)
    topics = [messages.TransactionTopic(topic=name, indexes=[0, 1]) for name in ("t", "gone")]
    page.reports[1] = Report(
        bytes_received=1,
        bytes_sent=2,
        repaired_bytes=3,
        connections=4,
        is_catching_up=True,
        free_disk_bytes=5,
        total_disk_bytes=6,
        unstored_age_ms=120_000,
        groups_left_out=7,
        repairs=[
            messages.Repair(topic_id=each, partition=1, segment_id=8, source=2, done_bytes=3, size_bytes=4)
            for each in (T, topic_id(9))
        ],
        transactions=[
            messages.LongTransaction(transactional_id="tx", state="Ongoing", open_ms=9, timeout_ms=10, topics=topics)
        ],
    )
    page.reports[2] = Report(
        partitions=ends((1, 0, 1, 30, 300)),
        transactional=[messages.TransactionalPartition(topic_id=T, held_back=11, hidden_firsts=[4], hidden_ends=[5])],
    )
    page.about_nodes = [Remark(Verdict.WARNING, "a remark"), problem("a\u202e problem", "run `walrusmq doctor`.")]

    picture = await page.next("picture")
    first, second, third = picture.pop("nodes")
    advice = "Run `walrusmq doctor -b 127.0.0.1:9092`."
    assert picture.pop("commands")["topics"] == "walrusmq topics list -b 127.0.0.1:9092"
    assert picture == {
        "time": clocks.wall_s(),
        "cluster": "ours",
        "node": 1,
        "bootstrap": "127.0.0.1:9092",
        "findings": [
            {"verdict": "problem", "what": "A\\u202e problem.", "advice": advice, "isRemark": False},
            {"verdict": "warning", "what": "A remark.", "advice": "", "isRemark": True},
        ],
        "problems": [f"A\\u202e problem. {advice}"],
        "warnings": ["A remark."],
        "mirrors": [],
        "isFailingOver": False,
        "unstored": "2 minutes",
        "away": [3],
        "repairs": [["t", 1, 8, 1, 2, 3, 4]],
        "transactions": [
            {"id": "tx", "state": "Ongoing", "openMs": 9, "timeoutMs": 10, "topics": ["t"], "heldBack": 11}
        ],
        "mayLackGroups": False,
        "groupsLeftOut": 7,
        "groups": {},
        "partitions": 2,
        "topicsLeftOut": 0,
        "topics": {
            "t": {
                "id": bench.image.topic("t").id.hex(),
                "internal": False,
                "partitions": 2,
                "full": [LogConfig().max_segment_entries, LogConfig().segment_bytes],
                "chains": [chain(open=[1, 2, 0, 30, 300, [2, 1]], hidden=[[4, 5]]), chain()],
            }
        },
    }
    assert first.keys() - second.keys() == {"toMove"}
    assert {name: value for name, value in first.items() if name not in ("toMove", "share")} == {
        "id": 1,
        "state": "live",
        "controller": True,
        "version": "0.1.0",
        "rack": "a",
        "page": None,
        "received": 1,
        "sent": 2,
        "repaired": 3,
        "isCatchingUp": True,
        "connections": 4,
        "disk": [5, 6],
    }
    assert [(each["state"], each["controller"], "disk" in each) for each in (second, third)] == [
        *(("draining", False, True), ("down", False, False)),
    ]


async def test_a_change_has_only_the_chains_and_ends_that_have_changed(bench, page, monkeypatch):
    monkeypatch.setattr(segment_map, "MAX_SEALED_SHOWN", 2)
    await page.next("picture")

    async def change():
        found = await page.next("change")
        return found["chains"], found["ends"]

    page.reports[2] = Report(partitions=ends((1, 0, 1, 5, 50), (1, 1, 1, 6, 60)))
    assert await change() == ({}, {"t": [0, 1, 5, 50, 1, 1, 6, 60]})
    page.reports[2].transactional = [
        messages.TransactionalPartition(topic_id=T, hidden_firsts=[1, 4], hidden_ends=[2, 5])
    ]
    assert await change() == ({"t": {"0": chain(open=[1, 2, 0, 5, 50, [2, 1]], hidden=[[1, 2], [4, 5]])}}, {})
    assert await change() == ({}, {})

    for holders, next_first_offset in (([2, 1], 11), ([2, 1], 26), ([2, 1], 0), ([1], 0)):
        bench.roll("t", index=1, entries=10, members=holders, next_first_offset=next_first_offset)
    sealed = [[3, 2, 26, 36, 100, [2, 1]], [4, 1, 36, 46, 100, [1]]]
    facts = {"gaps": [[21, 26], [10, 11]], "older": [[[2, 1], 2, 200]], "open": [5, 2, 46, 46, 0, [2, 1]]}
    assert await change() == ({"t": {"1": chain(sealed=sealed, **facts)}}, {})
    assert bench.time.elapsed_s == 4


def configure(bench):
    configs = [NamedValue(name="retention.ms", value="1")]
    bench.apply(SetConfigs(resource_type=ResourceType.TOPIC, name="t", configs=configs))


@pytest.mark.parametrize(
    ("change", "kind"),
    [
        (lambda bench: bench.create("u", 1), "picture"),
        (lambda bench: bench.apply(DeleteTopic(topic_id=T)), "picture"),
        (configure, "picture"),
        (lambda bench: bench.register(3), "picture"),
        (lambda bench: bench.image.load(bench.image.snapshot()), "picture"),
        (lambda bench: bench.mark_draining(3), "change"),
    ],
)
async def test_some_changes_need_a_whole_picture(bench, page, change, kind):
    await page.next("picture")
    change(bench)
    await page.next(kind)
    await page.next("change")


async def test_the_nodes_are_polled_once_a_second_for_all_viewers_and_not_at_all_without_one(bench, page):
    page.answer_s = 0.25
    await page.next("picture")
    second = page.picture.events()
    await page.next("picture", second)
    for _ in range(6):
        await page.next("change")
    await page.next("picture", second)

    await page.events.aclose()
    await page.next("change", second)
    await second.aclose()
    costly = untimed(await bench.after(10))
    assert max(costly.count("check"), costly.count("describe")) <= 2
    assert [seconds for seconds, node_id in page.asked if node_id == 1] == list(range(8))

    bench.create("u", 1)
    page.events = page.picture.events()
    assert list((await page.next("picture"))["topics"]) == ["t", "u"]


@pytest.mark.traceback
async def test_a_failed_update_is_shown_until_one_works(page):
    await page.next("picture")
    page.node.cluster.describe_nodes, describe = None, page.node.cluster.describe_nodes
    page.node.proposer.controller_id = 2
    assert (await page.next("picture"))["problems"] == ["This page is out of date. The node's log says why."]
    page.node.cluster.describe_nodes = describe
    assert (await page.next("picture"))["problems"] == []


async def test_a_silent_node_counts_as_away_once_that_is_no_failover_any_more(bench, page):
    page.reports[2].repairs = [messages.Repair(topic_id=T)]
    await page.next("picture")
    del page.reports[2]

    seen = [await page.next() for _ in range(4)]
    assert [(each["isFailingOver"], each["away"], each["warnings"]) for each in seen] == [
        *[(True, [], [])] * 3,
        (False, [2], ["[2] are silent."]),
    ]
    assert (seen[0]["nodes"][1]["state"], seen[0]["repairs"]) == ("silent", [])
    assert not seen[-1]["topics"]["t"]["chains"][0]["hasLeader"]


@pytest.mark.parametrize(("finding", "problems"), [(problem("x", ""), 1), (warning("x", ""), 0)])
async def test_a_viewer_without_rights_sees_neither_names_nor_the_details_of_the_cluster(
    bench, page, finding, problems
):
    bench.create("secret", 1)
    page.viewer.hidden = {"cluster", "secret"}
    page.of_cluster = [finding]
    groups = [
        group(name, committed={"secret": {0: 0}}, shares=[messages.ShareOffsets(topic="secret")])
        for name in ("g", "secret")
    ]
    page.reports[1] = Report(unstored_age_ms=5000, groups=groups, partitions=ends((2, 0, 1, 5, 50)))
    page.times_ms = {(1, 0): 1}

    picture = await page.next("picture")
    assert "secret" not in json.dumps(picture)
    assert (
        picture["problems"]
        == ["The cluster has a problem. Its details need the right DESCRIBE on the cluster."] * problems
    )
    assert (picture["warnings"], picture["unstored"], picture["groups"]["g"]["behindS"]) == ([], "", None)
    assert list(picture["nodes"][0]) == ["id", "state", "controller", "version"]

    page.viewer.hidden.add("t")
    bench.roll("t")
    page.reports[2] = Report(partitions=ends((1, 0, 2, 500, 50)))
    change = await page.next("change")
    assert (change["chains"], change["ends"]) == ({}, {})


async def test_a_group_is_sent_when_it_changes_and_as_null_when_it_is_gone(bench, page, monkeypatch):
    monkeypatch.setattr(live_picture, "MAX_GROUPS", 2)
    bench.create("u", 2)
    shares = [messages.ShareOffsets(topic="t", indexes=[0, 1], start_offsets=[3, 4], done_counts=[1, 0])]
    reader = group("g", committed={"t": {0: 2}, "u": {0: 1}}, subscribed=["t"])
    page.reports[2] = report = Report(
        groups=[reader, group("q", committed={}, group_type="share", shares=shares), group("idle", 0, committed={})],
        partitions=ends((1, 0, 1, 9, 90)),
        in_flight=[messages.InFlight(group_id="q", topic="t", index=1, records=5)],
    )
    page.times_ms = {(2, 2): clocks.wall_ms() - 7500}
    trend = SimpleNamespace(describe=lambda: "growing")
    page.outlooks = {"g": SimpleNamespace(heading="up", trends={"t": trend, "secret": trend})}
    page.viewer.hidden, page.about_applications = {"secret"}, [ok("all is well")]

    picture = await page.next("picture")
    usual = {"state": "Stable", "members": [["app", "/host"]]}
    assert (picture["groupsLeftOut"], picture["groups"].pop("g")) == (
        1,
        {
            **usual,
            "protocol": "classic",
            "behindS": 7,
            "heading": "up",
            "trends": ["In t, it is growing."],
            "committed": {"t": [[0, 1], [2, None]], "u": [[0], [1]]},
            "dropped": ["u"],
        },
    )
    committed = {"t": [[0, 1], [3, 4], [1, 0], [0, 5]]}
    assert picture["groups"] == {
        "q": {**usual, "protocol": "share", "behindS": None, "committed": committed, "dropped": []}
    }
    assert (await page.next("change"))["groups"] == {}

    reader.state, report.groups = "Empty", [reader]
    changed = (await page.next("change"))["groups"]
    assert (changed["g"]["state"], changed["q"]) == ("Empty", None)


async def test_a_slow_check_is_shown_when_it_ends_unless_the_rights_have_changed_meanwhile(bench, page):
    async def shown(count):
        return "".join([str(len((await page.next())["warnings"])) for _ in range(count)])

    page.check_s, page.about_applications = 1.75, [warning("a group is stuck", "")]
    assert await shown(6) == "001111"
    bench.image.load(bench.image.snapshot())
    assert await shown(8) == "00000011"

    page.check_s = 100
    bench.diary()
    await shown(10)
    assert untimed(bench.diary()).count("check") == 1, "slow checks don't pile up"


@pytest.mark.parametrize(("bound", "address"), [("10.0.0.1:80", "10.0.0.1:80"), ("[::]:80", "127.0.0.1:80")])
async def test_each_node_links_to_its_own_page(page, bound, address):
    ports = [PortSecurity(name="listen", address="10.0.0.1:9092"), PortSecurity(name="http.listen", address=bound)]
    page.reports[2].health.port_security = ports
    assert (await page.next())["nodes"][1]["page"] == address


async def test_topics_beyond_the_limits_are_only_counted(bench, page, monkeypatch):
    monkeypatch.setattr(live_picture, "MAX_PARTITIONS", 5)
    for module in (live_picture, segment_map):
        monkeypatch.setattr(module, "MAX_PARTITIONS_OF_TOPIC", 2)
    bench.create("wide", 2, partitions=3)
    bench.create(OFFSETS_TOPIC, 3)
    bench.create("last", 2)
    bench.kill(3)

    picture = await page.next("picture")
    assert {name: len(topic["chains"]) for name, topic in picture["topics"].items()} == {
        "t": 2,
        "wide": 2,
        OFFSETS_TOPIC: 1,
    }
    assert (picture["partitions"], picture["topicsLeftOut"], picture["mayLackGroups"]) == (6, 1, True)

    bench.roll("wide", index=2)
    bench.roll("last")
    hidden = [messages.TransactionalPartition(topic_id=topic_id(2), index=2, hidden_firsts=[1], hidden_ends=[2])]
    page.reports[2] = Report(partitions=ends((2, 2, 2, 1, 1), (4, 0, 2, 1, 1)), transactional=hidden)
    change = await page.next("change")
    assert (change["chains"], change["ends"]) == ({}, {"wide": []})
