"""The test kit's checks for lost records, against a model of a broker and in virtual time.

The checks themselves are real, and see real requests. A service is a coroutine with a `Client`. It runs whenever a
check sleeps, so a crash test of minutes takes a moment, and always goes the same way.
"""

import asyncio
import io
import itertools
import threading
from collections import defaultdict
from contextlib import contextmanager, nullcontext
from functools import partial
from types import SimpleNamespace as Part

from support.timing.virtual_time import VirtualTime

from walrusmq.broker.server.handling import CLOSE_CONNECTION
from walrusmq.client import Record, TopicPartition
from walrusmq.client.partitioner import partition_for
from walrusmq.client.records import as_bytes
from walrusmq.client.share.records import AcknowledgeType
from walrusmq.protocol.messages import API_BY_KEY
from walrusmq.protocol.messages.produce import PartitionProduceData, TopicProduceData
from walrusmq.protocol.records import batch
from walrusmq.testing.at_least_once.commit_check import CommitCheck
from walrusmq.testing.at_least_once.offset_lookups import OffsetLookups
from walrusmq.testing.controls import Controls
from walrusmq.testing.crashes.supervisor import Supervisor
from walrusmq.testing.faults.aims import api_name
from walrusmq.testing.nodes.local_controls import LocalControls
from walrusmq.testing.process.handles import Handle
from walrusmq.testing.results import Group, Member
from walrusmq.testing.state.contents import OWN_CLIENT_ID, Contents, Span

REQUESTS = {api.name: api for api in API_BY_KEY.values()}
NODE = Part(shares=lambda: Part(sessions=Part(find=lambda *_: None)))
ROUND_TRIP_S = 1 / 256
IDLE_S = 1 / 8
"""How long a poll without records takes."""


class Connection:
    def __init__(self, software):
        self.software = software
        self.sender = id(self)
        self.is_closing = False
        self.on_next = None

    def on_next_request(self, callback):
        self.on_next = callback


