"""The crash test's kills and verdicts for each kind of service, simulated. `test_crash_test` has real services."""

import asyncio
import re
import sys
import warnings
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass

import pytest
from support.clients.simulated_kit import Client, Process, simulated_broker

from walrusmq.broker.server.handling import CLOSE_CONNECTION
from walrusmq.runtime.system.process_tree import STOP_SIGNALS
from walrusmq.testing.crashes.progress import PASSES
from walrusmq.testing.crashes.status import Command, Moment

pytestmark = pytest.mark.posix("the kills include SIGTERM")

LIMITS = {"stall_for": 1.5, "grace": 2, "timeout": 4, "stop_timeout": 2, "kills": 1, "seed": 7}
SHORT_NAMES = {
    "before its first commit": "first",
    "at a commit": "commit",
    "at a Produce request": "produce",
    "while its output was stalled": "stall",
    "at a random moment": "random",
}


@dataclass
class Service:
    """Safe, unless a field says otherwise. The last of ``outputs`` has its results, or else its ``table``."""

    outputs: tuple = ("out",)
    group: str | None = "g"
    commits: str = "late"
    """Before the work (early), after it (late), at times (timer), in a transaction, with each result (own), never."""
    reset: str = "earliest"
    is_sharing: bool = False
    is_transactional: bool = False
    on_signal: str = "finish"
    work_s: float = 1 / 32
    library: str = ""

    def __post_init__(self):
        self.table = []
        self.saved_positions = {}
        self.is_locked = False

    @contextmanager
    def lock_table(self):
        self.is_locked = True
        yield
        self.is_locked = False

    async def __call__(self, process):
        await asyncio.sleep(0.1)
        consumer = process.connect(
            software=self.library, group=self.group, transactional_id="id" if self.is_transactional else None
        )
        await self.join(consumer)

        while process.signal is None or self.on_signal == "ignore":
            if records := await consumer.poll():
                await self.handle(process, consumer, records)

    async def join(self, consumer):
        await consumer.join(reset=self.reset, is_sharing=self.is_sharing)
        consumer.positions |= self.saved_positions

    async def handle(self, process, consumer, records):
        if self.commits == "early":
            await consumer.commit()

        for record in records:
            await asyncio.sleep(self.work_s)
            if process.signal is not None and self.on_signal == "commit":
                break
            await self.store(consumer, record)

        if self.commits == "timer" and (records[-1].offset + 1) % 12 < len(records):
            await consumer.commit()
        if self.commits in ("late", "transaction"):
            await consumer.commit(in_transaction=self.commits == "transaction")
        if self.is_transactional:
            await consumer.end_transaction()

    async def store(self, consumer, record):
        for topic in self.outputs:
            await consumer.produce(topic, record.value)

        while self.is_locked:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        self.table.append(record.value)
        if self.commits == "own":
            self.saved_positions[record[:2]] = record.offset + 1


@pytest.fixture
def broker(monkeypatch):
    with simulated_broker(monkeypatch) as broker:
        yield broker
    PASSES.clear()


@pytest.fixture
def crash(broker, caplog):
    """Run a crash test. Returns its kills in short, its verdict, and its warnings."""

    def run(service, **options):
        def results():
            return [each.value for each in broker.records(service.outputs[-1])] if service.outputs else service.table

        broker.service = service
        arguments = {"group": service.group, "topic": "in", "record": str, "results": results} | LIMITS | options
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            try:
                broker.kit.assert_survives_crashes(["service", "--flag"], **arguments)
            except AssertionError as error:
                verdict = str(error)
            else:
                verdict = PASSES.pop()

        found = re.findall(r" s: kill number (\d+), (?:with (\S+) )?(.*), after \d+ inputs", caplog.text)
        assert [int(number) for number, _, _ in found] == list(range(1, len(found) + 1))
        kills = " ".join(f"{signal}:" * bool(signal) + SHORT_NAMES[moment] for _, signal, moment in found)
        return kills, verdict, [str(each.message) for each in caught if each.filename == __file__]

    return run


