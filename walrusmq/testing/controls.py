"""What a test can do to a broker or a cluster. Each call is carried out by ``local_controls`` in the child process."""

import logging
import os
import warnings
from abc import abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, Self, overload

from walrusmq import client
from walrusmq.certificates import Certificates
from walrusmq.client.records import HeadersLike, IsolationLevel, Record, encode_headers
from walrusmq.testing.at_least_once.block import AtLeastOnce
from walrusmq.testing.crashes.crash_test import CrashTest
from walrusmq.testing.crashes.options import REGISTRY_VARIABLE, Options, checked_command
from walrusmq.testing.errors import ProcessDied
from walrusmq.testing.faults.planned_fault import Fault, Request
from walrusmq.testing.process.child import LOG
from walrusmq.testing.process.handles import Handle, RemoteClock, RemoteFault, handle_of, undo_of
from walrusmq.testing.process.unpatched import InThread
from walrusmq.testing.project import PROJECT
from walrusmq.testing.results import Group, Member, with_ssl_context
from walrusmq.testing.strict.delays import Choice, Delay, StrictnessSources, in_order
from walrusmq.testing.values import Schema, encode_for_send, load_serializer
from walrusmq.testing.waits import HOLD_S, Waits, advising

if TYPE_CHECKING:
    from walrusmq.testing.nodes.local_controls import LocalControls

__tracebackhide__ = True

logger = logging.getLogger("walrusmq.testing")