class Client:
    """One connection. Its calls raise ConnectionError if the broker hangs up."""

    def __init__(self, broker, client_id="service", software="", group="g", transactional_id=None):
        self.broker = broker
        self.group = group
        self.transactional_id = transactional_id
        self.member_id = f"member-{next(broker.member_numbers)}"
        self.is_sharing = False
        self.positions = {}
        self.connection = Connection(software)
        self.context = Part(client_id=client_id, connection=self.connection, node=NODE, api_version=9)

    def begin(self, api, **fields):
        """Hand a request to the broker. The outcome is a coroutine if the request waits."""
        if self.connection.on_next is not None:
            self.connection.on_next()
            self.connection.on_next = None

        serve = self.broker.apply
        for watcher in self.broker.watchers:
            serve = partial(watcher, serve)
        return serve(REQUESTS[api].request(**fields), self.context)

    async def ask(self, api, **fields):
        outcome = self.begin(api, **fields)
        if asyncio.iscoroutine(outcome):
            outcome = await asyncio.shield(outcome)  # a request outlives its sender

        await asyncio.sleep(ROUND_TRIP_S)
        if outcome is CLOSE_CONNECTION:
            raise ConnectionError
        return outcome

    async def join(self, topic="in", *, reset="earliest", is_sharing=False, partitions=None):
        """Get all partitions, and begin at the group's offsets. Without a group, this only assigns them."""
        self.is_sharing = is_sharing
        partitions = partitions or [each for each in self.broker.logs if each.topic == topic]
        offsets = {}
        if self.group is not None:
            api = "ShareGroupHeartbeat" if is_sharing else "JoinGroup"
            await self.ask(api, group_id=self.group, member_id=self.member_id)

            group = self.broker.stored_groups[self.group]
            group.is_share_group = is_sharing
            group.members.append(Member(self.group, self.member_id, self.context.client_id, tuple(partitions)))
            offsets = group.offsets
            if not is_sharing:
                await self.ask("OffsetFetch", group_id=self.group, topics=[Part(name=topic, partition_indexes=[0])])

        for each in partitions:
            timestamp, offset = (-2, 0) if reset == "earliest" else (-1, len(self.broker.logs[each]))
            self.positions[each] = offsets.get(each, offset)
            if each not in offsets:
                await self.look_up(each, timestamp)

    async def look_up(self, partition, timestamp):
        part = Part(partition_index=partition.partition, timestamp=timestamp)
        await self.ask("ListOffsets", topics=[Part(name=partition.topic, partitions=[part])])

    def _topics(self, **fields):
        """Each function gives a field of a partition's part."""
        return [
            Part(topic=each.topic, partitions=[Part(**{name: get(each) for name, get in fields.items()})])
            for each in self.positions
        ]

    async def poll(self, limit=4):
        """Up to ``limit`` records of each partition."""
        if self.is_sharing:
            topics = self._topics(partition_index=lambda each: each.partition, acknowledgement_batches=lambda _: [])
            await self.ask("ShareFetch", group_id=self.group, member_id=self.member_id, topics=topics)
        else:
            topics = self._topics(partition=lambda each: each.partition, fetch_offset=self.positions.get)
            await self.ask("Fetch", topics=topics)

        records = []
        for each, offset in self.positions.items():
            found = self.broker.logs[each][offset : offset + limit]
            self.positions[each] += len(found)
            records += found

        if not records:
            await asyncio.sleep(IDLE_S)
        return records

    async def commit(self, *, in_transaction=False):
        """Commit, or accept, all that was polled."""
        if self.is_sharing:
            api = "ShareAcknowledge"
            accepted = partial(Part, first_offset=0, acknowledge_types=[AcknowledgeType.ACCEPT])
            fields = {"acknowledgement_batches": lambda each: [accepted(last_offset=self.positions[each] - 1)]}
        else:
            api = "TxnOffsetCommit" if in_transaction else "OffsetCommit"
            fields = {"committed_offset": self.positions.get}

        topics = self._topics(partition_index=lambda each: each.partition, **fields)
        more = {"transactional_id": self.transactional_id} if in_transaction else {}
        await self.ask(api, group_id=self.group, member_id=self.member_id, topics=topics, **more)

    def records_for(self, topics, value, key=None, headers=(), partition=0):
        """The fields of a Produce request."""
        records = batch.encode_batch([batch.Record(0, 0, key, value, headers or ())])
        parts = [
            TopicProduceData(name=topic, partition_data=[PartitionProduceData(index=partition, records=records)])
            for topic in topics
        ]
        return {"topic_data": parts, "transactional_id": self.transactional_id}

    async def produce(self, topic, value, *, acks=-1):
        """Retry until the record is stored."""
        while await self.ask("Produce", acks=acks, **self.records_for([topic], value)) is not None:  # noqa: ASYNC110
            await asyncio.sleep(IDLE_S)

    async def end_transaction(self, *, committed=True):
        await self.ask("EndTxn", transactional_id=self.transactional_id, committed=committed)


class Process:
    """Stands for a `ProcessTree`, and for its root."""

    def __init__(self, broker, words, *, cwd, environment):
        self.broker = broker
        self.command = words, cwd, environment
        self.root = self
        self.pid = len(broker.processes) + 1
        self.stdout = io.BytesIO(broker.printed)
        self.signal = None
        self.clients = []
        self.status = None

        broker.on_start(self)
        broker.processes.append(self)
        self.task = broker.spawn(self._run())

    async def _run(self):
        try:
            self.status = await self.broker.service(self) or 0
        except ConnectionError:
            self.status = 1
        self._disconnect()

    def connect(self, **options):
        self.clients.append(Client(self.broker, **options))
        return self.clients[-1]

    def _disconnect(self):
        for client in self.clients:
            client.connection.is_closing = True

    def poll(self):
        return self.status

    def wait(self, timeout_s):
        assert self.status is not None

    def send_signal(self, signal):
        self.broker.note(signal.name)
        self.signal = signal

    def kill(self):
        self.broker.note("kill")
        if self.status is None:
            self.status = -9
            self.task.cancel()
            self._disconnect()


