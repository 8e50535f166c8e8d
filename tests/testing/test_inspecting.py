"""What the kit makes of another broker's answers, and what it deletes there. A model stands for the `Admin`."""

import asyncio
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace as Part
from unittest import SkipTest

import pytest
from support.clients.simulated_kit import simulated_broker

from walrusmq.client import BrokerError, ConnectError, Record, TopicPartition
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.testing import existing, spared, wire
from walrusmq.testing.existing import ExistingBroker, SharedBroker, has_topics
from walrusmq.testing.results import Group, Member

ADDRESS = "127.0.0.1:1"
A0, A1, B0 = TopicPartition("a", 0), TopicPartition("a", 1), TopicPartition("b", 0)


class Model:
    """A log has a letter for each offset: deleted, committed, aborted, a gap, or open."""

    def __init__(self):
        self.logs = {A1: "ca", A0: "ddcagcoa", B0: "c"}
        self.groups = {}
        self.calls = []
        self.refusals = {}
        self._cluster = self

    def add_group(self, name, protocol="classic", partitions=(), offsets=None):
        members = [Part(member_id="m", client_id="c", partitions=partitions)] if partitions else []
        self.groups[name] = Part(group=name, state="Stable", protocol=protocol, members=members, offsets=offsets or {})

    @asynccontextmanager
    async def admin(self, address, client_id, **options):
        assert (address, client_id) == (ADDRESS, "walrusmq-testing")
        yield self

    def consumer(self, address, topic, client_id, isolation_level):
        async def read(until):
            for partition, log in self.logs.items():
                shown, letters = (log, "cao") if isolation_level == "read_uncommitted" else (log.split("o")[0], "c")
                for offset, letter in enumerate(shown):
                    if partition.topic == topic and letter in letters:
                        yield Record(*partition, offset, 0, None, letter)

        consumer = nullcontext()
        consumer.read = read
        return consumer

    async def list_topics(self):
        return sorted({partition.topic for partition in self.logs})

    async def list_groups(self):
        return list(self.groups)

    async def list_transactions(self):
        return {"z": "Ongoing", "y": "CompleteCommit"}

    async def list_available(self, admin, kind, is_patient=True):
        return Part(entries=self.groups if kind is existing.listings.GROUPS else {}, gap="")

    async def find_offsets(self, topic, when="latest", isolation_level=None):
        def find(log):
            return log.count("d") if when == "earliest" else len(log.split("o")[0] if isolation_level else log)

        return {partition: find(log) for partition, log in self.logs.items() if partition.topic == topic}

    async def find_gaps(self, admin, topics):
        return {A0: [(4, 5)]}

    async def count_records(self, ranges):
        return {partition: self.logs[partition][slice(*ends)].count("c") for partition, ends in ranges.items()}

    async def describe_group(self, name):
        return self.groups[name]

    async def group_offsets(self, name):
        return self.groups[name].offsets

    share_group_offsets = group_offsets

    async def create_topic(self, name, **options):
        self.calls.append(("create", name, options))
        self.logs[TopicPartition(name, 0)] = ""

    async def describe_cluster(self):
        return Part(nodes=[Part(node_id=number) for number in (1, 2, 3)])

    async def ask(self, request, node):
        """Node 1 is down, and node 2 lists a new topic only when it is asked for the third time."""
        assert not request.allow_auto_topic_creation
        self.calls.append(node)
        if node == 1:
            raise ConnectError(ConnectError.REFUSED, "", "down")
        return Part(topics=[Part(error_code=3 if node == 2 and self.calls.count(2) < 3 else 0)])

    def _change(self, *call):
        self.calls.append(call)
        if code := self.refusals.get(call[1]):
            raise BrokerError(code, call[1])

    async def delete_topic(self, name):
        self._change("delete topic", name)
        self.logs = {partition: log for partition, log in self.logs.items() if partition.topic != name}

    async def delete_group(self, name):
        self._change("delete group", name)
        del self.groups[name]

    async def delete_group_offsets(self, name, *topics):
        self._change("delete offsets", name, *topics)

    async def ask_coordinator(self, name, request, error_codes):
        self._change("remove", request.group_id, *(member.member_id for member in request.members))


@pytest.fixture
def model(monkeypatch):
    model = Model()
    for module in (wire, existing):
        monkeypatch.setattr(module, "Admin", model.admin)
    monkeypatch.setattr(wire, "Consumer", model.consumer)
    monkeypatch.setattr(wire, "find_gaps", model.find_gaps)
    monkeypatch.setattr(existing.listings, "list_available", model.list_available)

    monkeypatch.setattr(existing, "_leftovers", {})
    yield model
    for entries in (spared.SPARED, spared.OLDER, spared._reported, spared._gone):
        entries.clear()


