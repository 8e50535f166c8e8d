"""How a leader ends hanging transactions and those in doubt, for each answer that the coordinators may give."""

import asyncio
from types import SimpleNamespace

import pytest
from support.metadata.image_commands import topic_id
from support.nodes.bench import untimed

from walrusmq.broker.metadata.commands import CommandTransaction, DeleteTopic
from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.broker.transactions.overdue import MAX_EPOCH, OVERDUE_MS, HangingTransactions
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import (
    CoordinatorLoadInProgress,
    CoordinatorNotAvailable,
    InvalidProducerEpoch,
    InvalidTxnState,
    KafkaStorageError,
    NotLeaderOrFollower,
    RequestTimedOut,
)
from walrusmq.protocol.messages.internal.claim_transactions import (
    ClaimTransactionsRequest,
    ClaimTransactionsResponse,
    OpenInPartition,
)
from walrusmq.protocol.records.markers import NO_NUMBER
from walrusmq.runtime.timing import clocks
from walrusmq.segments.segment import IN_DOUBT_EPOCH, OpenTransaction

PRODUCER = 7


class Leader:
    """Node 1 with its partition t-0, in which one transaction is open. Nodes 2 and 3 coordinate one shard each.

    Node 3 knows nothing. Node 2 gives its `answers` in turn, and repeats the last: an error, "open", "unknown" or the
    number of a commit.
    """

    node_id, topic, index = 1, "t", 0

    def __init__(self, bench, *answers, epoch=3, is_in_doubt=False, silent_ms=OVERDUE_MS):
        self.bench, self.answers = bench, list(answers)
        bench.build().create("t", 1)
        bench.create(TRANSACTIONS_TOPIC, 2, partitions=2)
        bench.roll(TRANSACTIONS_TOPIC, 3, index=1)

        self.log = self.transactions = self.producers = self
        self.open = {PRODUCER: OpenTransaction(PRODUCER, IN_DOUBT_EPOCH if is_in_doubt else epoch, 40)}
        self.epoch, self.seen_ms = epoch, clocks.wall_ms() - silent_ms
        self.is_gone = self.has_accepted = self.is_opening = False
        self.load_error = None
        self.outcomes = []
        """Those of the next markers. None stands for one that never comes."""
        self.meanwhile = lambda: None
        self.hanging = HangingTransactions(bench.parts, self, self, self, lambda: self.coordinator)

    def __str__(self):
        return "t-0"

    def __iter__(self):
        return iter([self])

    def get(self, topic_id, index):
        return None if self.is_opening else self

    def why_not_led(self, *_):
        return NotLeaderOrFollower()

    gone_error = why_not_led

    def leads(self, partition):
        return partition.open.leader == 1

    def load(self):
        if self.load_error:
            raise self.load_error

    def epoch_of(self, producer_id):
        return self.epoch

    def last_seen_ms(self, producer_id):
        return self.seen_ms

    def is_in_doubt(self, producer_id):
        return self.open[producer_id].is_in_doubt

    def may_commit(self, producer_id):
        return self.has_accepted or not self.is_in_doubt(producer_id)

    def accept_commit(self, producer_id):
        self.has_accepted = True

    def append(self, partition, marker, settle):
        producer_id, epoch, number, is_commit = marker
        self.bench.note(f"commit {number} in epoch {epoch}" if is_commit else f"abort in epoch {epoch}")
        assert self.may_commit(producer_id) or not is_commit
        if not self.outcomes:
            del self.open[producer_id]
            settle(None)
        elif error := self.outcomes.pop(0):
            settle(error)

    async def call(self, node_id, request, timeout_ms, here):
        if node_id == 3:
            return ClaimTransactionsResponse(shards=[1], are_claimed=[False])

        assert request.transactions == [OpenInPartition(topic="t", producer_id=PRODUCER, producer_epoch=self.epoch)]
        self.bench.note("ask to abort" if request.aborts else "ask")
        self.meanwhile()
        answer = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(answer, Exception):
            raise answer
        number = answer if isinstance(answer, int) else NO_NUMBER
        return ClaimTransactionsResponse(shards=[0], are_claimed=[answer == "open"], commit_numbers=[number])

    def open_segment_in_doubt(self, leader=1):
        doubt = CommandTransaction(producer_id=PRODUCER, epoch=IN_DOUBT_EPOCH, first_offset=40)
        self.bench.roll("t", leader, open_transactions=[doubt])

    async def run(self, seconds):
        self.hanging.start()
        await asyncio.sleep(seconds)
        await self.hanging.stop()
        return await self.bench.after(100)