def reason_in(verdict):
    return re.fullmatch(r"the crash test has no verdict: (.*)\. See docs/\S+inconclusive\n.*", verdict, re.DOTALL)[1]


def field(name, verdict):
    return re.search(rf"^  {name}: +(.*)", verdict, re.MULTILINE)[1]


class RareOutput(Service):
    async def store(self, consumer, record):
        if not self.table:
            await consumer.produce("greetings", b"")
        await super().store(consumer, record)


STALLED_STOPS = "SIGTERM:stall Ctrl-C:stall"
RANDOM_STOPS = "SIGTERM:random Ctrl-C:random"
COMMITS = "commit commit commit commit"


@pytest.mark.medium
@pytest.mark.parametrize(
    ("service", "options", "kills"),
    [
        pytest.param(Service(), {}, f"first commit stall {STALLED_STOPS} {COMMITS} produce random", id="to a topic"),
        pytest.param(
            Service(outputs=("a", "b", "c")),
            {},
            f"first commit stall stall stall {STALLED_STOPS} {COMMITS} produce produce produce random",
            id="to three topics",
        ),
        pytest.param(
            Service(outputs=("a", "__consumer_offsets", "b", "c", "d")),
            {},
            f"first commit stall {STALLED_STOPS} {COMMITS} produce produce produce random",
            id="to many topics",
        ),
        pytest.param(
            Service(outputs=("out",), work_s=1 / 8, commits="timer"),
            {},
            f"first commit stall {STALLED_STOPS} commit commit produce random",
            id="with a commit timer",
        ),
        pytest.param(
            RareOutput(outputs=()),
            {},
            f"first commit stall {RANDOM_STOPS} {COMMITS} random random",
            id="rarely to a topic",
        ),
        pytest.param(Service(outputs=()), {}, f"first commit {RANDOM_STOPS} {COMMITS} random", id="to a table"),
        pytest.param(
            Service(outputs=()),
            {"stall": True, "kills": 5},
            "first commit stall SIGTERM:stall SIGTERM:random SIGTERM:random Ctrl-C:stall Ctrl-C:random Ctrl-C:random "
            f"{COMMITS} random random random random random",
            id="to a table with a stall",
        ),
        pytest.param(
            Service(commits="transaction", is_transactional=True),
            {"duplicates": False},
            f"first commit stall {STALLED_STOPS} {COMMITS} produce random",
            id="in transactions",
        ),
        pytest.param(
            Service(is_sharing=True),
            {"key": str},
            f"first commit stall {STALLED_STOPS} {COMMITS} produce random",
            id="from a queue",
        ),
        pytest.param(
            Service(outputs=(), group=None, commits="own"),
            {"duplicates": False},
            f"first random {RANDOM_STOPS} random random random random random",
            id="with its own offsets",
        ),
        pytest.param(
            Service(outputs=(), commits="own"),
            {},
            f"first random {RANDOM_STOPS} random random random random random",
            id="with its own offsets in a group",
        ),
        pytest.param(
            Service(on_signal="ignore"),
            {"kills": 5},
            f"first commit stall {STALLED_STOPS} {COMMITS} produce random random random random random",
            id="deaf to signals",
        ),
    ],
)
def test_a_safe_service_is_killed_at_each_moment_that_applies_and_passes(broker, crash, service, options, kills):
    if options.get("stall"):
        options |= {"stall": service.lock_table}
    broker.create_topic("in", partitions=2)
    done, verdict, warned = crash(service, **options)
    assert (done, warned) == (kills, [])

    results = [each.value for each in broker.records(service.outputs[-1])] if service.outputs else service.table
    counts = re.fullmatch(
        r"no input was lost in (\d+) kills: (.*)\. (\d+) inputs .*, (\d+) of them .* \(seed=7\)", verdict
    )
    repeated = {value for value in results if results.count(value) > 1}
    assert counts.group(1, 3, 4) == (str(len(kills.split())), str(len(set(results))), str(len(repeated)))
    assert sum(int(part.split()[0]) for part in counts[2].split(", ")) == len(kills.split())
    assert counts[2].startswith("1 before its first commit, ")
    assert counts[2].endswith(f"{kills.count('Ctrl-C')} with Ctrl-C")

    assert [pid for pid in broker.guarded if pid] == [process.pid for process in broker.processes]
    assert (broker.guarded[-1], broker.open_transactions) == (0, {})
    assert ("expire locks" in [event for _, event in broker.events]) == service.is_sharing
    assert [event for _, event in broker.events].count("kill") == len(broker.processes)


