"""Which findings a viewer of the page gets. The test plays the diagnosis."""

import asyncio
from dataclasses import replace
from types import SimpleNamespace

import pytest
from support.nodes.reports import Viewer, services_of

from walrusmq.broker.overview import live_findings
from walrusmq.broker.overview.live_findings import HIDDEN_PROBLEM, LiveFindings
from walrusmq.findings.finding import Verdict, problem
from walrusmq.protocol.messages.describe_cluster import UNKNOWN


def finding(what, verdict=Verdict.BAD):
    return replace(problem(what, ""), verdict=verdict)


class Page:
    """The findings of one viewer, with the diagnosis, the health and the activity behind them."""

    is_failing_over = False

    def __init__(self, bench, monkeypatch, *hidden, nodes=3):
        self.bench = bench.build(nodes)
        self.findings, self.silent, self.nodes, self.outlooks = [], set(), {}, {}
        self.check_s, self.count_s, self.unwritable = 0, 0, 0
        self.forget, bench.parts.proposer.controller_id = bench.noting("forget"), 1
        monkeypatch.setattr(live_findings, "Diagnosis", lambda *_: self)
        monkeypatch.setattr(live_findings, "Health", lambda _: self)
        monkeypatch.setattr(live_findings, "add_replicas", lambda *_: asyncio.sleep(0))
        monkeypatch.setattr(live_findings, "count_and_survey", lambda *_: self.count())

        slicer = SimpleNamespace(run=lambda counting: counting)
        node = services_of(bench, cluster=self, slicer=slicer, access_of=lambda *_: Viewer(*hidden))
        self.live = LiveFindings(node, self, SimpleNamespace(principal="", host=""))

    async def count(self):
        self.bench.note("count")
        return await asyncio.sleep(self.count_s, (SimpleNamespace(unwritable_partitions=self.unwritable), None))

    async def describe_nodes(self, address_of):
        self.bench.note("describe")
        nodes = [SimpleNamespace(node_id=2, entries=UNKNOWN), SimpleNamespace(node_id=3, entries=0)]
        return SimpleNamespace(nodes=nodes, problems=["problem"])

    def reachable(self):
        return self.bench.image

    def update(self, cluster, silent, now_s):
        self.judged = cluster.controller_id, cluster.problems

    def of_nodes(self):
        return [finding("fine", Verdict.GOOD)]

    def of_silent_nodes(self, explained):
        return [finding(f"silent, apart from {explained}")]

    def of_transactions(self):
        return [finding("transaction")]

    async def of_applications(self, lags):
        self.bench.note("check")
        return await asyncio.sleep(self.check_s, [finding(lags)])

    async def run(self, seconds):
        for _ in range(seconds):
            await self.live.update()
            await asyncio.sleep(1)
        return self.bench.diary()

    def shown(self):
        return [each.what for each in self.live.current()]


@pytest.mark.parametrize(
    ("hidden", "is_failing_over", "shown"),
    [
        ("", False, ["silent, apart from [2]", "transaction", "lag"]),
        ("", True, ["transaction", "lag"]),
        ("cluster", False, [HIDDEN_PROBLEM.what, "transaction", "lag"]),
        ("cluster", True, ["transaction", "lag"]),
    ],
)
async def test_which_findings_a_viewer_gets(bench, monkeypatch, hidden, is_failing_over, shown):
    page = Page(bench, monkeypatch, hidden)
    page.is_failing_over = is_failing_over
    await page.live.check_applications("lag")
    await page.live.update()
    assert (page.shown(), page.judged) == (shown, (1, ["problem"]))


@pytest.mark.parametrize("meanwhile", [None, "permissions", "stop"])
async def test_a_slow_check_of_applications_shows_later_unless_it_is_outdated(bench, monkeypatch, meanwhile):
    page = Page(bench, monkeypatch)
    page.is_failing_over = True
    await page.live.check_applications("first")
    await page.run(1)

    page.check_s = 2
    await page.live.check_applications("second")
    assert await bench.during(page.live.check_applications("third")) == ["0 check", "0.5 done"]
    if meanwhile == "permissions":
        page.live.permissions_changed()
    if meanwhile == "stop":
        await page.live.stop()

    for seconds, latest in [(1, "first"), (2, "second")]:
        await page.run(seconds)
        assert page.shown() == ["transaction"] + [latest] * (not meanwhile)

    page.check_s = 0
    await page.live.check_applications("fourth")
    await page.run(1)
    assert page.shown() == ["transaction", "fourth"]


async def test_an_outlook_names_only_the_topics_that_the_viewer_may_see(bench, monkeypatch):
    page = Page(bench, monkeypatch, "secret")
    trends = dict.fromkeys(["u", "secret", "t"], SimpleNamespace(describe=lambda: "growing"))
    facts = {"a": ("", trends), "b": ("up", {}), "c": ("", {})}
    page.outlooks = {name: SimpleNamespace(heading=heading, trends=some) for name, (heading, some) in facts.items()}
    assert page.live.outlook("a") == {}

    await page.live.check_applications("lag")
    await page.live.update()

    first = {"heading": "", "trends": ["In t, it is growing.", "In u, it is growing."]}
    assert list(map(page.live.outlook, "abcd")) == [first, {"heading": "up", "trends": []}, {}, {}]
