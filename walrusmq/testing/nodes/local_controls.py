"""Implements the methods of `Controls` in the process where the nodes run.

Each node runs in a `Host`, which has its own thread. A method works by running a coroutine, called a *question*, in the
thread of the right node, such as a partition's leader.
"""

import time
from abc import abstractmethod
from collections import defaultdict
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from typing import Any, Literal, Self

from walrusmq.broker.coordination.records import partition_for
from walrusmq.broker.groups.share.share_state import ShareState
from walrusmq.broker.handlers.context import Services
from walrusmq.broker.metadata.image import TopicImage
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, SCHEMAS_TOPIC, TRANSACTIONS_TOPIC, is_internal
from walrusmq.broker.node import Node
from walrusmq.certificates import Certificates
from walrusmq.client.metadata import TopicPartition
from walrusmq.client.records import Record
from walrusmq.protocol.errors import CoordinatorLoadInProgress, NotCoordinator, NotLeaderOrFollower
from walrusmq.protocol.gaps import count_between
from walrusmq.runtime.timing import clocks
from walrusmq.segments.leader.partition import Partition
from walrusmq.testing.at_least_once.commit_check import CommitCheck
from walrusmq.testing.at_least_once.offset_lookups import Lookup
from walrusmq.testing.crashes.status import Command
from walrusmq.testing.crashes.supervisor import Supervisor
from walrusmq.testing.faults import injection
from walrusmq.testing.faults.aims import RequestFilter
from walrusmq.testing.faults.planned_fault import Fault, Request, Undo
from walrusmq.testing.nodes.host import Host
from walrusmq.testing.nodes.network import Network, in_parallel
from walrusmq.testing.polling import POLL_S
from walrusmq.testing.results import Group, Member, with_ssl_context
from walrusmq.testing.state import maintenance, shares
from walrusmq.testing.state.contents import OWN_CLIENT_ID, Span, View, no_group
from walrusmq.testing.state.groups import (
    delete_group_configs,
    delete_groups,
    empty_group,
    expire_session,
    groups_in,
    rebalance,
)
from walrusmq.testing.state.readers import Readers
from walrusmq.testing.state.records import count_offsets, decode_reads, read_partition, span_of
from walrusmq.testing.state.topics import create_topic, delete_quotas, delete_topics, plain_configs
from walrusmq.testing.state.transactions import abort_transactions, fence, time_out, transactions_in
from walrusmq.testing.state.watchable import Watchable
from walrusmq.testing.strict.delays import delays_named

__tracebackhide__ = True


FAILOVER_TIMEOUT_S = 30.0
"""How long a call waits for a new leader or controller. That takes a few seconds unless the machine is busy."""

type Wanted = Callable[[TopicImage, int], bool]
"""Chooses partitions, by their topic and index."""
type Question[T] = Callable[[Services, Partition], Awaitable[T]]
"""Runs on a partition's leader."""


