"""How offsets are removed in batches and waited for, and the steps of a live reset. The test plays the shard."""

import asyncio
from types import SimpleNamespace

import pytest
from support.nodes.bench import untimed

from walrusmq.broker.groups import committed_offsets
from walrusmq.broker.groups.committed_offsets import CommittedOffsets
from walrusmq.broker.groups.live_reset import RECENT_COMMIT_MS, check_live_reset
from walrusmq.broker.groups.shard import Removal
from walrusmq.protocol.errors import NonEmptyGroup, NotCoordinator
from walrusmq.runtime.timing.waits import Deferred

FULL = NotCoordinator("it is full")


class Shard:
    """The only shard of a node. Group g has the offsets a to c, and group h has d and e. A write takes a second."""

    may_be_stale, is_loaded = False, True

    def __init__(self, bench, monkeypatch):
        monkeypatch.setattr(committed_offsets, "REMOVALS_PER_BATCH", 2)
        self.bench, self.loaded = bench.build(), [self]
        self.groups = self.offsets = {"g": "abc", "h": "de"}
        self.keys_of, self.changed, self.outcomes, self.open = self.offsets.get, "", [], {}
        self.fences = SimpleNamespace(expire=bench.noting("expire fences"))
        self.removed = ""
        """The keys of offsets, and the names of groups in capitals."""
        self.pending = SimpleNamespace(of=lambda _: self.open)
        self.committed = CommittedOffsets(self, bench.parts.slicer)

    def of(self, group_id):
        return self

    def at(self, index):
        if index:
            raise FULL
        return self

    def now_ms(self):
        return 5

    def is_current(self, shard):
        return self.is_loaded

    def waiting(self, shard, answer_if_dropped):
        return Deferred()

    def run_effects(self, shard):
        pass

    def remove(self, removals, to):
        error = self.outcomes.pop(0) if self.outcomes else None
        if error is None:
            self.removed += "".join(key or group_id.upper() for group_id, key, *_ in removals)
        self.bench.at(1, to.resolve, error)

    def end_transaction(self, marker, to):
        del self.open[marker]
        to.resolve(None)

    def is_as_it_was(self, removal):
        return not removal[1] or removal[1] not in self.changed

    def pop_stale_offsets(self, group_id, *_):
        return [Removal(group_id, key) for key in self.offsets[group_id]]

    find_expired_offsets = pop_stale_offsets

    def find_strays(self, group_id):
        return {}


async def test_offsets_are_removed_in_batches_and_their_group_last(bench, monkeypatch):
    shard = Shard(bench, monkeypatch)
    await shard.committed.remove("g", "cxab")
    assert shard.removed == "cab"
    shard.removed = ""
    await shard.committed.remove_group("g")
    assert shard.removed == "abcG"

    shard.removed, shard.outcomes = "", [FULL]
    with pytest.raises(NotCoordinator, match="it is full"):
        await shard.committed.remove_group("g")
    assert shard.removed == ""


def expired(*names):
    return [f"INFO unused offsets of group {name} have expired: offsets.retention.minutes is 3" for name in names]


REFUSED = "WARNING deleted or expired offsets couldn't be removed: it is full"


@pytest.mark.parametrize(
    ("changes", "removed", "lines"),
    [
        ({}, "abcdeGH", expired("g", "h")),
        ({"changed": "bde"}, "acGH", expired("g")),
        ({"outcomes": [FULL, FULL]}, "eGH", [REFUSED, REFUSED, *expired("h")]),
        ({"outcomes": [FULL], "is_loaded": False}, "", []),
    ],
)
async def test_an_expiry_skips_what_has_changed_and_goes_on_after_a_refusal(
    bench, monkeypatch, changes, removed, lines
):
    shard = Shard(bench, monkeypatch)
    vars(shard).update(changes)
    await shard.committed.expire(180_000, int)
    assert (shard.removed, untimed(bench.diary())) == (removed, ["expire fences 2 5", *lines])