class _OutputReader:
    """Reads a process's output once it has ended, in place of a thread."""

    def __init__(self, target, args, daemon):
        assert daemon
        self._read = partial(target, *args)
        self._is_due = False

    def start(self):
        self._is_due = True

    def join(self, timeout_s):
        if self._is_due:
            self._is_due = False
            self._read()

    def is_alive(self):
        return False


class _Producer:
    """Stands for the kit's own producer."""

    def __init__(self, broker, servers, client_id, compression_type):
        self._client = Client(broker, client_id)

    async def start(self):
        self._client.broker.open_producers += 1

    async def close(self):
        self._client.broker.open_producers -= 1

    async def enqueue(self, topic, *, value, key, headers, partition, timestamp_ms):
        return self._stored(self._client.broker.put(topic, value, key, headers, partition, self._client))

    async def _stored(self, record):
        return record


class SimulatedBroker(Contents):
    """The model, in place of a `LocalBroker`. ``kit`` is what a test would hold."""

    bootstrap_servers = "simulated:9092"
    schema_registry_url = "http://simulated:8081"
    transactions = {}  # noqa: RUF012

    _is_checking = False
    _only_check = LocalControls._only_check
    at_least_once = LocalControls.at_least_once
    supervisor = LocalControls.supervisor
    wait_until_reading = LocalControls.wait_until_reading

    def __init__(self, runner, time):
        self.loop = runner.get_loop()
        self.time = time
        self.kit = _Kit(_Near(self), None)

        self.logs = defaultdict(list)
        self.stored_groups = defaultdict(lambda: Part(state=None, members=[], offsets={}, is_share_group=False))
        self.open_transactions = defaultdict(list)
        """What the commit of each will do."""
        self.member_numbers = itertools.count()
        self.lookups = OffsetLookups()
        self.watchers = [self.lookups]

        self.service = None
        """The coroutine function that each `Process` runs."""
        self.printed = b""
        self.on_start = lambda process: self.note("start")
        self.processes = []
        self.guarded = []
        self.open_producers = 0
        self.events = []
        self._tasks = []

    def note(self, event):
        self.events.append((self.time.elapsed_s, event))

    def spawn(self, work):
        self._tasks.append(self.loop.create_task(work))
        return self._tasks[-1]

    def sleep(self, seconds):
        assert seconds >= 0
        assert self.time.elapsed_s < 1000, "a wait doesn't end"
        self.loop.call_later(seconds, self.loop.stop)
        self.loop.run_forever()

    def put(self, topic, value, key=None, headers=(), partition=0, client=None):
        """Store a record as the kit's own producer would."""
        if partition is None:
            partition = partition_for(as_bytes(key), sum(each.topic == topic for each in self.logs))

        client = client or Client(self, OWN_CLIENT_ID)
        fields = client.records_for([topic], as_bytes(value), as_bytes(key), headers, partition)
        assert client.begin("Produce", acks=-1, **fields) is None
        return self.logs[topic, partition][-1]

    def apply(self, request, context):
        """Carry out a request. No caller needs a response."""
        group = getattr(request, "group_id", None)
        match api_name(request):
            case "Produce":
                for topic in request.topic_data:
                    (part,) = topic.partition_data
                    self._do(request, partial(self._append, TopicPartition(topic.name, part.index), part.records))
            case "OffsetCommit" | "TxnOffsetCommit":
                offsets = {key: part.committed_offset for key, part in _parts_of(request)}
                self._do(request, partial(self.stored_groups[group].offsets.update, offsets))
            case "ShareFetch" | "ShareAcknowledge":
                for key, part in _parts_of(request):
                    self.stored_groups[group].offsets.setdefault(key, 0)
                    for accepted in part.acknowledgement_batches:
                        self.stored_groups[group].offsets[key] = accepted.last_offset + 1
            case "EndTxn":
                for step in self.open_transactions.pop(request.transactional_id, []) * request.committed:
                    step()

    def _do(self, request, step):
        if (transactional_id := getattr(request, "transactional_id", None)) is None:
            step()
        else:
            self.open_transactions[transactional_id].append(step)

    def _append(self, partition, data):
        (record,) = batch.decode_batch(bytes(data)).records
        log = self.logs[partition]
        log.append(Record(*partition, len(log), 0, record.key, record.value, record.headers))

    def create_topic(self, name, *, partitions=1):
        self.logs |= {TopicPartition(name, number): [] for number in range(partitions)}

    @property
    def groups(self):
        return {
            name: Group(
                name,
                group.state or ("Stable" if group.members else "Empty"),
                tuple(group.members),
                dict(group.offsets),
                group.is_share_group,
            )
            for name, group in self.stored_groups.items()
        }

    def _records(self, topic, view):
        return [record for partition, log in self.logs.items() if partition.topic == topic for record in log]

    def _count_offsets(self, topic):
        return len(self.records(topic))

    def _spans(self):
        return {partition: Span(0, len(log), []) for partition, log in self.logs.items()}

    def _backlog(self, group):
        return self._unread(group)

    def _share_states(self, group):
        def lag(accepted_until, start, end):
            return max(end - max(start, accepted_until), 0)

        return {each: Part(lag=partial(lag, offset)) for each, offset in self.stored_groups[group].offsets.items()}

    def _run(self, work):
        return self.loop.run_until_complete(work())

    @contextmanager
    def _watching(self, watcher):
        self.watchers.append(watcher)
        try:
            yield
        finally:
            self.watchers.remove(watcher)

    def _offset_lookups(self):
        return set(self.lookups.seen)

    def _end_waiting_fetches(self):
        self.note("end fetches")

    def _empty_group(self, group):
        self.stored_groups[group].members.clear()

    def expire_locks(self, group):
        self.note("expire locks")
        raise LookupError

    def time_out_transaction(self, transactional_id):
        del self.open_transactions[transactional_id]