class LocalControls(Watchable):
    """What `LocalBroker` and `LocalCluster` share. `Controls` describes the public methods."""

    _hosts: Sequence[Host]
    _network: Network
    """The network of the whole cluster, even if this object is only one of its nodes."""
    _is_checking = False

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        self.stop()
        self.check_faults(has_failed=error_type is not None)

    @abstractmethod
    def start(self) -> None:
        """Start the nodes, and return once clients can connect."""

    @abstractmethod
    def stop(self) -> None:
        """Stop the nodes, and remove their data."""

    @abstractmethod
    def check_faults(self, *, has_failed: bool) -> None:
        """Drop the planned faults. Raise for those that ``assert_faults_used`` demands, unless the test has failed."""

    @property
    def is_open(self) -> bool:
        """Whether it was started and not stopped. Its nodes may be down."""
        return any(host.thread is not None for host in self._hosts)

    @property
    @abstractmethod
    def chosen_ports(self) -> set[int]:
        """The client ports that the test has asked for."""

    @abstractmethod
    def _open_hosts(self) -> Sequence[Host]:
        """The hosts that have a disk. Raises RuntimeError if the broker or cluster isn't running."""

    @abstractmethod
    def _hosts_that_are_on(self) -> Sequence[Host]:
        """The hosts that a fault can hit. Raises RuntimeError if there is none."""

    @abstractmethod
    def _ask[T](self, question: Callable[[Node], Coroutine[Any, Any, T]]) -> T:
        """Run a coroutine on a node that knows the latest metadata, and return its result."""

    @abstractmethod
    def _leaders(self, wanted: Wanted) -> Mapping[TopicPartition, Host | None]:
        """The host that leads each wanted partition, or None during a failover."""

    def create_topic(
        self, name: str, *, partitions: int | None = None, replication_factor: int | None = None, **configs: object
    ) -> None:
        named = plain_configs(name, configs)
        self._ask(lambda node: create_topic(node.services, name, partitions, replication_factor, named))
        self._show_topics(name)

    def _records(self, topic: str, view: View) -> list[Record]:
        self._settle_replication()
        reads = self._ask_leaders(lambda _, partition: read_partition(partition, view), of_topic(topic))
        return [record for partition in sorted(reads) for record in decode_reads(partition, reads[partition], view)]

    def _count_offsets(self, topic: str) -> int:
        self._settle_replication()
        return sum(self._ask_leaders(count_offsets, of_topic(topic)).values())

    @property
    def transactions(self) -> dict[str, str]:
        states: dict[str, str] = {}
        for in_partition in self._ask_leaders(transactions_in, of_topic(TRANSACTIONS_TOPIC)).values():
            states |= in_partition
        return dict(sorted(states.items()))

    @property
    def groups(self) -> dict[str, Group]:
        found = self._ask_leaders(groups_in, of_topic(OFFSETS_TOPIC))
        return dict(sorted((group.name, group) for groups in found.values() for group in groups))

    def _spans(self) -> dict[TopicPartition, Span]:
        self._settle_replication()
        return self._ask_leaders(span_of, lambda topic, _: not is_internal(topic.name))

    def client_config(
        self, library: str, user: str | None = None, *, password: str | None = None, mechanism: str | None = None
    ) -> dict[str, Any]:
        return with_ssl_context(self.portable_config(library, user, password=password, mechanism=mechanism))

    def portable_config(
        self, library: str, user: str | None, *, password: str | None, mechanism: str | None
    ) -> dict[str, Any]:
        """Like ``client_config``, with `TlsFiles` in place of an ``SSLContext``."""
        return self._open_hosts()[0].security.client_config(library, self.bootstrap_servers, user, password, mechanism)

    @property
    def schema_registry_url(self) -> str:
        hosts = self._open_hosts()
        urls = {host: host.registry_url() for host in self._network.hosts if host.thread is not None}
        return urls[next((host for host in hosts if host.is_awake), hosts[0])]

    @property
    def certificates(self) -> Certificates:
        return self._open_hosts()[0].security.certificates()

    def set_user(self, name: str, password: str) -> None:
        self._ask(partial(self._open_hosts()[0].security.set_user, name=name, password=password))

    def delete_user(self, name: str) -> None:
        self._ask(partial(self._open_hosts()[0].security.delete_user, name=name))

    def restart(self) -> None:
        hosts = self._open_hosts()
        self._settle_markers()
        in_parallel(Host.shut_down, hosts)
        self._network.start(hosts)

    def kill(self) -> None:
        self._settle_markers()
        self._network.kill(self._hosts_that_are_on())

    def shut_down(self) -> None:
        self._settle_markers()
        in_parallel(Host.shut_down, self._hosts_that_are_on())

    def lose_disk(self) -> None:
        hosts = self._open_hosts()
        self._settle_markers()
        self._network.kill(hosts)
        in_parallel(Host.wipe, hosts)
        self._network.start(hosts)

    def pause(self) -> AbstractContextManager[None]:
        self._settle_markers()
        threads = [thread for host in self._hosts_that_are_on() if not (thread := host.own_thread()).is_paused]
        for thread in threads:
            thread.pause()
        return Undo(*(thread.resume for thread in threads))

    def resume(self) -> None:
        for host in self._hosts:
            if host.thread is not None:
                host.thread.resume()

    def reset(self) -> None:
        try:
            self.check_faults(has_failed=False)
        finally:
            self._empty()

    def _empty(self) -> None:
        for host in self._open_hosts():
            host.forget_faults()
        self._ask_leaders(abort_transactions, of_topic(TRANSACTIONS_TOPIC))

        # Delete the configs before the groups, because a share consumer sets them again when it rejoins.
        self._ask(lambda node: delete_group_configs(node.services))
        watchers = [host.removed_members for host in self._network.hosts]
        self._ask_leaders(partial(delete_groups, watchers), of_topic(OFFSETS_TOPIC))

        self._ask(lambda node: delete_quotas(node.services))
        self._keep_schema_ids()
        self._ask(lambda node: delete_topics(node.services))
        self._show_topics()

    def _keep_schema_ids(self) -> None:
        async def highest(node: Node) -> dict[str, int]:
            if node.registry.coordinator.started is not None:
                await node.registry.coordinator.started.shards.wait_for_load(SCHEMAS_TOPIC)
            return {context: number for shard in node.registry.shards for context, number in shard.highest_ids.items()}

        async def keep(node: Node) -> None:
            node.registry.ids_before_reset |= ids

        hosts = [
            host
            for host in self._network.hosts
            if host.is_awake and host.node and host.node.registry.coordinator.started
        ]
        ids = {context: number for host in hosts for context, number in host.ask(highest).items()}
        for host in hosts:
            host.ask(keep)

    def fail(self, request: Request, *, error: str, times: int | None = 1, **aim: Any) -> Fault:
        return self._plan(injection.refusal(request, error, times, RequestFilter(**aim)))

    def delay(self, request: Request, seconds: float, *, times: int | None = 1, **aim: Any) -> Fault:
        return self._plan(injection.delay(request, seconds, times, RequestFilter(**aim)))

    def drop_connection(
        self,
        request: Request = "Produce",
        *,
        after: Literal["request", "append"] = "request",
        times: int | None = 1,
        **aim: Any,
    ) -> Fault:
        return self._plan(injection.lost_connection(request, after, times, RequestFilter(**aim)))

    def wait_until_reading(self, group: str, *, timeout: float = 10) -> None:
        readers = Readers(self, group)
        with self._watching(readers):
            readers.wait(timeout)

    def at_least_once(self, group: str, topics: list[str] | None, *, hold_for: float, timeout: float) -> CommitCheck:
        """The check behind ``assert_at_least_once``. It hasn't begun yet."""
        return CommitCheck(self, group, topics, hold_for, timeout)

    def supervisor(self, command: Command, *, group: str | None, topic: str) -> Supervisor:
        """This process's part of ``assert_survives_crashes``. It isn't open yet."""
        return Supervisor(self, command, group=group, topic=topic)

    @contextmanager
    def _only_check(self) -> Iterator[None]:
        """Keep other checks for lost records out, until the end of the ``with`` block."""
        if self._is_checking:
            raise RuntimeError("checks would hold back each other's output: run them one after the other")

        self._is_checking = True
        try:
            yield
        finally:
            self._is_checking = False

    @contextmanager
    def _watching(self, watcher: injection.Watcher) -> Iterator[None]:
        """Show each request of every node to a watcher, until the end of the ``with`` block."""
        hosts = self._open_hosts()
        if len(hosts) < len(self._network.hosts):
            raise RuntimeError("a group's clients use all nodes: call this on the cluster, not on one of its nodes")
        if external := self._network.external_nodes():
            raise RuntimeError(
                f"this call needs all nodes in brokers, but node {min(external)} has joined from outside"
            )
        for host in hosts:
            host.plan.watchers.append(watcher)
        try:
            yield
        finally:
            for host in hosts:
                host.plan.watchers.remove(watcher)

    def _end_waiting_fetches(self) -> None:
        """Answer the fetches that wait for records."""

        async def end(node: Node) -> None:
            for fetch in list(node.services.fetches.waiting):
                fetch.end()

        self._ask_each(end)

    def _offset_lookups(self) -> set[Lookup]:
        """The ListOffsets requests that the nodes remember."""
        return {lookup for host in self._open_hosts() for lookup in host.offset_lookups.seen.copy()}

    def expire_session(self, member: Member) -> None:
        self._ask_coordinator(member.group, lambda node, _: expire_session(node, member))

    def _empty_group(self, group: str) -> None:
        """Remove all members of a group, even those that are still joining. Raises LookupError."""
        self._ask_coordinator(group, lambda node, _: empty_group(node, group))

    def rebalance(self, group: str) -> None:
        self._ask_coordinator(group, lambda node, _: rebalance(node, group))

    def redeliver(self, group: str, count: int | None = 1, *, timeout: float = 10) -> list[Record]:
        from walrusmq.client import Admin

        if count is not None and (type(count) is not int or count < 1):
            raise ValueError(f"count must be at least 1, or None for all records, not {count!r}")
        if (found := self.groups.get(group)) is not None and found.is_share_group:
            raise LookupError(f"{group!r} is a share group: use expire_locks to deliver a record again")

        self.wait_until_caught_up(group, timeout=timeout)
        chosen = self._committed_records(self.groups[group])
        if not chosen:
            raise LookupError(f"the group {group!r} hasn't read any record yet")
        if count is not None:
            chosen = {partition: records[-count:] for partition, records in chosen.items()}

        servers = self._servers_for(OFFSETS_TOPIC)
        offsets = {partition: records[0].offset for partition, records in chosen.items()}

        async def reset() -> None:
            async with Admin(servers, client_id=OWN_CLIENT_ID) as admin:
                await admin.reset_group(group, offsets, live=True)

        self._run(reset)
        return [record for records in chosen.values() for record in records]

    def _committed_records(self, group: Group) -> dict[TopicPartition, list[Record]]:
        committed: dict[TopicPartition, list[Record]] = defaultdict(list)
        for topic in sorted(group.topics):
            for record in self.records(topic):
                partition = TopicPartition(record.topic, record.partition)
                if record.offset < group.offsets.get(partition, 0):
                    committed[partition].append(record)
        return committed

    def expire_locks(self, group: str, record: Record | None = None) -> int:
        self._check_is_share_group(group)

        wanted = any_partition if record is None else of_partition(record.topic, record.partition)
        question = partial(shares.expire_locks, group, None if record is None else record.offset)
        if not (count := sum(self._ask_leaders(question, wanted).values())):
            what = "any record" if record is None else f"offset {record.offset} of {record.topic}-{record.partition}"
            raise LookupError(f"no member of {group!r} holds {what}")
        return count

    def delivery_counts(self, group: str, topic: str, partition: int = 0) -> dict[int, int]:
        self._check_is_share_group(group)
        topic_partition = TopicPartition(topic, partition)
        found = self._ask_leaders(partial(shares.live_counts, group), of_partition(*topic_partition))
        if topic_partition not in found:
            raise LookupError(f"there is no partition {topic_partition}")
        counts = found[topic_partition]
        return shares.stored_counts(self._share_states(group).get(topic_partition)) if counts is None else counts

    def _backlog(self, group: Group) -> int:
        states = self._share_states(group.name)
        return sum(
            states[partition].lag(*span) if partition in states else count_between(*span)
            for partition, span in self._spans().items()
            if partition.topic in group.topics
        )

    def _share_states(self, group: str) -> dict[TopicPartition, ShareState]:
        """A share group's stored progress in each partition."""

        async def states(node: Services, _: Partition) -> dict[TopicPartition, ShareState]:
            return shares.stored_states(node, node.groups().group(group))

        return next(iter(self._ask_leaders(states, of_group(group)).values()), {})

    def _check_is_share_group(self, name: str) -> None:
        if name not in (groups := self.groups):
            raise no_group(name, groups)
        if not groups[name].is_share_group:
            raise LookupError(f"{name!r} is a consumer group, and only share groups have locks and delivery counts")

    def time_out_transaction(self, transactional_id: str) -> None:
        self._ask_transaction_coordinator(transactional_id, lambda node, _: time_out(node, transactional_id))

    def fence_producer(self, transactional_id: str) -> None:
        self._ask_transaction_coordinator(transactional_id, lambda node, _: fence(node, transactional_id))

    def lose_commit_response(self, *, times: int | None = 1, client_id: str | None = None) -> Fault:
        return self._plan(injection.lost_commit_response(times, RequestFilter(client_id=client_id)))

    def roll_over(self, topic: str) -> None:
        self._wait_for_leaders(of_topic(topic))
        self._ask(lambda node: maintenance.roll_over(node.services, topic))

    def compact(self) -> None:
        self._ask_leaders(maintenance.seal_compacted, any_partition)
        self._ask_leaders(maintenance.check_segments_are_local, any_partition)
        self._ask_each(lambda node: node.partitions.cleaner.compact_all())

    def apply_retention(self) -> None:
        self._settle_replication()
        self._ask_leaders(maintenance.trim_to_size, any_partition)
        self._ask_leaders(maintenance.seal_expired, any_partition)
        self._wait_for_leaders(any_partition)
        self._ask_each(lambda node: node.partitions.retention.apply())
        self._ask_each(lambda node: maintenance.expire_offsets(node.services))

    def choose_delays(self, names: Sequence[str]) -> None:
        """Change the delays of the running nodes."""
        for host in self._hosts:
            host.strictness.choose(delays_named(names))
            host.follow_strictness()

    def _show_topics(self, *names: str) -> None:
        """What the kit has done to topics shows at once, although a strict broker shows its clients' changes late."""
        for host in self._hosts:
            host.strictness.show_topics(*names)

    def _settle_markers(self) -> None:
        """The kit sees every transaction that has ended, although a strict broker writes its markers late.

        That includes a look after a fault, so those call this first.
        """
        for host in self._hosts:
            host.strictness.markers.settle()

    def _settle_replication(self) -> None:
        """The kit sees every acknowledged record, although a strict cluster replicates some late."""
        for host in self._hosts:
            host.strictness.replication.settle()

    def _plan(self, fault: Fault) -> Fault:
        """Add the same fault to every node, so that ``times`` counts the requests to all nodes together."""
        self._hosts_that_are_on()
        for host in self._hosts:
            host.plan.faults.append(fault)
        return fault

    def _ask_each(self, question: Callable[[Node], Coroutine[Any, Any, None]]) -> None:
        for host in self._network.serving():
            if host in self._hosts:
                host.ask(question)

    def _ask_coordinator(self, group: str, question: Question[None]) -> None:
        if group not in (groups := self.groups):
            raise no_group(group, groups)
        self._ask_leaders(question, of_group(group))

    def _ask_transaction_coordinator(self, name: str, question: Question[None]) -> None:
        if name not in (known := self.transactions):
            raise LookupError(f"there is no transactional id {name!r}; there are: {', '.join(known) or 'none'}")
        self._ask_leaders(question, of_key(TRANSACTIONS_TOPIC, name))

    def _wait_for_leaders(self, wanted: Wanted) -> dict[TopicPartition, int]:
        """Wait until these partitions have leaders that serve, and return the leaders' node ids."""

        async def own_id(node: Services, _: Partition) -> int:
            return node.me.node_id

        return self._ask_leaders(own_id, wanted)

    def _ask_leaders[T](self, question: Question[T], wanted: Wanted) -> dict[TopicPartition, T]:
        """Ask the leader of each partition. While a partition moves or fails over, wait for its next leader."""
        self._settle_markers()

        answers: dict[TopicPartition, T] = {}
        ends_s = clocks.steady_s() + FAILOVER_TIMEOUT_S
        while True:
            leaders = self._leaders(wanted)
            by_host: dict[Host, list[TopicPartition]] = defaultdict(list)
            for partition, host in leaders.items():
                if host is not None and partition not in answers:
                    by_host[host].append(partition)

            for host, partitions in by_host.items():
                answers |= host.ask(partial(_answers, question, partitions))

            missing = [partition for partition in leaders if partition not in answers]
            if not missing:
                return answers
            if clocks.steady_s() > ends_s:
                raise TimeoutError(f"{named(missing[0])} has no leader that answers after {FAILOVER_TIMEOUT_S:g} s")
            time.sleep(POLL_S)