def test_records_are_sorted_and_only_those_below_an_open_transaction_count_as_aborted(model):
    def places(records):
        return [(record.partition, record.offset) for record in records]

    with ExistingBroker(ADDRESS) as broker:
        assert places(broker.records("a")) == [(0, 2), (0, 5), (1, 0)]
        assert places(broker.aborted_records("a")) == [(0, 3), (1, 1)]
        assert len(broker.records("a", isolation_level="read_uncommitted")) == 7
        assert [broker._count_offsets(topic) for topic in ("a", "missing")] == [8, 0]

        model.logs[TopicPartition("unlisted", 0)] = "c"
        model.list_topics = lambda: asyncio.sleep(0, [])
        assert (broker.records("unlisted"), broker._count_offsets("unlisted")) == ([], 0)
        with pytest.raises(ValueError, match="isolation_level"):
            broker.records("a", isolation_level="aborted")

    with pytest.raises(RuntimeError, match="isn't running"):
        broker.records("a")


def test_groups_have_their_members_their_offsets_and_their_lag(model):
    positions = {A0: Part(start_offset=3, backlog=2), A1: Part(start_offset=None, backlog=None)}
    model.add_group("queue", "share", offsets=positions)
    model.add_group("new", partitions=(A1,))
    model.add_group("old", offsets={A0: 3, B0: 1})
    model.add_group("idle")

    with ExistingBroker(ADDRESS) as broker:
        assert list(broker.groups.values()) == [
            Group("idle", "Stable", (), {}),
            Group("new", "Stable", (Member("new", "m", "c", (A1,)),), {}),
            Group("old", "Stable", (), {A0: 3, B0: 1}),
            Group("queue", "Stable", (), {A0: 3}, is_share_group=True),
        ]
        assert [broker.lag(name) for name in ("new", "old", "queue")] == [3, 2, 4]
        assert list(broker.transactions) == ["y", "z"]
        assert broker.summary() == (
            "topics and records: a (7), b (1); groups: idle (Stable), new (Stable), old (Stable), queue (Stable); "
            "open transactions, which hold readers back: z"
        )


def test_a_new_topic_is_waited_for_on_each_node_that_answers(model):
    with ExistingBroker(ADDRESS) as broker:
        broker.create_topic("t", partitions=2, retention_ms="1s")
        assert model.calls == [("create", "t", {"configs": {"retention.ms": "1000"}, "partitions": 2}), 1, 2, 2, 2, 3]


@pytest.mark.parametrize(
    ("is_reset", "calls"),
    [
        (False, "remove classic m, delete group classic, remove consumer m, delete group consumer"),
        (True, "remove classic m, delete group classic, remove consumer m, delete offsets consumer a"),
    ],
)
def test_the_tests_topics_go_first_and_then_its_groups_each_in_its_own_way(model, is_reset, calls):
    model.add_group("earlier")
    with ExistingBroker(ADDRESS) as broker:
        model.logs[TopicPartition("t", 0)] = ""
        for protocol in ("classic", "consumer", "share"):
            model.add_group(protocol, protocol, (A0,), {A0: 1})
        model.add_group("empty", "consumer")
        if is_reset:
            broker.reset()
            done = model.calls.copy()

    expected = f"delete topic t, {calls}, delete group empty, delete group share"
    assert ", ".join(map(" ".join, done if is_reset else model.calls)) == expected


@pytest.mark.parametrize(
    "use",
    [
        lambda broker: broker.records("t"),
        lambda broker: broker._count_offsets("t"),
        lambda broker: broker.create_topic("t"),
    ],
)
def test_among_other_users_only_what_the_test_has_named_is_deleted(model, caplog, use):
    with ExistingBroker(ADDRESS, has_other_users=True) as broker:
        model.logs |= {TopicPartition(name, 0): "" for name in "tu"}
        for name in "gh":
            model.add_group(name, offsets={B0: 0})

        broker.reset()
        broker.reset()
        assert [message.split(",")[0] for message in caplog.messages] == [
            f"reset() has left the {name}" for name in ("group 'g'", "group 'h'", "topic 't'", "topic 'u'")
        ]

        use(broker)
        broker.lag("g")
        broker.records("b")

    assert (sorted(model.groups), sorted(each.topic for each in model.logs)) == (["h"], ["a", "a", "b", "u"])
    assert ({("group", "h"), ("topic", "u")}, {("topic", "b")}) == (spared.SPARED, spared.OLDER)


def test_what_stays_is_tried_again_until_it_has_gone_once(model, caplog):
    def run_test(*created):
        model.calls.clear()
        with ExistingBroker(ADDRESS, has_other_users=True) as broker:
            for name in created:
                model.logs[TopicPartition(name, 0)] = ""
                broker.records(name)
        return [name for _, name in model.calls]

    model.refusals = {"t": ErrorCode.TOPIC_DELETION_DISABLED, "u": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}
    assert [run_test("t", "u"), run_test("t")] == [["t", "u"], ["t"]]
    assert (len(caplog.messages), spared.OLDER) == (2, set())

    del model.logs["t", 0]
    assert run_test() == []
    model.logs[TopicPartition("t", 0)] = "of somebody else"
    assert run_test() == []


