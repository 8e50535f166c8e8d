"""A shard of the group coordinator with simulated I/O, and realistic consumers of both group protocols."""

import itertools
import struct
from collections import deque
from types import SimpleNamespace

from support.metadata.image_commands import Applied, create, register, topic_id

from walrusmq.broker.coordination.effects import NO_PRODUCER_ID, Alarm, Reply, Work, Write
from walrusmq.broker.groups.assigned.consumer_rules import ConsumerRules
from walrusmq.broker.groups.classic.classic_group import ClassicGroup
from walrusmq.broker.groups.consumer import classic_requests, consumer_requests
from walrusmq.broker.groups.consumer.consumer_group import ConsumerGroup
from walrusmq.broker.groups.members import GroupLimits
from walrusmq.broker.groups.offsets import GROUP_RECORDS
from walrusmq.broker.groups.shard import GroupShard
from walrusmq.broker.metadata.commands import DeleteTopic
from walrusmq.broker.settings import Settings
from walrusmq.protocol.codec import codec
from walrusmq.protocol.errors import CoordinatorNotAvailable, ErrorCode, GroupIdNotFound, KafkaError
from walrusmq.protocol.messages.consumer_group_heartbeat import ConsumerGroupHeartbeatRequest, TopicPartitions
from walrusmq.protocol.messages.consumer_protocol import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    TopicPartition,
)
from walrusmq.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from walrusmq.protocol.messages.join_group import JoinGroupRequest, JoinGroupRequestProtocol
from walrusmq.protocol.messages.sync_group import SyncGroupRequest, SyncGroupRequestAssignment
from walrusmq.runtime.timing.time_slicer import run_to_end

GROUP, HOST = "g", "/host"
SESSION_MS, REBALANCE_MS = 45_000, 20_000
_FENCED = (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.GROUP_ID_NOT_FOUND)


class World:
    """Runs the shard. Writes and long work wait until a test releases them. A reply's ``to`` is its callback."""

    def __init__(self, *sizes: int, limits: GroupLimits | None = None, **settings: object) -> None:
        self.applied = Applied(register())
        self.image = self.applied.image
        self.rules = ConsumerRules(self.image, Settings(**settings), lambda *_: True)
        self.limits = limits or GroupLimits()
        self.now_ms, self.alarm_ms, self.rebalances = 1000, None, 0
        self.log, self.writes, self.works, self.clients = [], deque(), [], []
        self.numbers = itertools.count(1)
        self.shard = self._loaded()
        for number, size in enumerate(sizes, 1):
            self.create(number, size)

    @property
    def group(self):
        return self.shard.groups.get(GROUP)

    def create(self, number: int, size: int) -> None:
        self.rules.topics.add(self.applied.apply(create(number, size)).name)

    def delete(self, number: int) -> None:
        self.rules.topics.add(self.applied.apply(DeleteTopic(topic_id=topic_id(number))).name)

    def act(self) -> None:
        if self.group is not None:
            self.shard.collect_effects(self.group)
        self._drain()

    def _drain(self) -> None:
        while self.shard.effects:
            match effect := self.shard.effects.popleft():
                case Reply(to, response):
                    to(response)
                case Write():
                    self.writes.append(effect)
                case Work(steps):
                    self.works.append(steps)
                case Alarm(_, at_ms):
                    self.alarm_ms = at_ms and min(at_ms, self.alarm_ms or at_ms)

    def work(self, place: int = 0, steps: int = 10**9) -> None:
        if sum(1 for _ in itertools.islice(self.works[place], steps)) < steps:
            del self.works[place]
        self._drain()

    def store(self, refusal: KafkaError | None = None) -> None:
        write = self.writes.popleft()
        if refusal is None:
            self._append(write)
        write.written(refusal or len(self.log), self.now_ms)
        self._drain()

    def time_out(self) -> None:
        if self.writes[0].timed_out is not None:
            self.writes[0].timed_out(CoordinatorNotAvailable("slow"), self.now_ms)
            self._drain()

    def finish(self, refusal: KafkaError | None = None) -> None:
        """Go on until nothing is left to do."""
        while self.works or self.writes:
            self.work() if self.works else self.store(refusal)

    def wait(self, ms: int) -> None:
        self.now_ms += ms
        if self.alarm_ms is not None and self.alarm_ms <= self.now_ms:
            self.alarm_ms = None
            self.shard.tick(GROUP, self.now_ms)
            self._drain()

    def restart(self, surviving_writes: int = 0) -> None:
        """The next coordinator loads the log after compaction."""
        for write in itertools.islice(self.writes, surviving_writes):
            self._append(write)
        self.unload()
        last = {record.key: place for place, record in enumerate(self.log)}
        self.log = [record for place, record in enumerate(self.log) if last[record.key] == place]
        for client in self.clients:
            client.disconnect()
        self.shard = self._loaded()
        self.act()

    def unload(self) -> None:
        run_to_end(self.shard.unload())
        assert self.limits.memory.used == 0, "memory wasn't given back"
        self.writes, self.works, self.alarm_ms = deque(), [], None

    def heartbeat(self, request: ConsumerGroupHeartbeatRequest, to, client=None) -> None:
        try:
            consumer_requests.check_heartbeat(request, self.rules.assignors)
            group = self.group if request.member_epoch else self.shard.consumer_group_to_join(GROUP, HOST)
            if not isinstance(group, ConsumerGroup):
                raise GroupIdNotFound(GROUP)
        except KafkaError as error:
            to(consumer_requests.refused_heartbeat(error))
            return
        consumer_requests.heartbeat(
            group, request, client or consumer_requests.Client("c", HOST, None), to, self.now_ms
        )
        self.act()

    def classic(self, request, to) -> None:
        group = self.group
        if group is None:
            group = self.shard.make(GROUP, HOST, self.now_ms)
        elif isinstance(group, ConsumerGroup) and group.is_empty and isinstance(request, JoinGroupRequest):
            group = self.shard.make_classic(group, HOST, self.now_ms)
        kind = ClassicGroup if isinstance(group, ClassicGroup) else classic_requests
        if isinstance(request, JoinGroupRequest):
            kind.join(group, request, f"classic-{next(self.numbers)}", True, "c", HOST, to, self.now_ms)
        elif isinstance(request, SyncGroupRequest):
            kind.sync(group, request, to, self.now_ms)
        elif kind is classic_requests:
            kind.heartbeat(group, request, to, self.now_ms)
        else:
            try:
                group.heartbeat(request.member_id, None, request.generation_id, self.now_ms)
                to(HeartbeatResponse())
            except KafkaError as error:
                to(HeartbeatResponse(error_code=error.code))
        self.act()

    def _append(self, write: Write) -> None:
        self.log += [GROUP_RECORDS.encode(record, 0, 0) for record in write.records]

    def _loaded(self) -> GroupShard:
        shard = GroupShard(0, self.rules, self.limits, self._rebalanced, self.now_ms)
        for offset, record in enumerate(self.log):
            shard.replay(GROUP_RECORDS.decode(record), offset, NO_PRODUCER_ID)
        run_to_end(shard.loaded(self.now_ms))
        return shard

    def _rebalanced(self) -> None:
        self.rebalances += 1