HUNG = (
    "ERROR t-0: aborted the transaction of producer 7 that began at offset 40, because no coordinator knows it. "
    "__transaction_state has lost records, or is older than this partition"
)
COMMITTED = (
    "WARNING t-0 was in doubt about the transaction of producer 7 from offset 40. Its coordinator has accepted a "
    "commit, so it is committed there too. Some of its records may be missing"
)


@pytest.mark.parametrize(
    ("answer", "facts", "diary"),
    [
        ("unknown", {}, ["ask", "abort in epoch 4", HUNG]),
        ("unknown", {"epoch": -1}, ["ask", "abort in epoch 1", HUNG]),
        ("unknown", {"epoch": MAX_EPOCH}, ["ask", f"abort in epoch {MAX_EPOCH}", HUNG]),
        ("unknown", {"silent_ms": OVERDUE_MS - 1}, []),
        ("open", {"silent_ms": -(10**9)}, ["ask"]),
        (5, {}, ["ask", "commit 5 in epoch 4"]),
        (TransportError("gone"), {}, ["ask"]),
        (CoordinatorLoadInProgress(), {}, ["ask"]),
    ],
)
async def test_an_overdue_transaction_is_ended_only_if_all_coordinators_answer_and_none_claims_it(
    bench, answer, facts, diary
):
    await Leader(bench, answer, **facts).hanging.check()
    assert untimed(bench.diary()) == diary
    assert bench.parts.metrics.hanging_transactions == diary.count(HUNG)


@pytest.mark.parametrize(
    ("change", "diary"),
    [
        ({"seen_ms": 0}, ["ask"]),
        ({"open": {}}, ["ask"]),
        ({"is_gone": True}, ["ask"]),
        ({"outcomes": [KafkaStorageError()]}, ["ask", "abort in epoch 4"]),
    ],
)
async def test_nothing_counts_as_ended_if_the_transaction_changes_or_its_marker_fails(bench, change, diary):
    leader = Leader(bench, "unknown")
    leader.meanwhile = lambda: vars(leader).update(change)
    await leader.hanging.check()
    assert untimed(bench.diary()) == diary


async def test_the_check_repeats_and_waits_for_a_coordinator_that_is_down(bench):
    leader = Leader(bench, "unknown")
    leader.load_error = KafkaStorageError("unreadable")
    bench.kill(3)
    bench.at(15, setattr, leader, "load_error", None)
    bench.at(25, bench.register, 3)
    assert untimed(await leader.run(35)) == [
        *("WARNING t-0 can't be checked for hanging transactions: unreadable", "ask", "ask", "abort in epoch 4", HUNG),
    ]


@pytest.mark.parametrize(
    ("answers", "diary"),
    [
        (["unknown"], ["abort in epoch 4"]),
        ([5], [COMMITTED, "commit 5 in epoch 4"]),
        (["open"], ["ask to abort", "abort in epoch 4"]),
        (["open", 5], ["ask to abort", COMMITTED, "commit 5 in epoch 4"]),
        (["open", InvalidProducerEpoch()], ["ask to abort", "abort in epoch 4"]),
        (["open", InvalidTxnState(), 5], ["ask to abort", COMMITTED, "commit 5 in epoch 4"]),
        (["open", TransportError(), TransportError(), "unknown"], ["ask to abort", "abort in epoch 4"]),
        (["open", TransportError(), TransportError(), 5], ["ask to abort", COMMITTED, "commit 5 in epoch 4"]),
    ],
)
async def test_a_doubt_ends_in_an_abort_unless_the_coordinator_has_accepted_the_commit(bench, answers, diary):
    leader = Leader(bench, *answers, is_in_doubt=True)
    leader.open[8] = OpenTransaction(8, 0, 50)
    leader.open_segment_in_doubt()
    assert [line for line in untimed(await leader.run(5)) if line != "ask"] == diary