@pytest.mark.parametrize(("again_s", "stale_s"), [(None, 3), (0.5, 6), (3.25, 6.25)])
async def test_offsets_count_as_stale_until_their_last_sweep_has_ended(bench, monkeypatch, again_s, stale_s):
    shard = Shard(bench, monkeypatch)
    shard.committed.sweep([shard, SimpleNamespace(offsets={})])
    if again_s:
        bench.at(again_s, shard.committed.sweep, [shard])

    assert [await asyncio.sleep(seconds) or shard.may_be_stale for seconds in (stale_s - 0.1, 0.2)] == [True, False]
    assert shard.removed == "abcde" * (2 if again_s else 1)

    shard.removed = ""
    shard.committed.sweep([shard])
    await shard.committed.stop()
    await asyncio.sleep(9)
    assert shard.removed == ""


@pytest.mark.parametrize(
    ("keys", "limit_s", "takes_s"), [(None, 9, 2), ({"a", "x"}, 9, 1), ({"x"}, 9, 0), (None, 1.5, 1.5)]
)
async def test_a_fetch_waits_for_the_markers_of_the_transactions_with_its_offsets(
    bench, monkeypatch, keys, limit_s, takes_s
):
    shard = Shard(bench, monkeypatch)
    shard.open = dict.fromkeys("ab")
    for seconds, index, key in [(0.5, 1, "a"), (1, 0, "a"), (2, 0, "b")]:
        bench.at(seconds, shard.committed.end_transaction, index, key, bench.noting("ended:"))

    await shard.committed.wait_for_markers("g", keys, asyncio.get_running_loop().time() + limit_s)

    assert bench.time.elapsed_s == pytest.approx(takes_s)
    assert await bench.after(9) == ["0.5 ended: it is full", "1 ended: None", "2 ended: None"]


def commit(age_ms=0, client=None, host="/b"):
    return SimpleNamespace(commit_ms=10**6 - age_ms, unchecked_client=client, owner=f"{host} user")


def unchecked(client, member):
    return f"client {client} commits in transactions without naming its member, such as {member}, so it could undo"


@pytest.mark.parametrize(
    ("facts", "stored", "pending", "why"),
    [
        ({}, [commit()], [], None),
        ({"members": {}, "group_type": "share"}, [], [], None),
        ({"group_type": "share"}, [], [], "it is a share group, whose members must stop first"),
        ({"protocol_type": "connect"}, [], [], "member 0 at /a isn't a consumer: its protocol is connect"),
        ({}, [commit(), commit(RECENT_COMMIT_MS, "x")], [], unchecked("x", "2 at /b")),
        ({}, [commit(RECENT_COMMIT_MS + 1, "x")], [commit()], None),
        ({}, [commit(2, "x"), commit(1, "z")], [commit(3, "x")], unchecked("z", "1 at /b")),
        ({}, [], [commit(0, "y", "/c")], unchecked("y", "1 at /b")),
    ],
)
async def test_a_live_reset_is_refused_if_a_member_could_not_follow_it(bench, facts, stored, pending, why):
    members = {
        number: SimpleNamespace(member_id=number, client_id=client_id, client_host=host)
        for number, (client_id, host) in enumerate([("x", "/a"), ("y", "/b"), ("x", "/b")])
    }
    usual = {"group_id": "g", "group_type": "classic", "protocol_type": "consumer", "members": members}
    shard = SimpleNamespace(groups={"g": SimpleNamespace(**usual | facts)})
    shard.offsets = SimpleNamespace(of=lambda _: {"t": dict(enumerate(stored))})
    shard.pending = SimpleNamespace(offsets_of=lambda _: pending)
    shards, slicer = SimpleNamespace(of=lambda _: shard), bench.build().parts.slicer
    await check_live_reset(shards, slicer, "other")

    (outcome,) = await asyncio.gather(check_live_reset(shards, slicer, "g"), return_exceptions=True)

    assert (outcome and (type(outcome), str(outcome)[: len(why)])) == (why and (NonEmptyGroup, why))