class Deduplicating(Service):
    """It marks a record as seen before it stores the result."""

    async def store(self, consumer, record):
        if record.value not in vars(self).setdefault("seen", set()):
            self.seen.add(record.value)
            await super().store(consumer, record)


class Forgetful(Service):
    async def join(self, consumer):
        if len(consumer.broker.processes) == 3:
            self.table = [value for value in self.table if value != b"1"]
        await super().join(consumer)


class SavingEarly(Service):
    async def handle(self, process, consumer, records):
        self.saved_positions = dict(consumer.positions)
        await super().handle(process, consumer, records)


@pytest.mark.parametrize(
    ("service", "kills", "cause", "fix"),
    [
        (Service(commits="early"), "first commit", "was committed before its result was stored", "turn that off"),
        (
            Service(commits="early", library="aiokafka-1"),
            "first commit",
            "committed before",
            "enable_auto_commit=False",
        ),
        (Service(commits="early", is_sharing=True), "first commit", "committed before", "accept a record only after"),
        (Service(is_transactional=True), "first commit", "committed before", "only inside the transaction"),
        (
            Service(outputs=(), on_signal="commit"),
            "first commit SIGTERM:random",
            "was committed, but the service stopped before its result was stored",
            "don't commit unfinished records while shutting down",
        ),
        (
            Service(outputs=(), on_signal="commit", is_sharing=True),
            "first commit SIGTERM:random",
            "was committed, but the service stopped",
            "don't commit unfinished records",
        ),
        (Service(reset="latest"), "first", "wasn't committed, but the service started again at", "auto.offset.reset"),
        (
            Deduplicating(),
            "first commit stall",
            "after the restart, and skipped it",
            "mark a record as seen only after",
        ),
        (Forgetful(outputs=()), "first commit", "had a result, which has disappeared", "keep the results across"),
        (
            SavingEarly(outputs=(), group=None, commits="never"),
            "first",
            "wasn't committed, but the service started again at offset",
            "start at a saved offset",
        ),
    ],
)
def test_a_loss_names_its_inputs_its_kill_its_cause_and_its_fix(broker, crash, service, kills, cause, fix):
    broker.printed = b"\xff\n" * 2000 + b"".join(b"line %d\n" % number for number in range(25))
    done, verdict, _ = crash(service)
    assert (done, verdict.splitlines()[0]) == (kills, "the service loses records when it crashes")

    results = [each.value for each in broker.records("out")] if service.outputs else service.table
    lost = [int(each.value) for each in broker.records("in") if each.value not in results]
    first = min(lost)
    assert re.fullmatch(rf"inputs? {first}\b.*, still without a result 2 s after .*", field("lost", verdict))
    assert field("kill", verdict).startswith(f"number {len(kills.split())}, ")
    assert f"input {first} (offset {first - 1} of partition 0)" in field("cause", verdict)
    assert cause in field("cause", verdict)
    assert fix in field("fix", verdict)

    ending = ["To repeat this schedule of kills, pass seed=7.", "The end of the service's output:"]
    assert verdict.splitlines()[5:] == [*ending, *(f"  line {number}" for number in range(5, 25))]


class Twice(Service):
    async def store(self, consumer, record):
        self.table += [record.value] * 2


def test_duplicates_fail_only_if_they_are_forbidden_and_a_crash_has_caused_them(crash):
    kills, verdict, _ = crash(Service(), duplicates=False)
    assert (kills, field("kill", verdict)) == ("first", "number 1, before its first commit")
    assert re.fullmatch(r"inputs? 1\b.*", field("repeated", verdict))
    assert verdict.endswith("pass seed=7.\nThe service has printed nothing.")


