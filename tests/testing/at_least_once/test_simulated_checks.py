"""The verdicts of ``assert_at_least_once`` and their times, simulated. `test_commit_check` has real clients."""

import asyncio
import re
import warnings
from types import SimpleNamespace as Part

import pytest
from support.clients.simulated_kit import REQUESTS, Client, simulated_broker

from walrusmq.broker.server.handling import CLOSE_CONNECTION
from walrusmq.client import TopicPartition
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.testing.at_least_once.commits import Commit, Commits
from walrusmq.testing.at_least_once.fixes import library_of
from walrusmq.testing.at_least_once.held_output import HeldOutput
from walrusmq.testing.at_least_once.offset_lookups import Lookup

HOLD_S = 1
TIMEOUT_S = 5
INPUT = TopicPartition("in", 0)
FIRST = "b'0' at offset 1 of in-0"
LOSS = "the group 'g' commits before its output is stored: without an outbox, it loses records if it crashes"


@pytest.fixture
def broker(monkeypatch):
    with simulated_broker(monkeypatch) as broker:
        broker.put("in", b"earlier")
        yield broker


def start(broker, handle, *, limit=4, joining=None, **options):
    """Start a service that has committed the earlier record, and calls ``handle`` for each poll with records."""

    async def serve():
        await client.join(**joining or {})
        client.positions[INPUT] = 1
        await client.poll()
        await client.commit()
        while not client.connection.is_closing:
            if records := await client.poll(limit):
                await handle(client, records)

    client = Client(broker, **options)
    broker.spawn(serve())
    return client


def check(broker, count=1, **options):
    """The verdict, and how long it took after the block."""
    try:
        with broker.kit.assert_at_least_once("g", hold_for=HOLD_S, timeout=TIMEOUT_S, **options):
            began_s = broker.time.elapsed_s
            for number in range(count):
                broker.put("in", str(number))
    except AssertionError as error:
        verdict = str(error).removeprefix("nothing was checked: the service of the group 'g' ")
    else:
        verdict = None
    return verdict, broker.time.elapsed_s - began_s


def steps(*names):
    """A handler that does these things in turn. A number is a pause, and another name is an output topic."""

    async def handle(client, records):
        for name in names:
            match name:
                case "commit" | "add offsets":
                    await client.commit(in_transaction=name == "add offsets")
                case "end" | "abort":
                    await client.end_transaction(committed=name == "end")
                case "die":
                    client.connection.is_closing = True
                case "hang":
                    await asyncio.sleep(99)
                case "rebalance" | "settle":
                    client.broker.stored_groups["g"].state = "PreparingRebalance" if name == "rebalance" else None
                case str():
                    for record in records:
                        await write(client, name, record.value)
                case _:
                    await asyncio.sleep(name)

    return handle


async def write(client, name, value):
    """With ``&`` after the topic, the service doesn't wait. With ``?``, it gives up after a moment."""
    work = client.produce(name.rstrip("&?"), value)
    if name.endswith("&"):
        client.broker.spawn(work)
    elif name.endswith("?"):
        work.close()
        await Client(client.broker).ask("Produce", acks=-1, **client.records_for([name.rstrip("?")], value))
    else:
        await work


SHARING = {"joining": {"is_sharing": True}}
IN_TRANSACTIONS = {"transactional_id": "id"}


@pytest.mark.parametrize(
    ("handle", "service", "options", "took_s"),
    [
        (steps("out", "commit"), {}, {}, 1.2),
        (steps("out", "commit"), {}, {"count": 3}, 1.2),
        (steps("out", "commit"), {"limit": 1}, {"count": 3}, 1.2),
        (steps("out", "out", "commit"), {}, {}, 1.2),
        (steps("out", "out", "commit"), {}, {"count": 2}, 3),
        (steps(2, "out", 1.5, "commit"), {}, {}, 4.7),
        (steps("out", 1.5, "commit"), {"limit": 1}, {"count": 3}, 5.7),
        (steps("out", "commit"), SHARING, {"count": 2}, 1.2),
        (steps("out", "add offsets", "end"), IN_TRANSACTIONS, {}, 1.2),
        (steps("out", "abort", "out", "add offsets", "end"), IN_TRANSACTIONS, {}, 1.2),
        (steps("log&", "out", "commit", "log"), {}, {"topics": "out"}, 1.2),
        (steps("a&", "b", 0.3, "commit"), {}, {"topics": iter(["a", "b"])}, 1.5),
        (steps("out&", "rebalance", 0.5, "settle", "out", "commit"), {}, {}, 1.7),
    ],
)
def test_a_service_that_waits_for_its_output_passes_after_one_hold(broker, handle, service, options, took_s):
    start(broker, handle, **service)
    assert check(broker, **options) == (None, pytest.approx(took_s + 0.2, abs=0.2))