class Client:
    """A consumer with at most one request in flight. Partitions are pairs of a topic's id and an index."""

    def __init__(self, world: World, names: list[str]) -> None:
        self.world, self.names = world, names
        self.client_id, self.host = "c", HOST
        self.member_id, self.epoch, self.owned = "", 0, set()
        self.awaited = None
        self.commits = {}
        """The epoch at which this client could commit each partition that no other client has owned since."""
        self.late_commits = []
        world.clients.append(self)

    def disconnect(self) -> None:
        self.awaited = None

    def wants(self, name: str) -> bool:
        return name in self.names

    def _ask(self, send, request, handle) -> None:
        token = self.awaited = object()

        def answered(response) -> None:
            if self.awaited is token:
                self.awaited = None
                handle(response)

        send(request, answered)

    def _acquire(self, partitions: set) -> None:
        """Start to own partitions. Only a client that the group has removed may also claim them."""
        taken = partitions - self.owned
        for other in self.world.clients:
            if other is not self and taken & other.owned:
                assert other.member_id not in self.world.group.members, "a partition has two owners"
                other.owned = set()
            for partition in taken & other.commits.keys() if other is not self else ():
                other.late_commits.append((other.member_id, other.commits.pop(partition), partition))
        self.owned |= partitions
        self.commits |= dict.fromkeys(taken, self.epoch)


class Consumer(Client):
    """A member with the consumer protocol."""

    def __init__(self, world: World, names: list[str], pattern: str = "", viewer=None, **joining: object) -> None:
        super().__init__(world, names)
        self.member_id, self.pattern, self.viewer, self.joining = f"m{next(world.numbers)}", pattern, viewer, joining
        self.told, self.reported, self.response = set(), None, None
        self.connection = SimpleNamespace(is_closing=False)

    def disconnect(self) -> None:
        self.awaited = self.reported = None
        self.connection.is_closing = True
        self.connection = SimpleNamespace(is_closing=False)

    def wants(self, name: str) -> bool:
        return name in self.names or bool(self.pattern)

    def step(self, *, gives_up: bool = True, **changes: object) -> None:
        if gives_up:
            self.owned &= self.told
        fields = {"group_id": GROUP, "member_id": self.member_id, "member_epoch": self.epoch}
        if self.reported is None:
            fields |= {"subscribed_topic_names": self.names, "subscribed_topic_regex": self.pattern}
            fields |= {"rebalance_timeout_ms": REBALANCE_MS, **self.joining}
        if self.reported != self.owned:
            fields["topic_partitions"] = [TopicPartitions(topic_id=topic, partitions=[at]) for topic, at in self.owned]
        self.reported = set(self.owned)
        request = ConsumerGroupHeartbeatRequest(**fields | changes)
        client = consumer_requests.Client(self.client_id, self.host, self.viewer, self.connection)
        self._ask(lambda *both: self.world.heartbeat(*both, client), request, self._heard)

    def beat(self, **changes: object):
        """Send one heartbeat without faults or delays, and return the response."""
        self.step(**changes)
        self.world.finish()
        return self.response

    def leave(self, epoch: int = -1) -> None:
        self.world.clients.remove(self)
        self.step(member_epoch=epoch, instance_id=self.joining.get("instance_id"))

    def _heard(self, response) -> None:
        self.response = response
        if response.error_code:
            self.reported = None
            if response.error_code in _FENCED:
                self.epoch, self.owned, self.told, self.commits, self.late_commits = 0, set(), set(), {}, []
        elif response.member_epoch > 0:
            self.epoch = response.member_epoch
            if response.assignment is not None:
                topics = response.assignment.topic_partitions
                self.told = {(topic.topic_id, index) for topic in topics for index in topic.partitions}
                self._acquire(self.told)