class Filtering(Service):
    async def store(self, consumer, record):
        if int(record.value) % 4 != 2:
            await super().store(consumer, record)


class Upserting(Service):
    async def store(self, consumer, record):
        self.table[:] = [*self.table[-20:], record.value]


class Idle(Service):
    async def join(self, consumer):
        await asyncio.sleep(99)


class Exiting(Service):
    async def __call__(self, process):
        if process.pid < 3:
            await super().__call__(process)
        return 3


class Rereading(Service):
    async def handle(self, process, consumer, records):
        await super().handle(process, consumer, [record for record in records if record.value not in self.table])


class Mute(Service):
    async def store(self, consumer, record):
        """Drop the record."""


@pytest.mark.parametrize(
    ("service", "options", "reason", "waited_s"),
    [
        (Idle(), {}, "the service didn't read 'in' within 4 s", 4),
        (Service(), {"group": "other"}, "the service reads as the group 'g', not 'other'", 4),
        (Service(), {"group": "other", "timeout": 45}, "the service reads as the group 'g', not 'other'", 15),
        (Exiting(), {}, r"the service has exited with status 3 \(the last kill was number 2, at a commit\)", 0),
        (
            Service(),
            {"results": lambda: [10**6]},
            r"results\(\) names input 1000000, which this test hasn't sent",
            None,
        ),
        (
            Rereading(outputs=(), commits="never"),
            {"timeout": 2},
            r"the service committed nothing as the group 'g' within 2 s \(.* number 2, at a random moment\)",
            None,
        ),
        (
            Twice(outputs=()),
            {"duplicates": False},
            "the service needed no crash to repeat the result of inputs .*",
            None,
        ),
        (Filtering(), {}, "even without a crash, there is no result for inputs .*", None),
        (
            Upserting(outputs=()),
            {},
            "without a crash, the result of input.* has disappeared. If results replace .*",
            None,
        ),
        (
            Service(),
            {"results": lambda: {}["table"], "record": lambda _: b"\0"},
            r"the service stored no result for inputs 1, 2, .* within 4 s. results\(\) raises KeyError\('table'\)",
            4,
        ),
    ],
)
def test_a_test_that_shows_nothing_says_why_in_time(broker, crash, service, options, reason, waited_s):
    _, verdict, _ = crash(service, **options)
    assert re.fullmatch(reason, reason_in(verdict))

    if waited_s is not None:
        started_s, ended_s = (time_s for time_s, _ in broker.events[-2:])
        assert ended_s - started_s == pytest.approx(waited_s + 0.15, abs=0.15)


@pytest.mark.parametrize(
    ("service", "options", "has_hint"),
    [
        (Mute(), {}, True),
        (Mute(), {"record": lambda _: b"\0with a schema"}, False),
        (Idle(), {}, False),
        (Exiting(), {}, False),
    ],
)
def test_a_schema_is_suggested_only_if_inputs_without_one_were_of_no_use(crash, service, options, has_hint):
    assert ("pass it: schema=" in crash(service, **options)[1]) == has_hint


@pytest.mark.parametrize(("service", "is_filtered"), [(Service(commits="early"), False), (Filtering(), True)])
def test_late_results_are_logged_once_and_get_one_grace_period(broker, crash, caplog, service, is_filtered):
    crash(service, grace=5)
    started_s, ended_s = (time_s for time_s, _ in broker.events[-2:])
    assert 5 < ended_s - started_s < 7

    (line,) = (message for message in caplog.messages if "later inputs have results, but not input" in message)
    assert line.partition("Waiting for up to 5 s")[2].startswith(". No kill has caused this") == is_filtered