def _parts_of(request):
    return [
        (TopicPartition(topic.topic, part.partition_index), part)
        for topic in request.topics
        for part in topic.partitions
    ]


class _Near(Handle):
    """A handle of an object in this process."""

    def __init__(self, target):
        super().__init__()
        self._target = target

    def call(self, method, /, *arguments, **named):
        result = getattr(self._target, method)(*arguments, **named)
        return _Near(result) if isinstance(result, CommitCheck | Supervisor) else result

    def get(self, attribute):
        return getattr(self._target, attribute)


class _Kit(Controls):
    bootstrap_servers = SimulatedBroker.bootstrap_servers

    def _refresh(self):
        """The addresses never change."""


@contextmanager
def simulated_broker(patch):
    """At the end, no check has left anything behind, and no service has failed."""
    with asyncio.Runner(loop_factory=asyncio.SelectorEventLoop) as runner, VirtualTime(runner.get_loop()) as time:
        broker = SimulatedBroker(runner, time)
        for module in ("at_least_once.commit_check", "state.readers", "crashes.supervisor"):
            patch.setattr(f"walrusmq.testing.{module}.time", broker)
        for module in ("crashes.crash_test", "waits"):
            patch.setattr(f"walrusmq.testing.{module}.sleep", broker.sleep)
        patch.setattr("walrusmq.testing.at_least_once.held_output.POLL_S", 1 / 32)

        supervisor = "walrusmq.testing.crashes.supervisor"
        patch.setattr(f"{supervisor}.ProcessTree", partial(Process, broker))
        patch.setattr(f"{supervisor}.guarding", lambda: nullcontext(broker.guarded.append))
        patch.setattr(f"{supervisor}.threading", Part(Thread=_OutputReader, RLock=threading.RLock))
        patch.setattr("walrusmq.client.Producer", partial(_Producer, broker))
        yield broker

        assert (broker.watchers, broker.open_producers, broker._is_checking) == ([broker.lookups], 0, False)
        assert None not in [process.status for process in broker.processes]
        for task in broker._tasks:
            if task.done() and not task.cancelled() and not isinstance(task.exception(), ConnectionError):
                task.result()
