"""When a strict broker holds writes, assignments and seals back, with stand-ins for its node, and in virtual time."""

import asyncio
from types import SimpleNamespace as Part

import pytest
from support.clients.offline import elapsed_s, in_client_time
from support.external.plain_messages import request, response

from walrusmq.testing.state.contents import OWN_CLIENT_ID
from walrusmq.testing.strict.delays import Delay
from walrusmq.testing.strict.late_assignments import LateAssignments
from walrusmq.testing.strict.late_segments import seal_before_append
from walrusmq.testing.strict.late_writes import HastyWrites, Holds, LateMarkers
from walrusmq.testing.strict.notes import NOTES


@pytest.fixture
def notes(monkeypatch):
    found = []
    monkeypatch.setattr(NOTES, "add", found.append)
    return found


def context_of(client_id="c", **node):
    return Part(client_id=client_id, connection=Part(software=""), node=Part(**node))


class Led(dict):
    """The partitions of the topic ``t`` that a node leads."""

    def get(self, topic, index):
        return super().get(index)

    def __iter__(self):
        return iter(self.values())


class Partition:
    def __init__(self, **fields):
        vars(self).update(fields, topic="t")


def produce(*indexes, acks=1):
    parts = [{"index": at, "records": bytes(10)} for at in indexes]
    return request("Produce", acks=acks, topic_data=[{"name": "t", "partition_data": parts}])


@in_client_time
async def test_a_hold_ends_once_after_half_a_second_or_when_it_is_replaced_or_settled():
    def hold(key, name):
        holds.hold(key, lambda: ended.append((name, elapsed_s())))

    holds, ended = Holds(), []
    hold(1, "replaced")
    await asyncio.sleep(0.2)
    hold(1, "timed")
    await asyncio.sleep(0.8)

    hold(2, "settled")
    holds.await_too(2, lambda: False)
    holds.await_too(2, lambda: elapsed_s() >= 1.25)
    await holds.settle_async()
    assert (ended, elapsed_s()) == ([("replaced", 0.2), ("timed", 0.7), ("settled", 1)], pytest.approx(1.25, abs=0.02))

    holds.await_too(3, lambda: False)
    for _ in range(2):
        await holds.settle_async()
        assert (len(ended), elapsed_s()) == (3, pytest.approx(3.25, abs=0.04))


@pytest.mark.parametrize(
    ("delays", "client_id", "is_stored", "next_s", "sent_s"),
    [
        ({Delay.TRANSACTIONS}, "c", True, 0.9, 0.5),
        ({Delay.TRANSACTIONS}, "c", True, 0.2, 0.2),
        ({Delay.TRANSACTIONS}, "c", False, 0.2, 0),
        ({Delay.TRANSACTIONS}, OWN_CLIENT_ID, True, 0.2, 0),
        ((), "c", True, 0.2, 0),
    ],
)
@in_client_time
async def test_markers_are_held_until_their_producer_needs_them(notes, delays, client_id, is_stored, next_s, sent_s):
    def write(*_):
        markers.gate(Part(marker=Part(producer_id=7), is_cancelled=True), lambda: sent.append(elapsed_s()))

    sent, markers = [], Part(gate=lambda _, send: send())
    watcher = LateMarkers(Holds(), delays)
    context = context_of(client_id, transaction_peers=lambda: Part(markers=markers))
    watcher(write if is_stored else lambda *_: None, request("EndTxn", transactional_id="x", producer_id=7), context)
    if not is_stored:
        write()

    await asyncio.sleep(next_s)
    watcher(lambda *_: None, request("AddPartitionsToTxn", v3_and_below_transactional_id="x"), context)
    await asyncio.sleep(1)
    assert (sent, [note.kind for note in notes]) == ([sent_s], ["transactions"] * bool(sent_s))


@pytest.mark.parametrize(("is_cancelled", "missing", "settled_s"), [(False, [1], 2), (True, [1], 0), (False, [], 0)])
@in_client_time
async def test_the_kit_waits_for_markers_that_are_still_on_their_way(notes, is_cancelled, missing, settled_s):
    holds, markers = Holds(), Part(marker=Part(producer_id=7), is_cancelled=is_cancelled, unacknowledged=missing)
    context = context_of(transaction_peers=lambda: Part(markers=markers))
    end = request("EndTxn", transactional_id="x", producer_id=7)
    LateMarkers(holds, {Delay.TRANSACTIONS})(lambda *_: markers.gate(markers, list), end, context)

    await holds.settle_async()
    assert elapsed_s() == pytest.approx(settled_s, abs=0.02)


@pytest.mark.parametrize(
    ("event", "resumed_s"),
    [
        ("none", 0.5),
        ("another hasty write", 0.5),
        ("acks=all", 0.1),
        ("unknown partition", 0.1),
        ("seal", 0.1),
        ("commit", 0.1),
    ],
)
@in_client_time
async def test_a_hasty_write_is_kept_from_the_followers_until_anything_else_needs_them(notes, event, resumed_s):
    def append(*_):
        led[0].log_end_offset += 1

    events = []
    stream = Part(pause=lambda: events.append("paused"), resume=lambda: events.append(elapsed_s()))
    fields = {"followers": Part(stream=stream), "log_end_offset": 0, "high_watermark": 0, "is_gone": False}
    led = Led({at: Partition(is_open=True, **fields) for at in (0, 1)})
    context, watcher = context_of(led=led, image=Part(nodes=[1, 2])), HastyWrites(Holds(), {Delay.REPLICATION})

    watcher(append, produce(0), context)
    await asyncio.sleep(0.1)
    others = {"another hasty write": produce(0), "acks=all": produce(0, acks=-1), "unknown partition": produce(0, 2)}
    watcher(append, others.get(event, request("Fetch")), context)
    led[0].is_open = event != "seal"
    led[1].log_end_offset += event == "commit"

    await asyncio.sleep(1)
    watcher(append, produce(0), context)
    assert events == ["paused", pytest.approx(resumed_s, abs=0.02), "paused"]
    assert notes[0].text == "kept records of 't' with acks=1 from followers and consumers for up to 0.5 s"