@pytest.mark.medium
def test_stalls_and_stops_last_as_long_as_the_test_has_asked(broker, crash, caplog):
    @contextmanager
    def stall():
        broker.note("lock")
        with service.lock_table():
            yield
        broker.note("unlock")

    service = Service(outputs=(), on_signal="ignore")
    crash(service, stall=stall, kills=5)

    times_s, events = zip(*broker.events[4:], strict=True)
    stop = ["lock", "{0}", "kill", "unlock", "start", "{0}", "kill", "start"]
    expected = [
        "start",
        "lock",
        "kill",
        "unlock",
        "start",
        *(each.format(signal.name) for signal in STOP_SIGNALS for each in stop),
    ]
    assert list(events[: len(expected)]) == expected

    waits_s = [times_s[at + 1] - times_s[at] for at in (1, 5, 6, 10)]
    assert waits_s == pytest.approx([1.5, 0.3, 1, 2], abs=0.051)
    assert caplog.text.count("s: the service still runs 2 s after") == 2


class Partial(Service):
    async def join(self, consumer):
        await consumer.join(is_sharing=self.is_sharing, partitions=list(consumer.broker.logs)[:1])


@pytest.mark.medium
def test_a_stall_that_blocks_nothing_gives_no_verdict(crash):
    _, verdict, _ = crash(Service(outputs=()), stall=nullcontext, stall_for=12)
    assert "no verdict: stall had no effect" in verdict


@pytest.mark.medium
def test_a_pass_warns_of_all_that_it_has_not_covered(broker, crash, monkeypatch):
    def refuse(process, signal):
        raise OSError("no console")

    monkeypatch.setattr(Process, "send_signal", refuse)
    broker.create_topic("in", partitions=3)
    _, verdict, warned = crash(Partial(outputs=()), key=str, headers=lambda n: {"n": str(n)})

    assert verdict.startswith("no input was lost")
    assert warned == [
        "SIGTERM didn't reach the service: no console",
        "Ctrl-C didn't reach the service: no console",
        "the service doesn't read the partitions [1, 2] of 'in'",
    ]
    assert all(each.key == each.value == each.header("n") for each in broker.records("in"))


def test_with_keys_a_queues_worker_must_read_every_partition(broker, crash):
    broker.create_topic("in", partitions=2)
    _, verdict, _ = crash(Partial(is_sharing=True), key=str)
    assert (reason_in(verdict), broker.records("in")) == (
        "the service didn't read all partitions of 'in' within 4 s",
        [],
    )


@pytest.mark.parametrize("group", ["g", None])
def test_a_service_that_outlives_its_kill_gets_no_verdict(broker, crash, group):
    async def escape(process):
        first = Client(broker, group=group)
        await first.join()
        while True:
            if group is not None and process.status is not None:  # its connection was closed, so it opens another
                await asyncio.sleep(0.2)
                with suppress(ConnectionError):
                    await Client(broker).ask("Heartbeat", group_id=group, member_id=first.member_id)
            else:
                await first.poll()

    class Escaping(Service):
        async def __call__(self, process):
            broker.spawn(escape(process))
            await asyncio.sleep(99)

    kills, verdict, _ = crash(Escaping(group=group))
    assert (kills, reason_in(verdict)) == (
        "first",
        "the service has survived its kill, as a container or a daemon does",
    )


def test_a_kill_empties_all_groups_of_the_service_and_leaves_the_tests_own_consumer_alone(broker, crash):
    async def watch():
        consumer = Client(broker, "test", group="watcher")
        await consumer.join("out")
        while True:
            await consumer.poll()
            await consumer.ask("Heartbeat", group_id="watcher", member_id=consumer.member_id)

    class TwoGroups(Exiting):
        async def join(self, consumer):
            await broker.processes[-1].connect(group="second").join("out")
            await super().join(consumer)

    broker.create_topic("out")
    broker.spawn(watch())
    assert "exited with status 3" in crash(TwoGroups())[1]
    assert {name: len(group.members) for name, group in broker.groups.items()} == {"watcher": 1, "second": 0, "g": 0}


def test_a_service_that_cannot_start_or_has_a_past_is_refused(broker, crash):
    def refuse(process):
        raise FileNotFoundError("no such program")

    broker.on_start = refuse
    assert reason_in(crash(Service())[1]) == "the service can't be started: no such program"
    with pytest.raises(NameError):
        crash(Service(), results=lambda: eval("misspelt"))

    broker.put("in", b"old")
    with pytest.raises(ValueError, match="'in' must be empty"):
        crash(Service())

    broker.loop.run_until_complete(Client(broker).join())
    with pytest.raises(ValueError, match="'g' has members"):
        crash(Service())


