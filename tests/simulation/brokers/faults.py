"""The random faults of a seed. Each ends by itself, and no more disks are lost than replication can tolerate."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from simulation.brokers.checks import log_path
from simulation.brokers.damage import ROT
from simulation.brokers.disk import DATA, TOPICS
from simulation.brokers.machine import Machine
from simulation.brokers.tcp import Way
from simulation.events import US_PER_MS, US_PER_S

from walrusmq.broker.metadata.commands import DropFollowers
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.node import Node
from walrusmq.broker.stopping.sequence import STOPPING_S
from walrusmq.protocol.errors import KafkaError, RequestTimedOut

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

DURATIONS_MS = (5, 5, 100, 100, 400, 1_000, 2_500, 4_500)
APPEND, COMMAND = "append", "command"
MAX_DELIVERED = 8
USUAL_DELAY_S = 0.01
"""The latency of a healthy object store."""


class Faults:
    """Each fault is a method that takes a machine and a duration, and returns False if it can't strike now.

    A scenario calls these methods directly. In a random seed, `begin` schedules them.
    """

    def __init__(self, world: BrokerWorld) -> None:
        self._world = world
        self._events = world.events
        self._network = world.network
        self._chance = world.random("faults")
        self._rejected_until_us: dict[int, int] = {}
        self._rotted: set[tuple[int, str]] = set()
        self._has_lost_disk = False
        self._kinds: dict[Callable[[Machine, int], object], int] = {}
        self._armed: list[str] = []
        self.holding: list[Machine] = []
        self.held: list[Any] = []
        """The proposals of the ``holding`` machines, which haven't reached the controller."""
        self.ends_us = 0
        """When the last fault ends."""

    def may_be_misjudged(self, machine: Machine) -> bool:
        """Whether a firewall may have made the node look crashed, while its lease still runs."""
        until_us = self._rejected_until_us.get(machine.number)
        return until_us is not None and self._events.now_us < until_us + 2 * self._world.plan.lease_ms * US_PER_MS

    def misjudge(self, machine: Machine, duration_us: int) -> None:
        until_us = max(self._rejected_until_us.get(machine.number, 0), self._events.now_us + duration_us)
        self._rejected_until_us[machine.number] = until_us

    def has_rotted(self, machine: Machine, path: str) -> bool:
        return (machine.number, path) in self._rotted

    def is_rotten(self, data: bytes) -> bool:
        return ROT in data or self._world.damage.is_garbled(data)

    def begin(self) -> None:
        """Inject faults until the world is calm. A run uses only some kinds, so that these coincide more often."""
        weights = {
            self.kill: 4, self.stop: 2, self.cut_power: 3, self.cut_all_power: 1, self.die_at_work: 4, self.freeze: 3,
            self.isolate: 2, self.cut_link: 3, self.slow_link: 1, self.reset: 2, self.reject: 2, self.stall_disk: 2,
            self.fill_disk: 1, self.fail_sync: 2, self.drain: 1, self.reassign: 2, self.remove: 1, self.deafen: 3,
            self.delay_proposals: 3, self._world.sick_disks.sicken_disk: 3, self.terminate: 3,
        }  # fmt: skip
        damage = self._world.bit_rot.begin() or (self._world.damage.begin() if self._world.plan.has_damage else {})
        if damage:
            del weights[self.remove]  # with two voters left, one that has lost its metadata would stop the cluster
        elif self._world.plan.copies > 1:
            weights |= {self.wipe: 3, self.rot: 1, self.replace: 1, self.lose_for_good: 1}
        if self._world.plan.local_retention_bytes is not None:
            weights |= {self.slow_store: 3, self.lose_store_answers: 3, self.lose_store: 3, self.fill_store: 1}
        self._kinds = {kind: weight for kind, weight in weights.items() if self._chance.random() < 0.6} or weights
        self._kinds |= damage
        self._plan_next()

    def _plan_next(self) -> None:
        """Some faults follow each other closely, so that the second meets the recovery from the first."""
        mean_us = self._world.plan.fault_gap_us if self._chance.random() < 0.7 else 30_000
        self._events.after(int(self._chance.expovariate(1 / mean_us)), self._arm)

    def _arm(self) -> None:
        """Most faults wait until something is under way: at a random moment the nodes are usually idle."""
        if self._world.is_ending:
            return
        moment = self._chance.choice([None, APPEND, APPEND, COMMAND])
        if moment is None:
            self._inject(None)
        else:
            self._armed.append(moment)
        self._plan_next()

    def happens(self, moment: str, machine: Machine) -> None:
        """Trigger a fault that waits for this moment: an append, or the first application of a metadata command."""
        if moment in self._armed:
            self._armed.remove(moment)
            aim = machine if self._chance.random() < 0.5 else None
            self._events.after(
                int(self._chance.choice([0, 300, 3_000, 15_000]) * self._chance.random()), partial(self._inject, aim)
            )

    def watch_drops(self, machine: Machine, node: Node) -> None:
        """A node's drops can be delayed, like its other proposals about segments."""

        async def propose(command: Any) -> Any:
            if isinstance(command, DropFollowers):
                self._drop_proposed(machine)
                if self.holds(machine, command):
                    raise RequestTimedOut("the controller hasn't answered in time")
            return await Proposer.propose(node.proposer, command)

        node.proposer.propose = propose

    def _drop_proposed(self, leader: Machine) -> None:
        """In a random seed, a second fault often strikes during a drop, or soon after it."""
        self._world.statistics.drops_proposed += 1
        if self._kinds and self._chance.random() < 0.5:
            delay_us = int(self._chance.choice([0, 3_000, 15_000, 500_000]) * self._chance.random())
            self._events.after(delay_us, partial(self._inject, self._chance.choice([leader, None])))

    def _inject(self, aim: Machine | None) -> None:
        if self._world.is_ending:
            return
        (kind,) = self._chance.choices(list(self._kinds), list(self._kinds.values()))
        machine = aim if aim in self._world.in_service else self._chance.choice(self._world.in_service)
        duration_us = int(self._chance.choice(DURATIONS_MS) * US_PER_MS * self._chance.uniform(0.7, 1.3))
        if kind(machine, duration_us) is not False:
            self._world.statistics.faults[kind.__name__.replace("_", " ")] += 1

    def _until(self, duration_us: int, end: Callable[[], None]) -> None:
        self.ends_us = max(self.ends_us, self._events.now_us + duration_us)
        self._events.after(duration_us, end)

    def _other(self, machine: Machine) -> Machine:
        return self._chance.choice([each for each in self._world.in_service if each is not machine])

    # Processes and machines

    def kill(self, machine: Machine, duration_us: int) -> None:
        machine.kill()
        self._until(duration_us, machine.start)

    def stop(self, machine: Machine, duration_us: int) -> None:
        machine.stop(duration_us)
        self._until(duration_us, lambda: None)

    def terminate(self, machine: Machine, duration_us: int) -> None:
        machine.terminate(duration_us)
        self._until(duration_us + int(STOPPING_S * US_PER_S), lambda: None)

    def cut_power(self, machine: Machine, duration_us: int) -> None:
        machine.lose_power()
        self._until(duration_us, machine.start)

    def cut_all_power(self, _: Machine, duration_us: int) -> None:
        for machine in self._world.in_service:
            self.cut_power(machine, self._chance.randint(0, duration_us))

    def die_at_work(self, machine: Machine, duration_us: int) -> None:
        """Kill the node or cut the power between two disk operations, possibly while the node starts."""
        fault = self._chance.choice([self.kill, self.cut_power, self.cut_power, self.cut_all_power])
        if self._chance.random() < 0.3:
            machine.kill()
            machine.start()
        machine.doom(self._chance.randrange(30), lambda: self._world.is_ending or fault(machine, duration_us))

    def freeze(self, machine: Machine, duration_us: int) -> None:
        machine.note(f"freezes for {duration_us} µs")
        machine.process.freeze(duration_us)
        self._until(duration_us, lambda: None)

    # The object store

    def _change_store(self, name: str, faulty: object, usual: object, duration_us: int) -> None:
        self._world.trace.note("store", f"{name} = {faulty} for {duration_us} µs")
        setattr(self._world.bucket, name, faulty)
        self._until(duration_us, partial(setattr, self._world.bucket, name, usual))

    def slow_store(self, _: Machine, duration_us: int) -> None:
        self._change_store("delay_s", self._chance.choice([0.3, 3.0]), USUAL_DELAY_S, duration_us)

    def lose_store_answers(self, _: Machine, duration_us: int) -> None:
        self._change_store("lost_share", 0.4, 0.0, duration_us)

    def lose_store(self, _: Machine, duration_us: int) -> None:
        self._change_store("is_gone", True, False, duration_us)

    def fill_store(self, _: Machine, duration_us: int) -> None:
        self._change_store("is_full", True, False, duration_us)

    # The network

    def _apply(self, what: str, faulty: list[Way], ways: list[Way], duration_us: int) -> None:
        self._world.trace.note("network", f"{what} for {duration_us} µs: {ways}")
        faulty += ways
        for way in ways:
            self._until(duration_us, partial(faulty.remove, way))

    def cut(self, ways: list[tuple[Machine, Machine]], duration_us: int) -> None:
        self._apply("cut", self._network.cut, [(source.host, target.host) for source, target in ways], duration_us)

    def isolate(self, machine: Machine, duration_us: int) -> None:
        """Cut the machine off from the other nodes. Clients still reach it."""
        others = [each for each in self._world.machines if each is not machine]
        self.cut([way for other in others for way in ((machine, other), (other, machine))], duration_us)

    def cut_link(self, machine: Machine, duration_us: int) -> None:
        other = self._chance.choice([self._other(machine), self._other(machine), self._world.clients])
        self.cut([(machine, other), (other, machine)][: self._chance.randint(1, 2)], duration_us)

    def slow_link(self, machine: Machine, duration_us: int) -> None:
        other = self._other(machine)
        way = other.host, machine.host
        if self._chance.random() < 0.5:
            self._apply("slow", self._network.slow, [way], duration_us)
            return

        rate = self._network.rates[way] = self._chance.choice([2_000, 20_000])
        self._world.trace.note("network", f"{rate} bytes a second for {duration_us} µs: {way}")
        self._until(duration_us, partial(self._network.rates.pop, way, None))

    def reset(self, machine: Machine, _: int) -> None:
        other = self._other(machine)
        machine.note(f"has its connections to {other} reset")
        self._network.reset((machine.host, other.host))

    def reject(self, machine: Machine, duration_us: int) -> None:
        """A firewall makes a live node look crashed. It may still reach the others."""
        ways = [(each.host, machine.host) for each in self._world.machines if each is not machine]
        if self._chance.random() < 0.7:
            ways += [way[::-1] for way in ways]
        self.misjudge(machine, duration_us)
        self._apply("rejected", self._network.rejected, ways, duration_us)
        for way in ways:
            self._network.reset(way)

    # The metadata log

    def deafen(self, machine: Machine, duration_us: int) -> None:
        machine.note(f"hears nothing of the metadata log for {duration_us} µs")
        machine.deaf_until_us = self._events.now_us + duration_us
        self._until(duration_us, lambda: None)

    def delay_proposals(self, machine: Machine, duration_us: int) -> None:
        """A node's proposals about segments time out, and reach the controller later, in any order."""
        self.holding.append(machine)
        self._until(duration_us, partial(self.holding.remove, machine))
        self._until(duration_us + self._chance.choice([0, 300_000]), self._deliver_held)

    def holds(self, machine: Machine, command: object) -> bool:
        """Whether this proposal is delayed."""
        if machine in self.holding:
            machine.note(f"proposes in vain: {command}")
            self.held.append(command)
        return machine in self.holding

    def _deliver_held(self) -> None:
        held, self.held = self.held, []
        for command in self._chance.sample(held, min(len(held), MAX_DELIVERED)):
            self.deliver(command)

    def deliver(self, command: object) -> None:
        """A command reaches the controller, if there is one."""

        async def propose(node: Node) -> None:
            with suppress(KafkaError):
                await Proposer.propose(node.proposer, command)

        for machine in self._world.in_service:
            if machine.is_serving and machine.node.proposer.controller_id == machine.node_id:
                machine.process.create_task(propose(machine.node))

    # Disks

    def stall_disk(self, machine: Machine, duration_us: int) -> None:
        machine.note(f"can't sync for {duration_us} µs")
        machine.disk.stalled_until_us = self._events.now_us + duration_us
        self._until(duration_us, lambda: None)

    def fill_disk(self, machine: Machine, duration_us: int) -> None:
        machine.note(f"has a full disk for {duration_us} µs")
        machine.disk.is_full = True
        self._until(duration_us, partial(setattr, machine.disk, "is_full", False))

    def _may_lose_disk(self) -> bool:
        """Only one disk is lost at a time: the last loss must have been repaired."""
        if self._has_lost_disk and self._world.lacking() is not None:
            return False
        self._has_lost_disk = True
        return True

    def fail_sync(self, machine: Machine, duration_us: int) -> None:
        below = self._chance.choice([TOPICS, TOPICS, DATA])
        machine.disk.fails_sync = lambda path: path.startswith(below)
        self._until(duration_us, partial(setattr, machine.disk, "fails_sync", None))

    def wipe(self, machine: Machine, duration_us: int, folder: str = TOPICS) -> bool:
        """The node comes back without its records."""
        if not self._may_lose_disk():
            return False
        self.destroy(machine, folder)
        self._until(duration_us, machine.start)
        return True

    def destroy(self, machine: Machine, folder: str = TOPICS) -> None:
        """Stop the machine's node, if it runs, and remove a folder."""
        if machine.node is not None:
            self._chance.choice([machine.kill, machine.lose_power])()
        machine.note(f"loses {folder}")
        self._world.checks.destroyed(machine, [path for path, _ in machine.disk.files(TOPICS)], is_wiped=True)
        machine.disk.wipe(folder)

    def replace(self, machine: Machine, duration_us: int) -> bool:
        """The machine comes back with an empty disk, at its old address."""
        if not self._world.operator.is_quorum_whole or not self.wipe(machine, duration_us, DATA):
            return False
        self._world.operator.watch_replacement(machine.node_id)
        return True

    def lose_for_good(self, machine: Machine, duration_us: int) -> bool:
        """The operator adds another machine, and removes the dead node."""
        if not self._world.operator.is_quorum_whole or not self._may_lose_disk():
            return False
        self.destroy(machine, DATA)
        machine.is_retired = True
        self._until(duration_us, partial(self._world.operator.replace, machine))
        return True

    def rot(self, machine: Machine, _: int) -> bool:
        """Some bytes of a sealed segment change on the disk."""
        held = [
            (log_path(topic, index, segment), segment)
            for topic, index, partition in self._world.checks.image.partitions()
            for segment in partition.sealed
            if machine.node_id in segment.holders and segment.size_bytes
        ]
        if not held or self._world.lacking() is not None or not self._may_lose_disk():
            return False
        path, segment = self._chance.choice(held)
        machine.note(f"has rot in {path}")
        self._world.checks.destroyed(machine, [path], is_wiped=False)
        self._rotted.add((machine.number, path))
        file, end = machine.disk.find(path), segment.size_bytes - 1
        file.cached[end - len(ROT) : end] = ROT
        file.stable[:] = file.cached
        return True

    # The operator

    def drain(self, machine: Machine, duration_us: int) -> None:
        self._world.operator.drain(machine, duration_us)
        self._until(duration_us, lambda: None)

    def reassign(self, *_: object) -> None:
        where = self._chance.choice(self._world.partitions)
        machines = self._chance.sample(
            self._world.in_service, min(self._world.plan.copies, len(self._world.in_service))
        )
        if len(machines) == self._world.plan.copies:
            self._world.operator.reassign(where, [machine.node_id for machine in machines])

    def remove(self, machine: Machine, _: int) -> bool:
        """Remove a live node, after adding another if the cluster would be too small."""
        if not self._world.operator.is_quorum_whole:
            return False
        self._world.operator.replace(machine)
        return True
