"""A busy cluster is stopped cleanly, in a seeded order. It is then restored, and a majority of it is started again."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Any, NamedTuple

from simulation.brokers.machine import Machine
from simulation.brokers.mistakes import Edit, planted
from simulation.brokers.store_users import Cluster, User
from simulation.brokers.store_world import COMMITTED, URL, Plot, StoreWorld
from simulation.brokers.wire import Unanswered
from simulation.brokers.world import STARTS
from simulation.events import US_PER_S
from simulation.violations import Violation

from walrusmq.broker.metadata.members import usual_min_insync
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC
from walrusmq.broker.stopping.last_upload import EVERYTHING, TRANSACTIONS
from walrusmq.protocol.messages.create_topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
)
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
)

WHOLE = "a clean stop stores everything, and raises no alarm"
NAMED = "a node and the restore name what the store lacks"
AVAILABLE = "a clean stop leaves as much available as a kill"
QUICK = "a stop takes less than ten seconds"
UNREADY = "a paused node isn't ready"
SERVES = "a stop with time to spare pauses only for the newest records"
RESUMES = "a cluster that regains its majority takes records"

NEVER_US = 3_600 * US_PER_S
TOGETHER_S = 0.01
IN_TURN = -1.0
"""As a gap: the nodes before have exited, and the others have noticed."""
GROUP = "readers"
LONG_DRAIN = (("drain.on.stop.ms", 570_000),)
"""As in the Helm chart. Of three nodes, the second would use it to wait for the first."""
REFUSED_KEYS = {"refuse": "/tails/", "deny": "/"}
PASSING: dict[str, dict[str, object]] = {
    "throttle": {"throttled": "/"},
    "throttle tails": {"throttled": "/tails/"},
    "throttle snapshots": {"throttled": "/snapshots/"},
    "restart": {"is_gone": True},
    "answer slowly": {"delay_s": 2.0},
    "upload slowly": {"put_s": 35.0},
}
"""What the store does for the first `PASSING_S` of the stops."""
PASSING_S = 40
QUICK_SEEDS = 6
"""The first seeds have none of those, which take long."""


def _is_together(gap_s: float) -> bool:
    return 0 <= gap_s <= TOGETHER_S


def _is_paused(machine: Machine) -> bool:
    return bool(machine.node and machine.node.store.resources.lease.is_paused)


def _is_paused_but_ready(machine: Machine) -> bool:
    return _is_paused(machine) and not machine.node.monitoring.readiness.unready()


class Stops(NamedTuple):
    """The nodes in the order of their signals, and the seconds before each signal but the first."""

    order: tuple[int, ...]
    gaps_s: tuple[float, ...] = ()
    trouble: str = ""
    """With "return" or "kill", the first node starts again or is killed.

    The store may "hang", "refuse" tails, or "deny" all writes while it still answers reads. Or it has one of the
    `PASSING` troubles.
    """
    given: tuple[tuple[str, int], ...] = ()
    store_delay_s: float = 0.005
    was_restarted: bool = False
    """Whether the whole cluster has had a clean stop before."""


class _Lines(logging.Handler):
    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.text = ""

    def emit(self, record: logging.LogRecord) -> None:
        self.text += f"{record.getMessage()}\n"

    def having(self, part: str) -> str:
        return "\n".join(line for line in self.text.splitlines() if part in line)


class StopWorld(StoreWorld):
    """One seed. Nothing is uploaded before the stops, so that everything depends on them."""

    option = " --stops"

    def __init__(self, seed: int, *, stops: Stops | None = None, **more: Any) -> None:
        super().__init__(seed, **more)
        self.stops = stops or self._draw_stops()
        self.plot = Plot((), len(self.stops.order), local_retention_bytes=None, segment_entries=1_000)
        self._topics: list[Cluster] = []
        self._committed = 0
        self._lines = _Lines()
        self._told_us: dict[Machine, int] = {}
        self._voters: set[int] = set()
        self._members: dict[tuple[bytes, int], tuple[int, ...]] = {}
        """The open segments' members just before the signals that ended the majority, if the cluster was calm then."""

    def _draw_stops(self) -> Stops:
        chance = self.random("stops")
        nodes = chance.choice([1, 2, 2, 3, 3, 3, 3, 5])
        gaps_s = chance.choice([[0, TOGETHER_S], [IN_TURN], [0, 0.05, 0.12, 0.3, 0.7, IN_TURN]])
        settings = [("drain.on.stop.ms", 0), ("drain.on.stop.ms", 1_500), ("feature.level.max", 10)]
        troubles = ["", "", "", "hang", "refuse", "deny", *(["return", "return", "kill"] if nodes > 1 else [])]
        trouble = chance.choice(troubles)
        given = (chance.choice(settings),) if chance.random() < 0.4 else ()
        if (passing := self.random("passing trouble")).random() < 0.2 and self.seed >= QUICK_SEEDS:
            trouble, given, gaps_s = passing.choice(list(PASSING)), LONG_DRAIN, [0]

        return Stops(
            order=tuple(chance.sample(range(1, nodes + 1), nodes)),
            gaps_s=tuple(chance.choices(gaps_s, k=nodes - 1)),
            trouble=trouble,
            given=LONG_DRAIN if trouble == "deny" and nodes < 3 else given,
            store_delay_s=chance.choice([0.005, 0.03]),
            was_restarted=chance.random() < 0.2,
        )

    def settings(self, machine: Machine) -> dict[str, object]:
        rarely = {"remote.snapshot.interval.ms": 300_000, "remote.storage.upload.ms": 300_000}
        calm = {"offsets.topic.num.partitions": 1, "auto.leader.rebalance.enable": False}
        return super().settings(machine) | rarely | calm | dict(self.stops.given)

    def _found_cluster(self) -> None:
        self.trace.note("world", str(self.stops))
        logging.getLogger("walrusmq").addHandler(self._lines)
        self.clusters.append(cluster := Cluster([]))
        for _ in self.stops.order:
            self._add_machine(cluster).start()
            self.run_until(self._not_serving, STARTS, 10_000)

        core = cluster.machines[0].node.log.core
        self.run_until(lambda: len(core.configuration.voters) < self.plot.nodes > 2, STARTS)
        self._voters = set(core.configuration.voters)
        self._do(self._create_topics(cluster))
        self.run_until(lambda: not self._snapshots(cluster), STARTS)

    async def _create_topics(self, cluster: Cluster) -> None:
        """Topics that rotate move before a stop. A pinned one with a single replica stays on its node."""
        user = User(self, cluster)
        only_nodes = {"single": self._chance.choice(self.stops.order), "pinned": self.stops.order[0]}
        only_nodes["last"] = self.stops.order[-1]
        for name in ("a", "b", "c", *only_nodes):
            topic = CreatableTopic(name=name, num_partitions=-1, replication_factor=-1)
            if name in only_nodes:
                topic.assignments = [CreatableReplicaAssignment(partition_index=0, broker_ids=[only_nodes[name]])]
                rotation = "off" if name == "pinned" else "on"
                topic.configs = [CreatableTopicConfig(name="walrus.rotation", value=rotation)]
            else:
                topic.num_partitions = 1

            await user.ask_any(CreateTopicsRequest(topics=[topic], timeout_ms=2_000), 7)
            self._topics.append(Cluster(cluster.machines, name))

    async def _repeat(self, work: Callable[[], Awaitable[None]]) -> None:
        while True:
            await work()
            await asyncio.sleep(self._chance.uniform(0, 0.2))

    async def _commit(self, user: User) -> None:
        """The commits are numbered in their metadata, since a restore may lower their offsets."""
        for number in count(1):
            partition = OffsetCommitRequestPartition(committed_offset=0, committed_metadata=str(number))
            topics = [OffsetCommitRequestTopic(name="a", partitions=[partition])]
            found = await user.ask_any(FindCoordinatorRequest(key=GROUP), 3)
            with suppress(Unanswered):
                if not found.error_code:
                    answer = await user.ask(found.host, OffsetCommitRequest(group_id=GROUP, topics=topics), 8)
                    self._committed = self._committed if answer.topics[0].partitions[0].error_code else number
            await asyncio.sleep(0.1)

    def turmoil(self) -> None:
        if self.stops.was_restarted:
            self._restart_all()

        work = [partial(User(self, topic).write, 1) for topic in self._topics]
        work += [partial(User(self, topic).transact, (True, True, False)) for topic in self._topics[:2]]
        work.append(partial(self._commit, User(self, self._topics[0])))
        clients = [self.spawn(self._repeat(each)) for each in work]
        self._pause(self._chance.uniform(1, 2))

        trouble = self.stops.trouble
        self.statistics.faults[trouble or "only stops"] += 1
        self.bucket.delay_s = 3_600 if trouble == "hang" else self.stops.store_delay_s
        self.bucket.refused = REFUSED_KEYS.get(trouble, "")
        if trouble in PASSING:
            self._begin_passing_trouble(PASSING[trouble])
        if trouble == "return":
            self._lose_and_regain_majority()
        self._stop_all()

        for client in clients:
            self.clients.process.enter(client.cancel)
        self.bucket.delay_s = 0.005
        self.bucket.refused = ""

    def _begin_passing_trouble(self, state: dict[str, object]) -> None:
        async def end_later() -> None:
            await asyncio.sleep(PASSING_S)
            vars(self.bucket).update(usual)

        usual = {name: getattr(self.bucket, name) for name in state}
        vars(self.bucket).update(state)
        self.spawn(end_later())

    def _signal(self, machine: Machine) -> None:
        self._told_us[machine] = self.events.now_us
        machine.terminate(NEVER_US)

    def _await_exits(self) -> None:
        limit_us = (4 * PASSING_S if self.stops.trouble in PASSING else 10) * US_PER_S
        while running := [machine for machine in self._told_us if machine.node]:
            if late := [machine for machine in running if self.events.now_us - self._told_us[machine] > limit_us]:
                raise Violation(QUICK, f"{late} still runs")
            if ready := [machine for machine in self.machines if _is_paused_but_ready(machine)]:
                raise Violation(UNREADY, f"{ready} refuses records")
            if self.bucket.throttled == "/" and (paused := [machine for machine in running if _is_paused(machine)]):
                raise Violation(SERVES, f"{paused} refuses records, though the store takes no write")
            self._pause(0.05)
        self._told_us.clear()

    def _restart_all(self) -> None:
        for machine in self.machines:
            self._signal(machine)
        self._await_exits()

        for machine in self.machines:
            machine.start()
        self.run_until(self._not_serving, STARTS)
        self._pause(5)
        self._lines.text = ""

    def _lose_and_regain_majority(self) -> None:
        """The first node returns at about the time of the stop that ends the majority."""
        *earlier, last = (self.machine_of(node_id) for node_id in self.stops.order[: (self.plot.nodes + 1) // 2])
        for machine in earlier:
            self._signal(machine)
            self._await_exits()

        self._signal(last)
        self._pause(self._chance.uniform(0, 0.5))
        for machine in earlier[:1]:
            machine.start()
        self._await_exits()

        for machine in self.machines:
            machine.start()
        self.run_until(self._not_serving, STARTS)
        for topic in self._topics:
            self._do(User(self, topic).write(1), RESUMES)
        self._pause(2)

    def _stop_all(self) -> None:
        staying = set(self._voters)
        for place, (node_id, gap_s) in enumerate(zip(self.stops.order, (IN_TURN, *self.stops.gaps_s), strict=True)):
            if gap_s == IN_TURN:
                self._await_exits()
            self._pause(bool(place) if gap_s == IN_TURN else gap_s)

            if 2 * len(staying) > len(self._voters) and not _is_together(gap_s):
                partitions = self.clusters[0].image.partitions() if gap_s == IN_TURN else ()
                self._members = {(topic.id, index): each.open.members for topic, index, each in partitions}

            staying.discard(node_id)
            if self.stops.trouble == "kill" and not place:
                self.machine_of(node_id).kill()
            else:
                self._signal(self.machine_of(node_id))
        self._await_exits()

    def _calm(self) -> None:
        restored = self._add_machine(Cluster([], given={"restore": URL}))
        restored.start()
        self.run_until(lambda: not restored.is_serving, STARTS)
        self._check_reports(self._find_losses(restored))
        restored.kill()

        # A drain moves partitions on purpose, and the end of a killed node's session starts failovers.
        if self._members and self.stops.trouble != "kill" and not dict(self.stops.given).get("drain.on.stop.ms"):
            self._check_restart()
        self.run_for(0)

    def _find_losses(self, restored: Machine) -> list[str]:
        node = restored.node
        lost = []
        for topic in self._topics:
            found: set[bytes] = set()
            if topic.topic in node.image.topics_by_name:
                self._do(User(self, Cluster([restored], topic.topic)).read(found))
            self.statistics.records_read += len(found)
            if strange := found - topic.known:
                raise Violation(COMMITTED, f"the restore serves {sorted(strange)}")
            if topic.owed - found:
                lost.append(f"{topic.topic}-0")

        number = 0
        if OFFSETS_TOPIC in node.image.topics_by_name:
            self.run_until(lambda: node.coordinator.is_loading, STARTS)
            offsets = node.coordinator.shard(GROUP).get_committed_offsets(GROUP)
            number = int(offsets["a"][0].metadata) if offsets else 0
        return lost + [f"{OFFSETS_TOPIC}-0"] * (number < self._committed)

    def _check_reports(self, lost: list[str]) -> None:
        trouble = self.stops.trouble
        errors = self._lines.having("keep the disks")
        left_out = self._lines.having("left out")
        if trouble in ("", "return", *PASSING) and (lost or errors or left_out):
            raise Violation(WHOLE, f"lost: {lost}\n{errors}\n{left_out}")

        is_vague = trouble in ("hang", "deny") and self._lines.having("isn't from a clean stop")
        for name in lost:
            names = (name, EVERYTHING, TRANSACTIONS) if name in ("a-0", "b-0") else (name, EVERYTHING)
            if not any(each in errors for each in names) or not (is_vague or any(each in left_out for each in names)):
                raise Violation(NAMED, f"lost: {name}\n{errors}\n{left_out}")

    def _check_restart(self) -> None:
        """After a kill, a partition returns with ``min.insync.replicas`` of its members."""
        started = self._chance.sample(sorted(self._voters), len(self._voters) // 2 + 1)
        machines = [self.machine_of(node_id) for node_id in started]
        for machine in machines:
            machine.start()
        self.run_until(lambda: not all(machine.is_serving for machine in machines), STARTS)

        def offline() -> list[str]:
            image = self.clusters[0].image
            found = []
            for key, members in self._members.items():
                partition = image.partition(*key)
                needed = usual_min_insync(partition.copies or self.plot.nodes)
                is_led = image.has_leader(partition) and partition.open.leader in started
                if len(set(members) & set(started)) >= needed and not is_led:
                    found.append(f"{image.topics[key[0]].name} had {members}, and has {partition.open.members}")
            return found

        self.run_until(offline, AVAILABLE)


class StopMistake(NamedTuple):
    name: str
    stops: Stops
    check: str
    edit: Edit


LAST_UPLOAD = "broker.stopping.last_upload:LastUpload"
STOP_MISTAKES = (
    StopMistake(
        "a node takes records during its last snapshot",
        Stops((1,), store_delay_s=0.03),
        WHOLE,
        Edit(f"{LAST_UPLOAD}._store_snapshot", "stale = await", "self._lease.is_paused = False; stale = await"),
    ),
    StopMistake(
        "the pause ends before the lease",
        Stops((1, 2), (IN_TURN,)),
        WHOLE,
        Edit(f"{LAST_UPLOAD}.answer", "list(request.missing)", "list(request.missing); self._lease.is_paused = False"),
    ),
    StopMistake(
        "a snapshot doesn't say what it lacks",
        Stops((1,), trouble="refuse"),
        NAMED,
        Edit(f"{LAST_UPLOAD}._store_snapshot", "store_last, missing,", "store_last, (),"),
    ),
    StopMistake(
        "the pause outlasts uploads that fail",
        Stops((1, 2), (IN_TURN,), trouble="deny", given=LONG_DRAIN),
        QUICK,
        Edit(f"{LAST_UPLOAD}._upload_in_rounds", "if found.is_failing", "if False"),
    ),
    StopMistake(
        "throttling counts as a refusal",
        Stops((1,), trouble="throttle tails", given=LONG_DRAIN),
        WHOLE,
        Edit("broker.object_store.health:Health.failed", "isinstance(error, Rejected)", "True"),
    ),
    StopMistake(
        "a node pauses before the store has taken a write",
        Stops((1,), trouble="throttle", given=LONG_DRAIN),
        SERVES,
        Edit(f"{LAST_UPLOAD}._catch_up", "claim.try_write", "claim.check"),
    ),
    StopMistake(
        "a stop gives up on a store that restarts",
        Stops((1,), trouble="restart", given=LONG_DRAIN),
        WHOLE,
        Edit(f"{LAST_UPLOAD}._keep_trying", "except Rejected", "except KafkaError"),
    ),
    StopMistake(
        "a slow upload counts as no progress",
        Stops((1,), trouble="upload slowly", given=LONG_DRAIN),
        WHOLE,
        Edit(f"{LAST_UPLOAD}._upload_in_rounds", "if found.is_uploading", "if False"),
    ),
    StopMistake(
        "an earlier stop's snapshot stays the newest",
        Stops((1,), trouble="deny", was_restarted=True),
        NAMED,
        Edit("broker.object_store.snapshots:Snapshots._keep_recent", "if not self._is_final", "if True"),
    ),
    StopMistake(
        "a seal leaves out the stopping members",
        Stops((1, 2), (IN_TURN,), given=(("remote.storage.upload.ms", 0), ("remote.storage.seal.ms", 300_000))),
        AVAILABLE,
        Edit("broker.replication.seals:Seals._members", "self._keeps_members(leader)", "False"),
    ),
)


def play_stops(stops: Stops, edits: tuple[Edit, ...] = ()) -> tuple[str, str]:
    """Run these stops with these edits. Returns the check that fails and its text, or empty strings."""
    with planted(edits):
        try:
            StopWorld(0, stops=stops).run()
        except Violation as violation:
            return violation.check, str(violation)
    return "", ""