@pytest.mark.parametrize(
    ("handle", "service", "options", "lines"),
    [
        (
            steps("commit", "out"),
            {},
            {"count": 2},
            [FIRST, "offset 3 of in-0", "b'0' for 'out', from 'service'", "one that doesn't tell", "turn that off"],
        ),
        (
            steps("out&", 0.3, "commit"),
            {"software": "confluent-kafka-python"},
            {"topics": "out"},
            [FIRST, "offset 2 of in-0", "b'0' for 'out'", "confluent-kafka", "enable.auto.commit=false"],
        ),
        (
            steps("commit", 1.5, "out"),
            SHARING,
            {},
            [FIRST, "the record was acknowledged", "b'0' for 'out'", "one that", "accept a record only after"],
        ),
        (
            steps("out", "commit", "end"),
            IN_TRANSACTIONS,
            {},
            [FIRST, "offset 2", "'service', in a transaction that is still open", "one that", "only inside the trans"],
        ),
        (
            steps("out?", 1.5, "commit"),
            {},
            {"topics": "out"},
            [FIRST, "offset 2 of in-0", "b'0' for 'out'", "one that", "turn that off"],
        ),
        (
            steps("out", "commit", "out"),
            {},
            {"count": 2},
            ["b'1' at offset 2 of in-0", "offset 3 of in-0", "b'0' for 'out'", "one that", "after the whole batch"],
        ),
    ],
)
def test_a_commit_before_the_output_is_a_loss(broker, handle, service, options, lines):
    start(broker, handle, **service)
    title, *fields, _ = check(broker, **options)[0].splitlines()

    assert title == LOSS
    assert [line if line in found else found for line, found in zip(lines, fields, strict=True)] == lines


ONLY_KAFKA = ". The check sees only output that goes to Kafka: try assert_survives_crashes"
DEAD = f"is dead: it has disconnected, and never committed {FIRST}"
STUCK = "s after its output was let through. It is stuck, never commits, or needs a hold_for of more than 1 s"


@pytest.mark.parametrize(
    ("handle", "service", "options", "verdict", "took_s"),
    [
        (steps(), {}, {}, f"wrote nothing to Kafka within 5 s for {FIRST}{ONLY_KAFKA}", 5),
        (steps("hang"), SHARING, {}, f"wrote nothing to Kafka within 5 s for {FIRST}{ONLY_KAFKA}", 5),
        (
            steps("hang"),
            {},
            {},
            f"didn't get {FIRST}, or is stuck on it: it wrote nothing to Kafka within 5 s{ONLY_KAFKA}",
            5,
        ),
        (steps("die"), {}, {}, f"is dead: it has disconnected, and wrote nothing to Kafka{ONLY_KAFKA}", 3),
        (
            steps("in&", "x", "y", "commit", "hang"),
            {},
            {"topics": ["a", "b"]},
            f"committed {FIRST}, but wrote nothing to 'a' or 'b'. If it writes later, it can lose that record. "
            "Other output went to 'x' and 'y'",
            2,
        ),
        (
            steps("a", "b"),
            {},
            {"topics": ["a", "b"]},
            f"didn't get {FIRST}, or is stuck on it: it wrote nothing to 'b' within 5 s. "
            f"It may wait for its output to 'a' first: check each topic on its own{ONLY_KAFKA}",
            5,
        ),
        (
            steps("b", "a", "commit"),
            {},
            {},
            "writes to 'a' and 'b', and may wait for only one of them. Check each on its own, as with topics='a'",
            1,
        ),
        (steps("out"), {}, {}, f"hasn't committed {FIRST}, 2 {STUCK}", 3),
        (steps("out?"), {}, {"topics": "out"}, f"hasn't committed {FIRST}, 2 {STUCK}", 8),
        (
            steps("out", "commit", "hang"),
            {"limit": 1},
            {"count": 3},
            f"hasn't committed b'1' at offset 2 of in-0, 7 {STUCK}",
            8,
        ),
        (steps("out", "die"), {}, {}, DEAD, 3),
        (steps("out&", 0.1, "die"), {}, {}, DEAD, 3.1),
        (steps("out&", 0.1, "rebalance", "die"), {}, {}, DEAD, 3.1),
        (steps("out&", "rebalance", 2, "die"), {}, {}, DEAD, 4),
        (
            steps("rebalance", "out"),
            {},
            {},
            "was in a rebalance, which stops automatic commits. Begin the check after all members have joined",
            4,
        ),
    ],
)
def test_a_check_that_shows_nothing_says_why_in_time(broker, handle, service, options, verdict, took_s):
    start(broker, handle, **service)
    link = ". See docs/guides/at-least-once.md#if-nothing-was-checked"
    assert check(broker, **options) == (verdict + link, pytest.approx(took_s + 0.15, abs=0.15))