@pytest.mark.parametrize(
    ("event", "is_ended"),
    [
        ("rollover", True),
        ("snapshot", True),
        ("opening", True),
        ("elsewhere", False),
        ("deleted", False),
        ("late", False),
    ],
)
async def test_a_leader_notices_each_segment_of_its_own_that_begins_in_doubt(bench, event, is_ended):
    leader = Leader(bench, "unknown", is_in_doubt=True)
    before = bench.image.snapshot()
    leader.open_segment_in_doubt()
    after = bench.image.snapshot()
    bench.image.load(before)

    leader.is_opening = event in ("opening", "deleted")
    bench.at(1.2, setattr, leader, "is_opening", False)
    if event == "snapshot":
        bench.at(1, bench.image.load, after)
    else:
        bench.at(6 if event == "late" else 1, leader.open_segment_in_doubt, 2 if event == "elsewhere" else 1)
    if event == "deleted":
        bench.at(1.15, bench.apply, DeleteTopic(topic_id=topic_id(1)))
    assert ("abort in epoch 4" in untimed(await leader.run(5))) == is_ended


@pytest.mark.parametrize(
    ("answer", "change", "error", "diary"),
    [
        ("open", {}, None, ["ask to abort"]),
        ("unknown", {}, None, ["ask to abort", "abort in epoch 4", HUNG]),
        (5, {}, InvalidTxnState, ["ask to abort", "commit 5 in epoch 4"]),
        ("unknown", {"open": {}}, None, []),
        ("unknown", {"epoch": 4}, InvalidProducerEpoch, []),
        ("unknown", {"outcomes": [None]}, RequestTimedOut, ["ask to abort", "abort in epoch 4"]),
        (TransportError(), {}, CoordinatorNotAvailable, ["ask to abort"]),
    ],
)
async def test_an_operators_abort_goes_through_the_coordinator_if_there_is_one(bench, answer, change, error, diary):
    leader = Leader(bench, answer, silent_ms=0)
    vars(leader).update(change)
    (outcome,) = await asyncio.gather(leader.hanging.abort(leader, PRODUCER, 3), return_exceptions=True)
    assert (outcome and type(outcome), untimed(bench.diary())) == (error, diary)
    assert bench.time.elapsed_s == (5 if error is RequestTimedOut else 0)


@pytest.mark.parametrize("aborts", [False, True])
async def test_a_coordinator_answers_for_its_shards_once_it_has_loaded_them(bench, aborts):
    leader = Leader(bench)
    bench.roll(TRANSACTIONS_TOPIC, 1, index=1)
    claims = {1: True, 2: False}
    leader.coordinator = SimpleNamespace(
        claims=lambda producer_id, *_: claims[producer_id],
        abort_producer=bench.noting("abort", 0),
        number_of_commit=sum,
    )
    asked = [OpenInPartition(producer_id=producer_id, producer_epoch=10) for producer_id in claims]
    request = ClaimTransactionsRequest(aborts=aborts, transactions=asked)

    response = ClaimTransactionsResponse(shards=[1], are_claimed=[True, False], commit_numbers=[11, 12])
    assert (await leader.hanging.claim(request), bench.diary()) == (response, ["0 abort 1 10"] * aborts)

    claims[2] = None
    with pytest.raises(CoordinatorLoadInProgress):
        await leader.hanging.claim(request)

    bench.apply(DeleteTopic(topic_id=topic_id(2)))
    assert await leader.hanging.claim(request) == ClaimTransactionsResponse(are_claimed=[False, False])
    await leader.hanging.check()
    assert untimed(bench.diary()) == ["abort in epoch 4", HUNG]