@pytest.mark.parametrize("own_registry", [None, "http://own"])
def test_a_service_finds_the_broker_its_folder_and_its_program(broker, monkeypatch, tmp_path, own_registry):
    program = tmp_path / "bin" / "python-like"
    program.parent.mkdir()
    program.symlink_to(sys.executable)
    monkeypatch.chdir(tmp_path.parent)
    monkeypatch.setenv("KAFKA_BROKERS", "real:9092")
    for name in ("SCHEMA_REGISTRY_URL", "PYTHONUNBUFFERED"):
        monkeypatch.delenv(name, raising=False)
    if own_registry:
        monkeypatch.setenv("SCHEMA_REGISTRY_URL", own_registry)

    broker.service = lambda _: asyncio.sleep(0)
    variables = {"KAFKA_BROKERS": "real:9092", "BOOTSTRAP_SERVERS": "own:1", "PATH": program.parent}
    for name in ("bin/python-like", "python-like", "missing"):
        with pytest.raises(AssertionError, match="has exited"):
            broker.kit.assert_survives_crashes(
                [name, tmp_path], group="g", topic="in", record=str, results=list, cwd=tmp_path.name, env=variables
            )

        words, cwd, environment = broker.processes[-1].command
        assert (words, cwd) == ([name if name == "missing" else str(program), str(tmp_path)], str(tmp_path))
        assert environment.get("PYTHONUNBUFFERED") == (None if name == "missing" else "1")

    found = [environment[name] for name in ("KAFKA_BROKERS", "BOOTSTRAP_SERVERS", "SCHEMA_REGISTRY_URL")]
    assert found == [broker.bootstrap_servers, "own:1", own_registry or broker.schema_registry_url]


def generator():
    yield


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"group": 1}, "group must be a name"),
        ({"topic": None}, "topic must be a name"),
        *(({name: 1}, f"{name} must be a plain function") for name in ("record", "results", "key", "headers", "stall")),
        ({"results": asyncio.sleep}, "results must be a plain function"),
        ({"stall": contextmanager(generator)()}, "stall must be a plain function"),
        ({"stall": generator}, "decorate it"),
        *(({name: 0}, f"^{name} must be a positive") for name in ("stall_for", "grace", "timeout", "stop_timeout")),
        *(({"grace": seconds}, "grace must be a positive") for seconds in ("1", float("inf"), float("nan"))),
        *(({"kills": kills}, "kills must be a whole number from 1") for kills in (0, 10_001, True)),
        ({"seed": "7"}, "seed must be a whole number"),
        ({"command": "service --flag"}, "command must be a list"),
        ({"command": []}, "command must be a list"),
        ({"env": {"PORT": 80}}, "must be text, not 80"),
        *(({"results": lambda found=found: found}, "must return a list of numbers") for found in (None, "1", 1)),
        ({"results": set, "duplicates": False}, "hides them"),
        ({"results": lambda: [(1,)]}, r"one item is \(1,\)"),
        ({"record": int, "results": set, "kills": 10_000}, "record must return bytes, text or a dict"),
    ],
)
def test_a_wrong_argument_is_named(broker, options, message):
    broker.service = Service()
    arguments = {"command": ["service"], "group": "g", "topic": "in", "record": str, "results": list} | options
    with pytest.raises((TypeError, ValueError), match=message):
        broker.kit.assert_survives_crashes(**arguments)


@pytest.fixture
def supervisor(broker):
    """It has started a service, which does nothing by itself."""
    broker.service = lambda _: asyncio.sleep(99)
    supervisor = broker.supervisor(Command(["service"], "", {}), group="g", topic="in")
    supervisor.open()
    supervisor.start()
    yield supervisor

    supervisor.close()
    with pytest.raises(RuntimeError, match="was cancelled"):
        supervisor.start()