def test_a_block_must_send_a_record_which_may_still_be_on_its_way(broker):
    start(broker, steps("out", "commit"))
    verdict, took_s = check(broker, 0)
    assert verdict.startswith(
        "the group 'g' got no record, so nothing was checked: inside the block, send one to 'in'; "
    )
    assert took_s == pytest.approx(TIMEOUT_S, abs=0.03)

    broker.loop.call_later(2, broker.put, "in", b"late")
    assert check(broker, 0)[0] is None


def test_late_output_is_not_blamed_if_more_input_has_come(broker):
    async def send_more(client, records):
        await steps("out", "commit")(client, records)
        if records[0].offset == 1:
            broker.put("in", b"more")

    start(broker, send_more)
    assert check(broker)[0] is None


def test_the_check_begins_after_earlier_records_or_else_after_one_hold(broker):
    for handle, began_s in [(steps(0.5, "commit"), 0.5), (steps(), HOLD_S)]:
        client = start(broker, handle)
        broker.sleep(0.2)
        broker.put("in", b"backlog")

        before_s = broker.time.elapsed_s
        with pytest.raises(KeyError) as raised, broker.kit.assert_at_least_once("g", hold_for=HOLD_S):
            raise KeyError

        assert broker.time.elapsed_s - before_s == pytest.approx(began_s + 0.1, abs=0.15)
        assert "wait for that after the block" in raised.value.__notes__[0]
        client.connection.is_closing = True
        broker._empty_group("g")


@pytest.mark.parametrize(
    ("timestamps", "has_commit", "is_warned"),
    [([-1], False, True), ([-1, -2], False, False), ([], False, False), ([-1], True, False)],
)
def test_a_group_that_would_start_at_the_end_gets_a_warning(broker, timestamps, has_commit, is_warned):
    async def serve():
        client = Client(broker)
        await client.join(reset="latest")
        broker.lookups.seen.clear()
        for timestamp in timestamps:
            await client.look_up(INPUT, timestamp)
        if has_commit:
            await client.commit()
        while True:
            if records := await client.poll():
                await steps("out", "commit")(client, records)

    broker.spawn(serve())
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        assert check(broker)[0] is None

    assert [(each.filename, "starts at the end" in str(each.message)) for each in caught] == [
        (__file__, True)
    ] * is_warned


def test_a_check_is_used_once_and_alone_and_with_sound_arguments(broker):
    for options in ({"topics": []}, {"topics": [1]}, {"hold_for": 0}, {"timeout": -1}):
        with pytest.raises(ValueError, match=f"{next(iter(options))} must"):
            broker.kit.assert_at_least_once("g", **options)
    with pytest.raises(TypeError, match="name is text"):
        broker.kit.assert_at_least_once(None)

    start(broker, steps("out", "commit"))
    with (once := broker.kit.assert_at_least_once("g", hold_for=HOLD_S)):
        with pytest.raises(RuntimeError, match="one after the other"):
            check(broker)
        broker.put("in", b"x")
    with pytest.raises(RuntimeError, match="can be used once"), once:
        pass

    broker.kit.__exit__(None)
    broker.kit.assert_at_least_once("g")
    broker.kit.assert_at_least_once("g")
    with pytest.raises(AssertionError, match="needs a `with` block"):
        broker.kit.__exit__(None)
    broker.kit.__exit__(None)

    broker.kit.assert_at_least_once("g")
    broker.kit.__exit__(KeyError)


@pytest.mark.parametrize("cancelled_s", [0.01, 0.5, 1.5])
def test_a_cancelled_check_ends_at_once_and_lets_the_output_through(broker, cancelled_s):
    start(broker, steps("out", "commit") if cancelled_s > 1 else steps())
    commit_check = broker.at_least_once("g", None, hold_for=2, timeout=TIMEOUT_S)
    broker.loop.call_later(cancelled_s, commit_check.cancel)

    with pytest.raises((RuntimeError, AssertionError), match=r"was cancelled|isn't reading"):  # noqa: PT012
        commit_check.begin()
        broker.put("in", b"x")
        commit_check.finish()

    assert broker.time.elapsed_s == pytest.approx(cancelled_s, abs=0.03)
    broker.sleep(0.1)
    assert len(broker.records("out")) == (cancelled_s > 1)