class Controls(Waits):
    """The methods that `Broker` and `Cluster` share: starting, stopping, injecting faults and inspecting contents."""

    _noun: str
    """The word for this object in error messages: "broker" or "cluster"."""
    _strictness: StrictnessSources | None = None
    """None for a node of a cluster, which follows its cluster."""

    def __init__(self, handle: Handle[LocalControls], clock: RemoteClock, *, is_running: bool = False) -> None:
        self._handle = handle
        self._clock = clock
        self._is_running = is_running
        self._log_position = LOG.position
        self._checks: list[AtLeastOnce] = []
        self._delays: frozenset[Delay] = frozenset()

    def _choose_strictness(self, strict: object, strict_except: str | Iterable[str] | None) -> dict[str, Any]:
        """Keep the test's arguments, and return those for the child. Raises TypeError and ValueError."""
        arguments = Choice.checked(strict, strict_except)
        self._strictness = StrictnessSources(arguments, PROJECT.choice)
        return PROJECT.arguments(arguments)

    def _share_among_tests(self) -> None:
        """Note that this broker's arguments are pytest's options."""
        assert self._strictness is not None
        self._strictness.are_arguments_options = True

    def _follow_mark(self) -> None:
        """Give a running broker the delays that the present test asks for."""
        if self._strictness is None or not (self._is_running and self._handle.is_reachable):
            return

        delays = self._strictness.delays(PROJECT.mark)
        if delays != self._delays:
            with suppress(ProcessDied):  # the log reports it
                self._remote.choose_delays(in_order(delays))
            self._set_delays(delays)

    def _wait_for_notes(self) -> None:
        """Wait until all that a running strict broker has noted so far has arrived."""
        if self._is_strict and self._is_running:
            with suppress(TimeoutError):  # the log reports a child that is stuck
                self._handle.wait_for_log()

    def _set_delays(self, delays: frozenset[Delay]) -> None:
        self._delays = delays
        self._is_strict = bool(delays)

    @property
    def _remote(self) -> LocalControls:
        return self._handle.methods

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        has_failed = error_type is not None
        self.stop()
        self._check_faults(has_failed=has_failed)

        has_unused_check = not all(check.was_entered for check in self._checks)
        self._checks = []
        if has_unused_check and not has_failed:
            raise AssertionError("nothing was checked: assert_at_least_once needs a `with` block that sends a record")

    def _check_faults(self, *, has_failed: bool) -> None:
        """Drop the planned faults. Raises AssertionError if one hasn't happened, unless the test has failed."""
        if self._handle.is_reachable:
            self._remote.check_faults(has_failed=has_failed)

    async def __aenter__(self) -> Self:
        starting = InThread(self.start)
        try:
            await starting
        except BaseException:
            if starting.join():  # cancelling the task doesn't stop the thread, so undo a successful start
                self.stop()
            raise
        return self

    async def __aexit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        stopping = InThread(self.__exit__, error_type)
        try:
            await stopping
        finally:
            stopping.join()

    def __copy__(self) -> Self:
        return self

    def __deepcopy__(self, memo: object) -> Self:
        """Return the same object.

        Django deep-copies all that ``setUpTestData`` stores, but a server can't be copied.
        """
        return self

    def start(self) -> None:
        """Start, and return once clients can connect. In a cluster of three or more, any one node may then fail.

        Raises OSError if a port is taken, and SettingError for an unknown setting or an invalid value.
        """
        if self._is_running:
            raise RuntimeError(f"this {self._noun} is already running")
        self._log_position = LOG.position
        self._handle.prepare_start()
        self._is_running = True
        try:
            self._remote.start()
            self._refresh()
            self._begin_to_follow_marks()
        except BaseException:
            with suppress(ProcessDied):
                self.stop()
            raise

    def _begin_to_follow_marks(self) -> None:
        if self._strictness is not None:
            self._set_delays(self._strictness.delays())
            self._follow_mark()
            PROJECT.brokers.add(self)

    def stop(self) -> None:
        """Stop, and remove the data. Does nothing if it isn't running, or if another process has started it.

        Raises RuntimeError if the brokers' process has died, and no other call has reported that.
        """
        if self._is_running and not self._handle.is_foreign:
            self._forget()
            self._handle.clean_up("stop")

    @abstractmethod
    def _refresh(self) -> None:
        """Cache the addresses and node ids in this process, because a forked process can't call the child."""

    def _forget(self) -> None:
        """Mark this object as stopped, and clear its cached state."""
        self._is_running = False

    @property
    @abstractmethod
    def bootstrap_servers(self) -> str:
        """The addresses to give to clients."""

    @property
    def clock(self) -> RemoteClock:
        """The broker's clock: ``broker.clock.advance(days=8)``. The nodes of a cluster share one."""
        return self._clock

    @property
    def log(self) -> str:
        """The warnings and errors logged since `start`, including those of this process's other brokers."""
        self._handle.wait_for_log()
        return LOG.since(self._log_position)

    @overload
    def records(self, topic: str, *, isolation_level: IsolationLevel = ...) -> list[Record]: ...
    @overload
    def records(
        self, topic: str, *, isolation_level: IsolationLevel = ..., decode: bool | str
    ) -> list[Record[Any, Any]]: ...
    def records(
        self, topic: str, *, isolation_level: IsolationLevel = "read_committed", decode: bool | str = False
    ) -> list[Record[Any, Any]]:
        """A topic's readable records, sorted by partition and offset. Empty if the topic doesn't exist.

        As for a consumer, a partition ends where its first open transaction begins, and aborted records are left out.
        With ``isolation_level="read_uncommitted"``, all records are returned.

        With ``decode=True``, keys and values are decoded with the schemas in this broker's registry. For another
        registry, pass its URL. A key or value stays bytes if its schema is unknown, or doesn't fit.
        """
        return self._remote.records(topic, isolation_level=isolation_level, decode=decode)

    def aborted_records(self, topic: str) -> list[Record]:
        """The records of aborted transactions, which a ``read_committed`` consumer skips."""
        return self._remote.aborted_records(topic)

    def send(
        self,
        topic: str,
        value: object = None,
        *,
        key: bytes | str | None = None,
        headers: HeadersLike | None = None,
        partition: int | None = None,
        timestamp_ms: int | None = None,
        schema: Schema | None = None,
    ) -> client.RecordMetadata:
        """Send a record to a topic. Planned faults don't affect it. Raises a ClientError.

        The value is bytes, text, or None for a tombstone. A dict or a list is sent as JSON. With ``schema``, the value
        is encoded as in `SchemaSerializer`, and the schema is registered in this broker's registry.

        The record isn't compressed, so every client can read it. Its default timestamp is the real time, even if the
        test has frozen the clock.

        >>> broker.send("orders", b"42", key="customer-7")
        """
        data = encode_for_send(value, schema, topic, self)
        headers = encode_headers(headers)
        return self._remote.send(topic, data, key=key, headers=headers, partition=partition, timestamp_ms=timestamp_ms)

    def lag(self, group: str) -> int:
        """How many records of its topics a consumer group hasn't committed. Markers and aborted records don't count.

        A partition without a commit counts from its first record.
        For a share group, this is its backlog: the offsets that aren't accepted or given up.
        Raises LookupError if there is no such group, or if it doesn't read any topic yet.
        """
        return self._remote.lag(group)

    def _count_offsets(self, topic: str) -> int:
        return self._remote._count_offsets(topic)

    def _why_behind(self, group: str | None) -> str:
        return self._remote._why_behind(group)

    def wait_until_reading(self, group: str, *, timeout: float = 10) -> None:
        """Wait until a group's members fetch all their partitions. They then get each record that is sent later.

        The state ``Stable`` comes too early for that: a new consumer still has to look up where its partitions end.
        Raises AssertionError after ``timeout`` seconds, with what is missing.
        """
        with advising():
            self._remote.wait_until_reading(group, timeout=self._allow_for_delays(timeout))

    async def wait_until_reading_async(self, group: str, *, timeout: float = 10) -> None:
        """Like ``wait_until_reading``, but the event loop keeps running."""
        await InThread(partial(self.wait_until_reading, group, timeout=timeout))

    def assert_survives_crashes(
        self,
        command: Sequence[str | os.PathLike[str]],
        *,
        group: str | None,
        topic: str,
        record: Callable[[int], object],
        results: Callable[[], Iterable[object]],
        key: Callable[[int], bytes | str | None] | None = None,
        headers: Callable[[int], HeadersLike] | None = None,
        stall: Callable[[], AbstractContextManager[object]] | None = None,
        duplicates: bool = True,
        cwd: str | os.PathLike[str] | None = None,
        env: Mapping[str, str] | None = None,
        stall_for: float = 12,
        grace: float = 30,
        timeout: float = 45,
        stop_timeout: float = 10,
        kills: int = 10,
        seed: int | None = None,
        schema: Schema | None = None,
    ) -> None:
        """Start a service, keep it busy, kill it at the worst moments, and check that each input gets a result.

        It also stops the service with SIGTERM and Ctrl-C, or on Windows only with Ctrl-C. Each kill is logged.

        Raises AssertionError if an input is lost, or if the service doesn't start, read, write or commit.

        It works with both group protocols, transactions, share groups and ``assign``. The kills come before the first
        commit, at commits, during stalled output, at a Produce request, and at random. Ten random kills find a gap of
        half the service's time at least 99 times in 100.

        The results must be empty at the start, and ``results`` isn't called during a stall. Make ``stall_for`` longer
        than the service's write timeout too. In a coroutine, call this with ``asyncio.to_thread``.

        Args:
            command: Starts the service, which finds the broker in the variables that ``walrusmq run`` sets, such as
                ``KAFKA_BOOTSTRAP_SERVERS``.
            group: The service's consumer group or share group, or None if it has none.
            topic: The topic that it reads. It must be empty, and is created if it doesn't exist.
            record: Returns the value of input n, for n = 1, 2, 3 and so on. A dict is sent as JSON.
            results: Returns the n of each result that is stored so far, with repeats.
            key: Returns the key of input n. It chooses the partition, as in Kafka's Java producer.
            headers: Returns the headers of input n.
            stall: Returns a context manager in which no result can be stored, such as a lock on a table. Output to
                Kafka is stalled without it.
            duplicates: If false, a repeated result fails the test too.
            cwd: The service's working directory.
            env: Variables for the service, on top of the test's.
            stall_for: How many seconds a stall lasts. It must be longer than the service's commit interval.
            grace: How many seconds a result may come after the results of later inputs.
            timeout: How many seconds the service may take to begin reading, to store a result, or to commit.
            stop_timeout: How many seconds it gets to exit after a signal, before it is killed.
            kills: How many kills come at random moments. A fifth as many of each signal do.
            seed: Repeats the random moments of the test whose message has named it.
            schema: Encodes the values, as in `SchemaSerializer`. It is registered in this broker's registry, whose URL
                the service finds in ``SCHEMA_REGISTRY_URL``.
        """
        options = Options(
            group=group,
            topic=topic,
            record=record,
            serialize=None if schema is None else load_serializer(schema, self.schema_registry_url, topic),
            key=key,
            headers=headers,
            results=results,
            stall=stall,
            allows_duplicates=duplicates,
            stall_s=stall_for,
            grace_s=grace,
            timeout_s=self._allow_for_delays(timeout),
            stop_timeout_s=stop_timeout,
            random_kills=kills,
            seed=int.from_bytes(os.urandom(3)) if seed is None else seed,  # tests seed the module `random`
        )

        registry_url = None
        if schema is not None or REGISTRY_VARIABLE not in os.environ:  # the inputs may name another registry's schemas
            with suppress(ImportError):  # without its extra, the broker has no registry
                registry_url = self.schema_registry_url
        service = checked_command(
            command, cwd=cwd, env=env, bootstrap_servers=self.bootstrap_servers, registry_url=registry_url
        )

        test = CrashTest(handle_of(self._remote.supervisor(service, group=group, topic=topic)), options)
        test.run()

        for warning in test.warnings:
            warnings.warn(warning, stacklevel=2)

    def assert_at_least_once(
        self, group: str, *, topics: str | Iterable[str] | None = None, hold_for: float = HOLD_S, timeout: float = 30
    ) -> AtLeastOnce:
        """Check quickly that a service waits for its Kafka output before it commits. Use ``with`` or ``async with``.

        >>> with broker.assert_at_least_once("billing"):
        ...     broker.send("orders", b"42")

        The block begins once ``group`` reads. Send records in it that make the service write to Kafka. That output is
        held back for ``hold_for`` seconds, which must be longer than the service's commit interval, and then let
        through. ``topics`` chooses the output. A service that writes to several topics needs a check for each.

        Raises AssertionError if the group commits meanwhile, or if output follows its last commit. It also does if the
        service takes more than ``timeout`` seconds to begin reading or to write its output, or doesn't commit
        afterwards. A service can pass, and still lose records: `assert_survives_crashes` finds more.

        The service may run in the test's process. Its producer must keep retrying after ``NOT_ENOUGH_REPLICAS``. The
        check fails a safe service with an outbox, and can't follow one that uses ``assign``.
        """
        if topics is not None:
            topics = [topics] if isinstance(topics, str) else list(topics)
        timeout = self._allow_for_delays(timeout)
        check = AtLeastOnce(handle_of(self._remote.at_least_once(group, topics, hold_for=hold_for, timeout=timeout)))
        self._checks = [*(earlier for earlier in self._checks if not earlier.was_entered), check]
        return check

    def summary(self) -> str:
        """Summarise the topics and groups in one line."""
        return self._remote.summary()

    def create_topic(
        self, name: str, *, partitions: int | None = None, replication_factor: int | None = None, **configs: object
    ) -> None:
        """Create a topic, which can be used at once. ``replication_factor`` may exceed the number of nodes.

        ``configs`` are Kafka's, with underscores for dots: ``cleanup_policy="compact"``. Raises a BrokerError that
        says what is wrong with the topic.
        """
        self._remote.create_topic(name, partitions=partitions, replication_factor=replication_factor, **configs)

    @property
    def transactions(self) -> dict[str, str]:
        """The transactional ids, with Kafka's name for the state of each, such as ``Ongoing`` or ``CompleteCommit``."""
        return self._handle.attributes.transactions

    @property
    def groups(self) -> dict[str, Group]:
        """The consumer groups and share groups by name, with their members and offsets."""
        return self._handle.attributes.groups

    def client_config(
        self, library: str, user: str | None = None, *, password: str | None = None, mechanism: str | None = None
    ) -> dict[str, Any]:
        """What a client needs to connect: the addresses, TLS, and the login of ``user`` (by default the first).

        ``library`` is ``confluent-kafka`` or ``java`` for properties, and ``kafka-python``, ``aiokafka`` or
        ``walrusmq`` for keyword arguments. With TLS and no users, ``user`` gets a certificate: ``User:CN=alice``.

        >>> producer = Producer(broker.client_config("confluent-kafka", "alice"))
        """
        return with_ssl_context(self._remote.portable_config(library, user, password=password, mechanism=mechanism))

    @property
    def schema_registry_url(self) -> str:
        """The address of a schema registry with Confluent's API, which starts on first use.

        In a cluster, this is the URL of the first running node. Each node in ``brokers`` also has its own URL.
        """
        return _past_the_proxy(self._handle.attributes.schema_registry_url)

    @property
    def certificates(self) -> Certificates:
        """The files of ``tls=True``. Clients must trust ``certificates.ca``."""
        return self._handle.attributes.certificates

    def set_user(self, name: str, password: str) -> None:
        """Add a user, or change its password. `reset` doesn't undo that."""
        self._remote.set_user(name, password)

    def delete_user(self, name: str) -> None:
        """Remove a user, which also closes its connections. Raises LookupError if there is no such user."""
        self._remote.delete_user(name)

    def restart(self) -> None:
        """Restart with the same addresses and data. This also works after ``kill`` and ``shut_down``.

        A node of a cluster can't start without a majority. Then this returns at once, and the node starts when it can.
        """
        self._remote.restart()

    def kill(self) -> None:
        """Die as after SIGKILL: connections close, and requests in progress get no response.

        The data stays as it is. ``restart`` brings it back.
        """
        self._remote.kill()

    def shut_down(self) -> None:
        """Stop gracefully, as after SIGTERM. Unlike ``stop``, this keeps the data for ``restart``."""
        self._remote.shut_down()

    def lose_disk(self) -> None:
        """Die, and come back at the same address with an empty disk.

        One node of a cluster gets a new ``node_id``, and the other nodes copy the data back to it in the background.
        """
        self._remote.lose_disk()
        self._refresh()

    def pause(self) -> AbstractContextManager[None]:
        """Freeze until ``resume``, or the end of a ``with`` block. Connections stay open, and requests wait."""
        return undo_of(self._remote.pause())

    def resume(self) -> None:
        """Continue after ``pause``."""
        self._remote.resume()

    def reset(self) -> None:
        """Delete all topics, groups, schemas, quotas and planned faults, and abort open transactions.

        Clients stay connected. They may remember schemas by their ids, so old schema ids aren't reused.
        Raises AssertionError afterwards if a planned fault has never happened.
        """
        self._remote.reset()

    def fail(
        self,
        request: Request,
        *,
        error: str,
        times: int | None = 1,
        topic: str | None = None,
        partition: int | None = None,
        group: str | None = None,
        client_id: str | None = None,
    ) -> Fault:
        """Fail the next requests of this type with a Kafka error, without carrying them out.

        With ``times=None``, the fault lasts until it is cancelled, for example at the end of a ``with`` block.

        ``topic``, ``partition``, ``group`` and ``client_id`` aim the fault: it hits only requests that match all of
        them. A request's other topics and partitions are served. Raises ValueError if such requests name no such thing.

        ``OffsetFetch``, ``AddPartitionsToTxn``, ``ShareFetch`` and ``ShareAcknowledge`` fail as a whole. `delay` and
        `drop_connection` always affect the whole response. ``Produce`` and ``Fetch`` name no group, so use
        ``client_id``.

        With ``group.protocol=consumer``, faults for ``JoinGroup``, ``SyncGroup``, ``Heartbeat`` and ``LeaveGroup`` hit
        the ``ConsumerGroupHeartbeat`` that does the same job.

        >>> broker.fail("Produce", error="NOT_LEADER_OR_FOLLOWER", topic="invoices")
        """
        aim = {"topic": topic, "partition": partition, "group": group, "client_id": client_id}
        return RemoteFault(self._remote.fail(request, error=error, times=times, **aim))

    def delay(
        self,
        request: Request,
        seconds: float,
        *,
        times: int | None = 1,
        topic: str | None = None,
        partition: int | None = None,
        group: str | None = None,
        client_id: str | None = None,
    ) -> Fault:
        """Serve the next requests of this type, but delay their responses by ``seconds``. Aim it like `fail`."""
        aim = {"topic": topic, "partition": partition, "group": group, "client_id": client_id}
        return RemoteFault(self._remote.delay(request, seconds, times=times, **aim))

    def drop_connection(
        self,
        request: Request = "Produce",
        *,
        after: Literal["request", "append"] = "request",
        times: int | None = 1,
        topic: str | None = None,
        partition: int | None = None,
        group: str | None = None,
        client_id: str | None = None,
    ) -> Fault:
        """Close the connection instead of responding to the next requests of this type. Aim it like `fail`.

        With ``after="request"``, the request isn't carried out. With ``after="append"``, it is, and only the response
        is lost.
        """
        aim = {"topic": topic, "partition": partition, "group": group, "client_id": client_id}
        return RemoteFault(self._remote.drop_connection(request, after=after, times=times, **aim))

    def expire_session(self, member: Member) -> None:
        """Remove a member from its group, as if its session had timed out.

        >>> broker.expire_session(broker.groups["billing"].members[0])
        """
        self._remote.expire_session(member)

    def rebalance(self, group: str) -> None:
        """Make all members of a consumer group rejoin. Raises LookupError if there is no such group."""
        self._remote.rebalance(group)

    def redeliver(self, group: str, count: int | None = 1, *, timeout: float = 10) -> list[Record]:
        """Give a running consumer group the last ``count`` records of each partition again, or with None all records.

        This first waits up to ``timeout`` seconds until the group has caught up. It returns the records at once, and
        the members get them after their next heartbeat. `wait_until_caught_up` waits until they are handled again.

        Raises LookupError if the group has read nothing, and BrokerError if a member can't follow.
        """
        with advising():
            return self._remote.redeliver(group, count, timeout=self._allow_for_delays(timeout))

    async def redeliver_async(self, group: str, count: int | None = 1, *, timeout: float = 10) -> list[Record]:
        """Like ``redeliver``, but the event loop keeps running."""
        return await InThread(partial(self.redeliver, group, count, timeout=timeout))

    def expire_locks(self, group: str, record: Record | None = None) -> int:
        """End a share group's lock on a record, or all of the group's locks, as if they had expired.

        Returns the number of records. Raises LookupError if the group holds no such lock.

        >>> broker.expire_locks("workers", job)
        """
        if record is not None:  # its key and value may be objects that only this process knows
            record = Record(record.topic, record.partition, record.offset, 0, None, None)
        return self._remote.expire_locks(group, record)

    def delivery_counts(self, group: str, topic: str, partition: int = 0) -> dict[int, int]:
        """A share group's delivery counts by offset, for the records that were delivered but aren't finished."""
        return self._remote.delivery_counts(group, topic, partition)

    def time_out_transaction(self, transactional_id: str) -> None:
        """Abort an open transaction now, as if its timeout had passed. Raises LookupError if there is none.

        A transaction opens with its first record, so flush first.
        """
        self._remote.time_out_transaction(transactional_id)

    def fence_producer(self, transactional_id: str) -> None:
        """Fence the producer with this id, as a newer producer would. Its open transaction is aborted."""
        self._remote.fence_producer(transactional_id)

    def lose_commit_response(self, *, times: int | None = 1, client_id: str | None = None) -> Fault:
        """Commit the next transactions, but close the connection instead of responding. Aborts aren't affected.

        A client repeats its commit. With ``times=None``, it gets no answer until the fault is cancelled.
        """
        return RemoteFault(self._remote.lose_commit_response(times=times, client_id=client_id))

    def roll_over(self, topic: str) -> None:
        """Begin a new segment in each partition of a topic."""
        self._remote.roll_over(topic)

    def compact(self) -> None:
        """Compact all topics with ``cleanup.policy=compact``, up to their last records."""
        self._remote.compact()

    def apply_retention(self) -> None:
        """Remove the records that exceed their topic's retention time or size, and the offsets that have expired."""
        self._remote.apply_retention()


def warn_of_data_dir(settings: Mapping[str, object]) -> None:
    """Warn that the setting ``data_dir`` is ignored, if the test has passed it."""
    if "data_dir" in settings or "data.dir" in settings:
        logger.warning("data_dir is ignored: a test broker has a temporary folder. `walrusmq serve` keeps its data")


def _past_the_proxy(url: str) -> str:
    """Replace 127.0.0.1 with ``localhost`` if ``NO_PROXY`` lists only the name, so that clients bypass the proxy."""
    exempt = (os.environ.get("no_proxy") or os.environ.get("NO_PROXY", "")).replace(",", " ").split()
    return url.replace("//127.0.0.1:", "//localhost:") if "localhost" in exempt and "127.0.0.1" not in exempt else url