def test_after_a_kill_only_what_the_service_may_have_left_in_its_sockets_is_dropped(broker, supervisor):
    client = broker.processes[0].connect()
    requests = [
        ("Produce", {}),
        ("EndTxn", {}),
        ("Heartbeat", {"group_id": "g"}),
        ("Heartbeat", {"group_id": "h"}),
        ("Fetch", {}),
    ]
    assert [client.begin(api, **fields) for api, fields in requests] == [None] * 5

    supervisor.kill()
    supervisor.start()
    assert [client.begin(api, **fields) for api, fields in requests] == [CLOSE_CONNECTION] * 3 + [None] * 2
    assert Client(broker).begin("Produce") is None


@pytest.mark.parametrize(
    ("moment", "killed_at", "stored", "offsets"),
    [
        (Moment.BEFORE_COMMIT, "commit", ["a", "b"], {}),
        (Moment.AT_COMMIT, "commit", ["a", "b"], {0: 1}),
        (Moment.AT_PRODUCE, "b", ["a"], {0: 0}),
    ],
)
def test_a_kill_comes_at_its_request_of_which_only_a_commit_counts(
    broker, supervisor, moment, killed_at, stored, offsets
):
    async def work():
        await client.join()
        await client.commit()
        await client.poll()
        for step in ("a", "b", "commit"):
            assert not supervisor.status().is_killed
            with suppress(ConnectionError):
                await (client.commit() if step == "commit" else client.produce(step, b""))
            if step == killed_at:
                return

    client = broker.processes[0].connect()
    supervisor.send([{"value": b"1", "key": None, "headers": None, "partition": 0}])
    supervisor.kill_at(moment, "b")
    broker.loop.run_until_complete(work())

    status = supervisor.status()
    assert (status.is_killed, [topic for topic in "ab" if broker.records(topic)]) == (True, stored)
    assert supervisor.committed_offsets() == (offsets or {0: 0})
    assert status.behaviour.commit_offsets == {partition: offset for partition, offset in offsets.items() if offset}


def test_a_stall_holds_only_output_and_its_end_takes_the_kill_back(broker, supervisor):
    client = broker.processes[0].connect()
    supervisor.stall(None, 9)
    supervisor.kill_at(Moment.AT_PRODUCE, "out")
    for topic in ("in", "__consumer_offsets"):
        broker.loop.run_until_complete(client.produce(topic, b""))
    assert not supervisor.status().is_output_held

    broker.spawn(client.produce("out", b""))
    broker.sleep(1)
    assert (supervisor.status().is_output_held, broker.records("out")) == (True, [])

    supervisor.end_stall()
    broker.sleep(0.1)
    status = supervisor.status()
    assert (status.is_killed, status.behaviour.output_topics, len(broker.records("out"))) == (False, {"out"}, 1)


@pytest.mark.parametrize(("event", "is_own"), [(None, False), ("signal", True), ("exit", True), ("kill", True)])
def test_a_group_is_the_services_if_its_connection_closes_as_the_service_ends(broker, supervisor, event, is_own):
    client = Client(broker, group="other")
    broker.loop.run_until_complete(client.join())
    if event == "signal":
        supervisor.send_signal(STOP_SIGNALS[0])
    elif event == "exit":
        broker.processes[0].status = 0
    elif event == "kill":
        supervisor.kill_at(Moment.AT_PRODUCE, "out")
        client.begin("Produce", **client.records_for(["out"], b""))

    client.connection.is_closing = True
    supervisor.status()
    supervisor.kill()
    assert (broker.groups["other"].members == ()) == is_own


def test_a_shell_has_ended_only_when_its_program_has_left_its_group(broker, supervisor):
    clients = [Client(broker, group=group) for group in ("other", "g")]
    for client in clients:
        broker.loop.run_until_complete(client.join())

    broker.processes[0].status = 0
    assert not supervisor.status().has_ended
    clients[1].connection.is_closing = True
    assert supervisor.status().has_ended

    began_s = broker.time.elapsed_s
    supervisor.kill()
    assert broker.time.elapsed_s - began_s == pytest.approx(1, abs=0.01)