def test_a_long_or_corrupt_value_is_shown_in_short(broker):
    async def handle(client, records):
        await client.commit()
        fields = client.records_for(["out"], b"")
        fields["topic_data"][0].partition_data[0].records = b"corrupt" * 10
        await client.ask("Produce", acks=-1, **fields)

    start(broker, handle)
    for size, end in [(60, "'"), (61, "'...")]:
        with pytest.raises(AssertionError) as raised, broker.kit.assert_at_least_once("g", topics="out"):
            broker.put("in", "x" * size)
        assert re.search(rf"record: +b'x{{60}}{end} at .*not stored: a batch of 70 bytes", str(raised.value), re.DOTALL)


def outcome_of(broker, client, topics, acks=-1):
    """A task that ends with the time and the kind of a Produce request's outcome."""

    async def wait():
        result = await outcome if asyncio.iscoroutine(outcome) else outcome
        if result is None or result is CLOSE_CONNECTION:
            return broker.time.elapsed_s, "stored" if result is None else "closed"
        assert result.responses[-1].partition_responses[0].error_code == ErrorCode.NOT_ENOUGH_REPLICAS
        return broker.time.elapsed_s, "refused"

    outcome = client.begin("Produce", acks=acks, **client.records_for(topics, b"x"))
    return broker.spawn(wait())


@pytest.mark.parametrize(
    ("topics", "acks", "event", "expected"),
    [
        (None, -1, None, (2, "stored")),
        (None, -1, "request", (1, "refused")),
        (None, 0, "request", (2, "stored")),
        (None, -1, "close", (0.5, "closed")),
        (["out"], -1, None, (0, "refused")),
        (["out"], 0, None, (2, "stored")),
        (["other"], -1, None, (0, "stored")),
    ],
)
def test_output_waits_for_the_release_unless_it_would_block_its_connection(broker, topics, acks, event, expected):
    client = Client(broker)
    with broker._watching(held := HeldOutput(["in"], topics, hold_s=2.5)):
        assert [client.begin("Produce", **client.records_for([topic], b"")) for topic in ("out", "out", "in")] == [
            None
        ] * 3
        broker.put("out", b"of the kit")
        outcome = outcome_of(broker, client, ["out"], acks)

        broker.sleep(0.5)
        if event == "request":
            client.begin("Metadata")
        client.connection.is_closing = event == "close"

        broker.sleep(1.5)
        held.release()
        assert broker.loop.run_until_complete(outcome) == (pytest.approx(expected[0], abs=0.04), expected[1])


def test_after_a_wait_the_requests_behind_it_are_refused_too_but_not_a_retry(broker):
    client = Client(broker)
    with broker._watching(held := HeldOutput(["in"], None, hold_s=2.5)):
        broker.put("in", b"x")
        first = outcome_of(broker, client, ["out"])
        client.begin("Metadata")
        broker.loop.run_until_complete(first)

        outcomes = [outcome_of(broker, each, ["out"]) for each in (client, Client(broker))]
        broker.sleep(0.06)
        outcomes.append(outcome_of(broker, client, ["out"]))
        broker.sleep(0.1)
        held.release()
        broker.sleep(0.1)

    assert [each.result()[1] for each in outcomes] == ["refused", "stored", "stored"]


def test_a_request_commits_only_its_own_groups_finished_offsets():
    def made_by(api, *parts, **fields):
        topics = {"topics": [Part(name="t", partitions=parts)]} if parts else {}
        return [tuple(each) for each in commits.made_by(REQUESTS[api].request(**topics, **fields), None)]

    commits = Commits("g")
    offset = Part(partition_index=1, committed_offset=5)
    batches = [
        Part(first_offset=0, last_offset=2, acknowledge_types=[1]),
        Part(first_offset=3, last_offset=7, acknowledge_types=[3, 2, 1, 4, 0]),
    ]
    answers = Part(partition_index=1, acknowledgement_batches=batches)

    for api, part, ranges in [
        ("OffsetCommit", offset, [range(5)]),
        ("ShareFetch", answers, [range(3), range(3, 4), range(5, 6)]),
        ("ShareAcknowledge", answers, [range(3), range(3, 4), range(5, 6)]),
    ]:
        assert made_by(api, part, group_id="g") == [Commit("t", 1, each) for each in ranges]
        assert made_by(api, part, group_id="other") == []

    for group, committed, count in [("g", False, 0), ("other", True, 0), ("g", True, 1)]:
        assert made_by("TxnOffsetCommit", offset, group_id=group, transactional_id="id") == []
        assert made_by("EndTxn", transactional_id="id", committed=committed) == [("t", 1, range(5))] * count