def any_partition(topic: TopicImage, index: int) -> bool:
    """Choose all partitions."""
    return True


def of_topic(name: str) -> Wanted:
    """Choose a topic's partitions."""
    return lambda topic, _: topic.name == name


def of_partition(name: str, number: int) -> Wanted:
    """Choose one partition."""
    return lambda topic, index: (topic.name, index) == (name, number)


def of_group(name: str) -> Wanted:
    """Choose the partition that stores a group."""
    return of_key(OFFSETS_TOPIC, name)


def of_key(state_topic: str, key: str) -> Wanted:
    """Choose the partition that stores a group or a transactional id."""
    return lambda topic, index: topic.name == state_topic and index == partition_for(key, len(topic.partitions))


def named(topic_partition: TopicPartition) -> str:
    """A partition's name in messages."""
    return f"{topic_partition.topic}/{topic_partition.partition}"


async def _answers[T](
    question: Question[T], partitions: Sequence[TopicPartition], node: Node
) -> dict[TopicPartition, T]:
    """The answers for those of the partitions that this node leads, and is ready to serve."""
    answers = {}
    for topic_partition in partitions:
        if (partition := node.led.get(*topic_partition)) is not None:
            try:
                answers[topic_partition] = await question(node.services, partition)
            except NotLeaderOrFollower, NotCoordinator, CoordinatorLoadInProgress:
                continue  # the caller asks again
    return answers