@pytest.mark.parametrize(
    ("nodes", "acks", "delays", "kinds"),
    [
        ([1, 2], 0, (), ["acks"]),
        ([1, 2], -1, (), []),
        ([1], 1, (), []),
        ([1, 2], 1, [Delay.REPLICATION], ["replication"]),
    ],
)
@in_client_time
async def test_the_death_of_a_leader_with_hasty_writes_is_noted_once(notes, nodes, acks, delays, kinds):
    stream = Part(pause=lambda: None, resume=lambda: None)
    led = Led({0: Partition(followers=Part(stream=stream), log_end_offset=0, is_gone=True)})
    watcher = HastyWrites(Holds(), delays)
    assert watcher(lambda *_: "served", produce(0, acks=acks), context_of(led=led, image=Part(nodes=nodes))) == "served"

    notes.clear()
    watcher.note_death()
    watcher.note_death()
    assert [(note.kind, note.is_remark, f"acks={acks}" in note.text) for note in notes] == [
        (kind, not delays, True) for kind in kinds
    ]


@in_client_time
async def test_only_members_that_join_within_a_second_of_a_topics_first_wait_for_their_partitions(notes):
    def beat(member, epoch, *topics, code=0, client_id="c"):
        """How many topics the member hears of."""
        assignment = {"topic_partitions": [{"topic_id": each * 16} for each in topics]} if topics else None
        answer = response("ShareGroupHeartbeat", error_code=code, heartbeat_interval_ms=1500, assignment=assignment)
        asked = request("ShareGroupHeartbeat", group_id="g", member_id=member, member_epoch=epoch)
        answer = watcher(lambda *_: answer, asked, context_of(client_id))
        return answer.assignment and len(answer.assignment.topic_partitions)

    def described(*members):
        listed = [{"member_id": each, "assignment": {"topic_partitions": [{}]}} for each in members]
        answer = response("ShareGroupDescribe", groups=[{"group_id": "g", "members": listed}])
        (group,) = watcher(lambda *_: answer, request("ShareGroupDescribe"), context_of()).groups
        return [len(member.assignment.topic_partitions) for member in group.members]

    delays = {Delay.HEARTBEATS}
    watcher = LateAssignments(delays, ())
    assert [beat("a", 0, b"t"), beat("a", 1, code=15), beat("k", 0, b"t", client_id=OWN_CLIENT_ID)] == [None, None, 1]
    assert described("a", "k") == [0, 1]
    assert [note.text for note in notes] == ["gave a new member of 'g' its partitions only after 1.5 s"]

    await asyncio.sleep(0.99)
    assert [beat("a", 1), beat("a", 1), beat("a", 1, b"t")] == [1, None, 1]
    assert [beat("b", 0, b"t"), beat("b", 0), beat("b", 1)] == [None] * 3
    assert "learn of changes only every 1.5 s" in notes[1].text

    await asyncio.sleep(0.02)
    assert [beat("c", 0, b"t", b"u"), beat("d", 0, b"u")] == [2, None]
    delays.clear()
    assert (beat("e", 0, b"v"), len(notes)) == (1, 5)


@pytest.mark.parametrize(
    ("change", "reason", "is_noted"),
    [
        ({}, None, False),
        ({"position": 91}, "BYTES", False),
        ({"due": "old"}, "old", False),
        ({"due": "old", "position": 0}, None, False),
        ({"due": "old", "is_open": False}, None, False),
        ({"due": "old", "is_reserved": True, "retention_ms": 0}, None, False),
        ({"due": "old", "seals_only_on_append": False}, None, False),
        *(({"retention_ms": each}, None, 0 <= each <= 3_600_000) for each in (0, 3_600_000, 3_600_001)),
        ({"retention_bytes": 0}, None, True),
        ({"compaction": True}, None, True),
        ({"compaction": True, "segment_ms": 3_600_001}, None, False),
    ],
)
def test_a_segment_is_sealed_before_the_batch_that_is_too_late_or_too_large_for_it(notes, change, reason, is_noted):
    fields = {"position": 90, "segment_bytes": 100, "due": None, "is_open": True, "seals_only_on_append": True}
    fields |= {"is_reserved": False, "compaction": None, "segment_ms": 3_600_000, "retention_ms": -1}
    state, events = Part(**fields | {"retention_bytes": -1} | change), []
    partition = Partition(
        config=state,
        log=state,
        is_open=state.is_open,
        rollover_due={5: state.due}.get,
        stop=lambda: events.append("stopped"),
        request_rollover=lambda _, why: events.append(getattr(why, "name", why)),
    )

    context = context_of(led=Led({1: partition}), settings=state, clock=Part(now_ms=lambda: 5))
    seal_before_append(lambda *_: events.append("served"), produce(0, 1), context)
    assert (events, len(notes)) == (["stopped", reason] * bool(reason) + ["served"], is_noted)