def encoded(message) -> bytes:
    return struct.pack(">h", 1) + codec(type(message), 1).encode(message)


class ClassicConsumer(Client):
    """A member with the classic protocol. A cooperative one keeps its partitions while it joins."""

    def __init__(
        self, world: World, names: list[str], *, is_cooperative: bool = False, instance_id: str | None = None
    ) -> None:
        super().__init__(world, names)
        self.instance_id = instance_id
        self.is_cooperative, self.next, self.error_code = is_cooperative, self._join, 0

    def disconnect(self) -> None:
        if self.awaited is not None and self.next != self._heartbeat:
            self.next = self._join
        self.awaited = None

    def step(self, **_: object) -> None:
        self.next()

    def _named(self, partitions) -> list[TopicPartition]:
        topics = self.world.image.topics
        return [
            TopicPartition(topic=topics[topic].name, partitions=[at]) for topic, at in partitions if topic in topics
        ]

    def _by_id(self, topics: list[TopicPartition]) -> set:
        return {(topic_id(int(each.topic.removeprefix("topic-"))), at) for each in topics for at in each.partitions}

    def _join(self) -> None:
        existing = self.world.image.topics
        self.owned = {each for each in self.owned if self.is_cooperative and each[0] in existing}
        metadata = encoded(ConsumerProtocolSubscription(topics=self.names, owned_partitions=self._named(self.owned)))
        request = JoinGroupRequest(
            group_id=GROUP,
            session_timeout_ms=SESSION_MS,
            rebalance_timeout_ms=REBALANCE_MS,
            member_id=self.member_id,
            group_instance_id=self.instance_id,
            protocol_type="consumer",
            protocols=[JoinGroupRequestProtocol(name="p", metadata=metadata)],
        )
        self._ask(self.world.classic, request, self._joined)

    def _joined(self, response) -> None:
        self.member_id = response.member_id or self.member_id
        if not self._has_failed(response):
            self.epoch, self.next = response.generation_id, lambda: self._sync(response.members)

    def _sync(self, members) -> None:
        """The leader leaves out the partitions that another member must give up first."""
        wishes = {
            each.member_id: codec(ConsumerProtocolSubscription, 1).decode(each.metadata, 2)[0] for each in members
        }
        holders = {at: member for member, wish in wishes.items() for at in self._by_id(wish.owned_partitions)}
        given = {member: [] for member in wishes}
        for topic in self.world.image.topics.values():
            readers = sorted(member for member, wish in wishes.items() if topic.name in wish.topics)
            for index, member in zip(range(len(topic.partitions)), itertools.cycle(readers)):
                if holders.get((topic.id, index), member) == member:
                    given[member].append((topic.id, index))
        assignments = [
            SyncGroupRequestAssignment(
                member_id=member, assignment=encoded(ConsumerProtocolAssignment(assigned_partitions=self._named(own)))
            )
            for member, own in given.items()
        ]
        request = SyncGroupRequest(
            group_id=GROUP, generation_id=self.epoch, member_id=self.member_id, assignments=assignments
        )
        self._ask(self.world.classic, request, self._synced)

    def _synced(self, response) -> None:
        if self._has_failed(response):
            return
        told = set()
        if response.assignment:
            assignment, _ = codec(ConsumerProtocolAssignment, 1).decode(response.assignment, 2)
            told = self._by_id(assignment.assigned_partitions)
        self.next = self._give_up_and_join(told) if self.owned - told else self._heartbeat
        self._acquire(told)

    def _give_up_and_join(self, told: set):
        def step() -> None:
            self.owned &= told
            self._join()

        return step

    def _heartbeat(self) -> None:
        request = HeartbeatRequest(group_id=GROUP, generation_id=self.epoch, member_id=self.member_id)
        self._ask(self.world.classic, request, self._has_failed)

    def _has_failed(self, response) -> bool:
        code = self.error_code = response.error_code
        if code in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION):
            self.owned = set()
        if code == ErrorCode.UNKNOWN_MEMBER_ID:
            self.member_id = ""
        if code and (self.next != self._heartbeat or code not in (14, 15, 16)):
            self.next = self._join
        return bool(code)


def settle(world: World, rounds: int = 12, pause_ms: int = 100) -> None:
    """Run all clients without faults or delays, so that the group settles."""
    for _ in range(rounds):
        for client in list(world.clients):
            if client.awaited is None:
                client.step()
            world.finish()
        world.wait(pause_ms)
        world.finish()