def test_only_the_latest_lookups_are_remembered(broker, monkeypatch):
    monkeypatch.setattr("walrusmq.testing.at_least_once.offset_lookups.MAX_LOOKUPS", 2)
    for timestamp in range(3):
        broker.loop.run_until_complete(Client(broker, None).look_up(INPUT, timestamp))
    assert list(broker.lookups.seen) == [Lookup("", "in", 0, 1), Lookup("", "in", 0, 2)]


@pytest.mark.parametrize(
    ("client_id", "software", "library"),
    [
        ("app@host (github.com/segmentio/kafka-go)", "", "kafka-go"),
        ("faststream-0.6", "aiokafka", "FastStream"),
        ("billing", "kafka-python-2", "kafka-python"),
        ("billing", "sarama", "sarama"),
    ],
)
def test_a_library_is_known_by_its_client_id_or_its_software(client_id, software, library):
    assert library_of(client_id, software) == library


def why_not_reading(broker, group="g"):
    began_s = broker.time.elapsed_s
    try:
        broker.kit.wait_until_reading(group, timeout=0.5)
    except AssertionError as error:
        assert broker.time.elapsed_s - began_s == pytest.approx(0.5, abs=0.01)
        return str(error).removeprefix(f"the group {group!r} isn't reading after 0.5 s: ").partition("; topics")[0]
    return None


async def keep_polling(client):
    while True:
        await client.poll()


def test_a_group_that_does_not_read_is_told_what_it_lacks(broker):
    run = broker.loop.run_until_complete
    other = Client(broker, "other", group="h")
    run(other.join())
    broker.spawn(keep_polling(other))
    assert why_not_reading(broker).startswith("there is no group 'g'; there are: h. If the service runs, create its")

    broker._empty_group("h")
    assert "there are: h. A consumer reads 'in' with assign()." in why_not_reading(broker)
    assert why_not_reading(broker, "h").startswith("it has no members.")

    run(Client(broker).join("missing"))
    assert why_not_reading(broker).startswith("it has no partitions. If the service runs")

    run((client := Client(broker, "own")).join())
    assert why_not_reading(broker) == "its member 'own' doesn't fetch in-0, so it is dead, busy or paused"

    broker.spawn(keep_polling(client))
    assert why_not_reading(broker) is None
    assert [event for _, event in broker.events] == ["end fetches"] * 2

    broker.stored_groups["g"].state = "CompletingRebalance"
    assert why_not_reading(broker) == "it is CompletingRebalance"


@pytest.mark.parametrize(
    ("own", "other", "other_id", "other_polls", "waited_s"),
    [
        ("consumer", "consumer", "service", True, 0),
        ("consumer", "consumer", "service", False, 3),
        ("consumer", "consumer", "another", False, 0),
        ("consumer", "worker", "service", False, 0),
        ("worker", "consumer", "service", False, 0),
        ("worker", "worker", "service", False, 0),
    ],
)
def test_a_fetch_that_may_be_another_groups_counts_only_after_a_while(
    broker, own, other, other_id, other_polls, waited_s
):
    clients = [Client(broker), Client(broker, other_id, group="h")]
    for client, kind, polls in zip(clients, (own, other), (True, other_polls), strict=True):
        broker.loop.run_until_complete(client.join(is_sharing=kind == "worker"))
        if polls:
            broker.spawn(keep_polling(client))

    broker.kit.wait_until_reading("g")
    assert broker.time.elapsed_s == pytest.approx(waited_s + 0.1, abs=0.1)


@pytest.mark.parametrize(("own", "other"), [(False, True), (True, False), (True, True)])
def test_a_fetch_of_another_kind_or_another_queue_never_counts(broker, own, other):
    clients = [Client(broker), Client(broker, group="h")]
    for client, is_sharing in zip(clients, (own, other), strict=True):
        broker.loop.run_until_complete(client.join(is_sharing=is_sharing))
        broker.loop.run_until_complete(client.poll())

    broker.spawn(keep_polling(clients[1]))
    assert "doesn't fetch in-0" in why_not_reading(broker)