def test_a_broker_that_is_not_the_tests_own_says_what_it_lacks(model):
    with pytest.raises(SkipTest, match="kill needs a broker of the test's own"):
        ExistingBroker(ADDRESS).kill()
    assert not hasattr(ExistingBroker(ADDRESS), "nonsense")

    with SharedBroker(1, 2, is_strict=True) as shared:
        model.add_group("g")
        assert (shared.port, shared.schema_registry_url, shared._allow_for_delays(10)) == (1, "http://127.0.0.1:2", 20)
        with pytest.raises(RuntimeError, match="can't be reset"):
            shared.reset()
    assert (model.calls, hasattr(SharedBroker(1, None, is_strict=False), "schema_registry_url")) == ([], False)

    assert has_topics(f"PLAINTEXT://{ADDRESS}")
    model.logs.clear()
    assert not has_topics(ADDRESS)


def test_the_report_names_what_still_exists_and_how_to_delete_it(model):
    def report(name, stop, *, others=(), older=(), listed=None, failed=False):
        spared.SPARED.update(others)
        spared.OLDER.update(older)
        if listed is not None:
            spared.note_listing("topic", listed)

        reports = [
            Part(nodeid=name, when=when, failed=failed and when == "call", stop=stop) for when in ("call", "teardown")
        ]
        for each in reports:
            spared.add_spared(each)
        assert not hasattr(reports[0], spared.ATTRIBUTE)
        return reports

    def written(reports):
        lines = []
        spared.write_spared(
            Part(config=Part(getoption=lambda _: ADDRESS), section=lines.append, line=lines.append), reports
        )
        return "\n".join(lines).splitlines()

    passed = report("passes", 1, older=[("topic", "harmless")])
    failed = report("fails", 2, older=[("topic", "old"), ("topic", "gone"), ("topic", "t")], failed=True)
    others = report("others", 3, others=[("topic", "t"), ("topic", "gone"), ("group", "g")])
    later = report("later", 4, listed=["harmless", "old", "t"])
    assert written(passed) == []
    assert written(passed + failed)[-1] == f"  walrusmq topics delete gone old t -b {ADDRESS}"

    spared.SPARED.add(("group", "late"))
    assert written(later + others + failed + passed) == [
        f"left on the broker at {ADDRESS}",
        "topics: 't'",
        "groups: 'g', 'late'",
        spared.WHY_SPARED,
        spared.DELETE,
        f"  walrusmq groups delete g late -b {ADDRESS}",
        f"  walrusmq topics delete t -b {ADDRESS}",
        "topics: 'old'",
        spared.WHY_OLDER,
        spared.DELETE,
        f"  walrusmq topics delete old -b {ADDRESS}",
        spared.OWN_IT,
    ]
    assert written([]) == []


@pytest.fixture
def simulated(monkeypatch):
    with simulated_broker(monkeypatch) as broker:
        yield broker


def test_a_wait_for_groups_names_what_is_missing_at_its_deadline(simulated):
    def why(group=None):
        began_s = simulated.time.elapsed_s
        with pytest.raises(AssertionError, match=r"^not caught up after 0.1 s: ") as raised:
            simulated.kit.wait_until_caught_up(group, timeout=0.1)
        assert simulated.time.elapsed_s - began_s == pytest.approx(0.1, abs=0.006)
        return str(raised.value).split(": ", 1)[1].partition("; topics")[0]

    groups = simulated.stored_groups
    groups["idle"]
    assert [why(), why("g"), why("idle")] == [
        "no group reads yet",
        "there is no group 'g'; there are: idle",
        "the group 'idle' doesn't read any topic yet",
    ]

    for _ in range(2):
        simulated.put("a", b"")
    for offset, name in enumerate("ghi"):
        groups[name].offsets[A0] = offset
    assert (why(), why("h")) == ("'g' has a lag of 2, 'h' has a lag of 1", "'h' has a lag of 1")

    def write_meanwhile(group):
        simulated.put(topic, b"")
        return 0

    simulated._unread = write_meanwhile
    topic = "a"
    assert why() == "'a' still gets records"

    topic = "unread"
    simulated.kit.wait_until_caught_up()


def test_a_wait_returns_as_soon_as_it_can_and_otherwise_shows_what_it_has_found(simulated):
    for number in range(12):
        simulated.loop.call_later(1 + number / 8, simulated.put, "a", str(number))

    assert len(simulated.kit.wait_for_records("a")) == 1
    assert simulated.kit.wait_for(lambda: simulated.records("a")[4]).value == b"4"
    assert simulated.time.elapsed_s == pytest.approx(1.5, abs=0.01)

    values = ", ".join(f"b'{number}'" for number in range(10))
    with pytest.raises(AssertionError) as raised:
        simulated.kit.wait_for_records("a", 13)
    assert (
        str(raised.value)
        == f"'a' had 12 of 13 records after 10 s: [{values}]; topics and records: a (12); groups: none"
    )

    with pytest.raises(AssertionError, match=r"^still waiting after 10 s: the condition gave \[\]; topics"):
        simulated.kit.wait_for(list)
    assert simulated.time.elapsed_s == pytest.approx(21.5, abs=0.02)
