"""Seeded schedules of a consumer group: no partition ever has two owners, and the group settles.

Members of both protocols come, go, die and lose responses. Topics change, writes are refused or time out, and the
coordinator restarts.
"""

import random

import pytest
from support.coordinators.consumer_world import SESSION_MS, ClassicConsumer, Consumer, World, settle
from support.seeds import seeds

from walrusmq.broker.groups.assigned import assigned_group, consumer_records, reconciliation, subscriptions
from walrusmq.broker.groups.assigned.consumer_members import ConsumerRoster
from walrusmq.broker.groups.assigned.reconciliation import reconcile_member
from walrusmq.broker.groups.consumer import consumer_group
from walrusmq.broker.groups.consumer.consumer_group import ConsumerGroup
from walrusmq.protocol.errors import KafkaError, NotCoordinator

NAMES = [f"topic-{number}" for number in range(1, 5)]
EVENTS = 600
MAX_CLIENTS = 5
UNASSIGNED = "the members don't own the subscribed partitions"
NOT_STORED = "a restart has changed the assignment"


class Schedule:
    def __init__(self, seed):
        self.chance = chance = random.Random(seed)
        self.world = World(chance.randint(1, 6), chance.randint(1, 6))
        self.has_classic, self.is_cooperative = seed % 3 == 0, seed % 2 == 0
        self.assignor = chance.choice([None, "range"])
        self.unmade, self.instances = [3, 4], ["i", "j"]

    def run(self):
        weights = {self.step: 30, self.work: 40, self.store: 25, self.wait: 4, self.add: 3, self.remove: 2}
        weights |= {self.lose_response: 2, self.subscribe: 1, self.change_topics: 0.5, self.restart: 1, self.commit: 5}
        for event in self.chance.choices(list(weights), list(weights.values()), k=EVENTS):
            event()
        self.check_end()

    def some_client(self):
        return self.chance.choice(self.world.clients or [None])

    def step(self):
        if (client := self.some_client()) and client.awaited is None:
            client.step(gives_up=self.chance.random() < 0.5)

    def work(self):
        if self.world.works:
            self.world.work(self.chance.randrange(len(self.world.works)), self.chance.choice([3, 30, 1000, 1000]))

    def store(self):
        if self.world.writes:
            luck = self.chance.random()
            self.world.time_out() if luck < 0.04 else self.world.store(NotCoordinator("full") if luck < 0.14 else None)

    def wait(self):
        self.world.wait(self.chance.choice([10, 100, 1000, 15_000]))

    def add(self):
        chance, world = self.chance, self.world
        names = chance.sample(NAMES, chance.randint(1, 4))
        if len(world.clients) == MAX_CLIENTS:
            return
        if self.has_classic and chance.random() < 0.6:
            ClassicConsumer(world, names, is_cooperative=self.is_cooperative)
        else:
            instance_id = self.instances.pop() if self.instances and chance.random() < 0.4 else None
            pattern = chance.choice(["", "", "topic-.*"])
            Consumer(world, names, pattern, instance_id=instance_id, server_assignor=self.assignor)

    def remove(self):
        client = self.some_client()
        instance_id = isinstance(client, Consumer) and client.joining["instance_id"]
        self.instances += [instance_id] if instance_id else []
        if isinstance(client, Consumer) and self.chance.random() < 0.8:
            client.leave(-2 if instance_id else -1)
        elif client:
            client.disconnect()
            self.world.clients.remove(client)

    def lose_response(self):
        if client := self.some_client():
            client.disconnect()

    def subscribe(self):
        if isinstance(client := self.some_client(), Consumer):
            client.names = self.chance.sample(NAMES, self.chance.randint(0, 4))
            client.disconnect()

    def change_topics(self):
        if self.has_classic:
            return  # in a classic group, it is the leader that must notice
        if self.unmade:
            self.world.create(self.unmade.pop(), self.chance.randint(1, 6))
        elif NAMES[0] in self.world.image.topics_by_name:
            self.world.delete(1)

    def restart(self):
        self.world.restart(self.chance.randrange(2))

    def commit(self):
        """A delayed commit for a partition that another member has had since must fail, once the epoch has moved."""
        group, client = self.world.group, self.some_client()
        if not isinstance(client, Consumer) or not isinstance(group, ConsumerGroup):
            return
        for member_id, epoch, partition in client.late_commits:
            if member_id in group.members and epoch < group.members[member_id].epoch:
                try:
                    group.check_commit(member_id, None, epoch, self.world.now_ms, [partition])
                except KafkaError:
                    continue
                raise AssertionError("a late commit passed")

    def check_end(self):
        world = self.world
        settle(world, rounds=25, pause_ms=SESSION_MS // 6)
        if not self.has_classic:
            world.create(5, 3)
            settle(world, rounds=4)
        for has_restarted in (False, True):
            wanted = {
                (topic.id, index)
                for topic in world.image.topics.values()
                if any(client.wants(topic.name) for client in world.clients)
                for index in range(len(topic.partitions))
            }
            assert sorted(each for client in world.clients for each in client.owned) == sorted(wanted), UNASSIGNED
            if not world.clients:
                break
            assert (world.group.state.value, len(world.group.members)) == ("Stable", len(world.clients))
            if not has_restarted:
                before = [(client.epoch, set(client.owned)) for client in world.clients]
                world.restart()
                settle(world, rounds=2)
                assert [(client.epoch, client.owned) for client in world.clients] == before, NOT_STORED
        world.unload()


def run(seed, monkeypatch):
    monkeypatch.setattr(assigned_group, "STEPS_PER_ROUND", 10 if seed % 5 < 2 else 30_000)
    Schedule(seed).run()


@pytest.mark.parametrize("seed", seeds(30, 3000, 120))
def test_no_partition_has_two_owners_and_the_group_settles(seed, monkeypatch):
    run(seed, monkeypatch)


MISTAKES = {
    "no waiting for revocation": (reconciliation, "_may_own", lambda *_: False),
    "no waiting for the owner": (
        consumer_group,
        "reconcile_member",
        lambda *given: reconcile_member(*given[:4], given[0].assigned),
    ),
    "refused changes stay": (ConsumerRoster, "undo_changes", ConsumerRoster.keep_changes),
    "moves aren't stored": (consumer_records, "_position", lambda member: member.epoch),
    "patterns miss new topics": (
        subscriptions.TopicChanges,
        "since",
        lambda _, version: None if version < 0 else set(),
    ),
    "any old epoch commits": (consumer_group, "check_commit_epoch", lambda *_: None),
    "sessions never end": (ConsumerGroup, "tick", lambda *_: None),
}
CAUGHT_BY = {
    "no waiting for revocation": "a partition has two owners",
    "no waiting for the owner": "a partition has two owners",
    "refused changes stay": NOT_STORED,
    "moves aren't stored": NOT_STORED,
    "patterns miss new topics": UNASSIGNED,
    "any old epoch commits": "a late commit passed",
    "sessions never end": UNASSIGNED,
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_the_schedules_catch_a_planted_mistake(mistake, monkeypatch):
    monkeypatch.setattr(*MISTAKES[mistake])
    with pytest.raises(AssertionError, match=CAUGHT_BY[mistake]):  # noqa: PT012
        for seed in range(30):
            run(seed, monkeypatch)
