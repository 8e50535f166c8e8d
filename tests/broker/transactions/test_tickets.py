"""How a leader gets tickets from a coordinator here or on another node, for each answer. The test plays it."""

import asyncio
from types import SimpleNamespace

import pytest
from support.nodes.bench import untimed

from walrusmq.broker.metadata.topics import TRANSACTIONS_TOPIC
from walrusmq.broker.transactions.tickets import Tickets
from walrusmq.consensus.transport.errors import TransportError
from walrusmq.protocol.errors import (
    ConcurrentTransactions,
    CoordinatorLoadInProgress,
    CoordinatorNotAvailable,
    InvalidTxnState,
    KafkaError,
    NotCoordinator,
    ProducerFenced,
)
from walrusmq.segments.leader.transaction_admission import TICKET_MS, Origin, Ticket

UNVERIFIED = "NotEnoughReplicas: the coordinator hasn't confirmed the transaction, so nothing was written: "
SILENT = "silent"


class Leader:
    """Node 1. Node 2 is played by the same `Tickets`.

    The coordinator gives its `answers` in turn, and then a number that names the producer and the partition.
    """

    def __init__(self, bench, coordinator, *answers, nodes=2):
        self.bench, self.answers, self.answer_s, self.failure = bench.build(nodes), list(answers), None, None
        if coordinator is not None:
            bench.create(TRANSACTIONS_TOPIC, coordinator)
        self.tickets = Tickets(bench.parts, self, lambda: self)
        self.began_ms = bench.parts.clock.now_ms()

    async def has_applied(self, index):
        assert index == self.bench.image.applied_index
        self.bench.note("catch up")

    async def call(self, node_id, request, timeout_ms):
        assert (node_id, timeout_ms) == (2, 3000)
        if self.failure == SILENT:
            await asyncio.Event().wait()
        if self.failure is not None:
            raise self.failure
        return await self.tickets.issue(request, None)

    def verify(self, name, producer_id, epoch, keys, adds, reply):
        assert (name, epoch) == ("id", 3)
        self.bench.note(f"{'add' if adds else 'verify'} {producer_id} {' '.join(f'{key[0]}-{key[1]}' for key in keys)}")
        answers = [10 * producer_id + index for _, index in keys]
        if self.answers:
            answers[-1] = self.answers.pop(0)

        if self.answer_s is None:
            reply(answers)
        else:
            self.bench.at(self.answer_s, reply, answers)

    def shown(self, outcome, producer_id):
        if isinstance(outcome, KafkaError):
            return f"{type(outcome).__name__}: {outcome}"
        assert outcome == Ticket(producer_id, 3, outcome.number, self.began_ms + TICKET_MS)
        return f"ticket {outcome.number}"

    def request(self, index, producer_id=7, *, adds=False):
        def done(outcome):
            self.bench.note(self.shown(outcome, producer_id))

        self.tickets.request(SimpleNamespace(topic="t", index=index), Origin("id", adds), producer_id, 3, done)

    async def get(self):
        try:
            return self.shown(await self.tickets.get("id", 7, 3, "t", 1, True), 7)
        except KafkaError as error:
            return self.shown(error, 7)


@pytest.mark.parametrize("coordinator", [1, 2])
@pytest.mark.parametrize(
    ("answer", "adds", "outcome"),
    [
        (ProducerFenced("no"), False, "InvalidProducerEpoch: no"),
        (InvalidTxnState("no"), False, "InvalidTxnState: no"),
        (ConcurrentTransactions("no"), True, "ConcurrentTransactions: no"),
        (ConcurrentTransactions("no"), False, f"{UNVERIFIED}no"),
        (NotCoordinator("no"), False, "ticket 72"),
        (CoordinatorNotAvailable("no"), False, "ticket 72"),
        (CoordinatorLoadInProgress("no"), False, "ticket 72"),
        (0, False, "ticket 0"),
    ],
)
async def test_each_answer_becomes_one_that_producers_expect(bench, coordinator, answer, adds, outcome):
    leader = Leader(bench, coordinator, answer)
    leader.request(1, adds=adds)
    leader.request(2, adds=adds)

    assert untimed(await bench.after(1))[-2:] == ["ticket 71", outcome]


@pytest.mark.parametrize(
    ("case", "why"),
    [
        ("moving", "not here"),
        ("slow", "the coordinator is still storing the transaction"),
        ("unreachable", "node 2 didn't answer: cut"),
        ("refusing", "node 2 didn't answer: no"),
        (SILENT, "node 2 didn't answer: "),
        ("dead", "the transaction has no coordinator now"),
        ("no topic", "the transaction has no coordinator now"),
    ],
)
async def test_without_an_answer_the_producer_is_told_to_retry(bench, case, why):
    leader = Leader(bench, None if case == "no topic" else 2, *[NotCoordinator("not here")] * 10 * (case == "moving"))
    leader.failure = {"unreachable": TransportError("cut"), "refusing": InvalidTxnState("no"), SILENT: SILENT}.get(case)
    leader.answer_s = 1.6 if case == "slow" else None
    if case == "dead":
        bench.kill(2)

    assert await leader.get() == UNVERIFIED + why
    assert 0.5 < bench.time.elapsed_s < 5
    await asyncio.sleep(1)


async def test_a_single_node_knows_that_no_id_exists_and_a_coordinator_may_take_its_time(bench):
    leader = Leader(bench, None, nodes=1)
    assert await leader.get() == "InvalidProducerIdMapping: no producer has a transactional id"

    bench.create(TRANSACTIONS_TOPIC, 1)
    leader.answer_s = 1.4
    assert await bench.during(leader.get()) == ["0 add 7 t-1", "1.4 done: ticket 71"]


@pytest.mark.traceback
async def test_waiting_batches_get_an_outcome_even_after_a_bug(bench):
    leader = Leader(bench, 2)
    leader.failure = ZeroDivisionError("bug")
    leader.request(1)
    leader.request(2)

    assert await bench.after(1) == ["0 ERROR asking for the tickets of producer 7 failed", *[f"0 {UNVERIFIED}bug"] * 2]


@pytest.mark.parametrize("obstacle", [None, "no topic", "elsewhere", "refused", "later", "stopped"])
async def test_a_local_ticket_is_issued_only_at_once_and_adds_no_partition(bench, obstacle):
    leader = Leader(bench, {"no topic": None, "elsewhere": 2}.get(obstacle, 1))
    leader.answers = [InvalidTxnState()] * (obstacle == "refused")
    leader.answer_s = 0 if obstacle == "later" else None
    if obstacle == "stopped":
        leader.request(1)
        await leader.tickets.stop()
        leader.request(2)

    ticket = leader.tickets.issue_local_ticket(SimpleNamespace(topic="t", index=1), Origin("id", True), 7, 3)

    assert (ticket and leader.shown(ticket, 7)) == (None if obstacle else "ticket 71")
    assert await bench.after(1) == ["0 verify 7 t-1"] * (obstacle in (None, "refused", "later"))
