"""The evidence of stuck, slow and fully spread groups. The test plays their coordinator."""

from types import SimpleNamespace

import pytest
from support.metadata.image_commands import Applied, create, register, topic_id
from support.nodes.reports import Viewer

from walrusmq.broker.groups.members import GroupState
from walrusmq.broker.monitoring import unmoved_offsets
from walrusmq.broker.monitoring.unmoved_offsets import find_fully_spread, find_read_rates, find_unmoved_offsets
from walrusmq.protocol.errors import NotCoordinator
from walrusmq.protocol.messages.clients import UNMOVED_MS, ClientReport
from walrusmq.runtime.timing.time_slicer import run_to_end

A, B, SECRET = "topic-1", "topic-2", "topic-3"
IMAGE = Applied(register(), create(1, 3), create(2, 1), create(3, 1)).image
VIEWER = Viewer(SECRET, "secret")
NOW_MS = 10 * UNMOVED_MS
SINCE_MS = 500


class Coordinator:
    """It is its only shard too."""

    def __init__(self):
        self.groups, self.commits, self.histories = {}, {}, {}
        self.made_ms = 0
        self.shards = SimpleNamespace(loaded=[self], find=lambda name: None if name == "moving" else self)
        self.silent = SimpleNamespace(with_members=["deleted"])
        self.history = SimpleNamespace(of=self.histories.get)
        self.committed = self.offsets = self

    def add(self, name, members, moved_ms=None, topics=(A, B, SECRET, "gone"), active_since_ms=None, **facts):
        """Each member has partitions, such as "10 20" for the first ones of the topics 1 and 2."""
        members = {
            at: SimpleNamespace(
                client_id=f"m{at}",
                client_host="/host",
                assigned=[(topic_id(int(number)), int(index)) for number, index in owned.split()],
            )
            for at, owned in enumerate(members)
        }
        facts = {"group_type": "consumer", "state": GroupState.STABLE} | facts
        self.groups[name] = SimpleNamespace(group_id=name, members=members, subscribed_topics=lambda: topics, **facts)
        self.silent.with_members.append(name)
        self.commits[name] = {
            topic: {index: SimpleNamespace(offset=10 + index, moved_ms=ms) for index, ms in enumerate(times)}
            for topic, times in (moved_ms or {}).items()
        }
        if active_since_ms:
            self.histories[name] = SimpleNamespace(active_since_ms=active_since_ms)
        return self

    def now_ms(self):
        return NOW_MS

    def of(self, name):
        if name == "moving":
            raise NotCoordinator
        return self.commits[name]

    def read_per_s(self, name, topic, now_ms):
        return {A: 5, SECRET: 7}.get(topic)

    def report(self):
        report = ClientReport(unmoved_since_ms=SINCE_MS)
        run_to_end(find_unmoved_offsets(self, IMAGE, VIEWER, report))
        run_to_end(find_read_rates(self, VIEWER, report, NOW_MS))
        run_to_end(find_fully_spread(self, IMAGE, VIEWER, report))
        return report


@pytest.mark.parametrize(
    ("members", "moved_ms", "owners", "waiting"),
    [
        (["10 11", "12 90"], [500, 0, 501], [("m0", [0, 1])], []),
        (["10 12", "11 10", ""], [500, 0, 501], [("m0", [0]), ("m1", [1])], [0]),
        ([""], [500, 0, 501], [("m0", [0, 1])], [0, 1]),
        ([""], [500, 0], [("m0", [0, 1])], []),
    ],
)
def test_an_unmoved_offset_has_an_owner_and_only_waits_if_that_moves_elsewhere(members, moved_ms, owners, waiting):
    report = Coordinator().add("g", members, {A: moved_ms, SECRET: [0]}).report()
    (unmoved,) = report.unmoved
    assert (unmoved.group_id, unmoved.topic, unmoved.indexes, unmoved.offsets) == ("g", A, [0, 1], [10, 11])
    assert ([(each.client_id, each.indexes) for each in unmoved.owners], unmoved.waiting) == (owners, waiting)
    assert {each.host for each in unmoved.owners} == {"host"}
    assert [(each.group_id, each.topic) for each in report.uncommitted] == [("g", B)]


def test_only_consumer_groups_that_have_had_members_for_long_enough_can_be_stuck():
    coordinator = Coordinator()
    for name in ("moving", "secret", "fine"):
        coordinator.add(name, [""], {A: [501], B: [501]})
    coordinator.add("empty", []).add("queue", [""], group_type="share").add("unknown", [""], topics=None)
    coordinator.add("young", [""], active_since_ms=NOW_MS - UNMOVED_MS + 1)
    coordinator.add("old", [""], active_since_ms=NOW_MS - UNMOVED_MS)

    report = coordinator.report()
    assert (report.unmoved, {each.group_id for each in report.uncommitted}) == ([], {"old"})
    rates = [(each.group_id, each.topic, each.offsets_per_s) for each in report.read_rates]
    assert rates == [(name, A, 5) for name in ("fine", "young", "old")]

    coordinator.made_ms = NOW_MS - UNMOVED_MS + 1
    assert coordinator.report().uncommitted == []


@pytest.mark.parametrize(("limit", "groups"), [(3, 1), (4, 2)])
def test_a_report_is_limited(monkeypatch, limit, groups):
    monkeypatch.setattr(unmoved_offsets, "MAX_UNMOVED_OFFSETS", limit)
    monkeypatch.setattr(unmoved_offsets, "MAX_READ_RATES", groups)
    monkeypatch.setattr(unmoved_offsets, "MAX_FULLY_SPREAD", groups)
    coordinator = Coordinator()
    for name in "abc":
        coordinator.add(name, ["20"], {A: [0, 0]})

    report = coordinator.report()
    assert len(report.unmoved) == len(report.read_rates) == len(report.fully_spread) == groups
    assert report.groups_left_out == 3 - groups


@pytest.mark.parametrize(
    ("members", "state", "spread"),
    [
        (["10", "11", "12"], GroupState.STABLE, [(A, 3, 0, [])]),
        (["10", "11", "12"], GroupState.PREPARING_REBALANCE, []),
        (["10 11", "12", "20", "30"], GroupState.STABLE, [(B, 1, 0, [])]),
        (["10 20", "11", "12"], GroupState.STABLE, []),
        (
            ["10 20", "11", "12", *[""] * 4],
            GroupState.STABLE,
            [(topic, count, 4, ["m3", "m4", "m5"]) for topic, count in ((A, 3), (B, 1))],
        ),
    ],
)
def test_a_topic_is_fully_spread_if_another_member_would_get_nothing(members, state, spread):
    found = Coordinator().add("g", members, state=state).report().fully_spread
    assert [
        (each.topic, each.partitions, each.idle_count, [idle.client_id for idle in each.idle]) for each in found
    ] == spread
