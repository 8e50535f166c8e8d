"""The world in which the scripts of `scenarios` run, with the steps that they share.

Unless a scenario changes the plan, there are five nodes. Nodes 3 to 5 have the only partition, and node 3 leads it.
Nodes 1 and 2 form a Raft majority with any one of the other three. The script replaces the random faults of a seed.
All checks of `BrokerWorld` still apply, both during the script and afterwards.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

from simulation.brokers.checks import log_path
from simulation.brokers.clients import Producer
from simulation.brokers.disk import TOPICS
from simulation.brokers.machine import Machine
from simulation.brokers.plan import Plan
from simulation.brokers.transactions import TransactionalProducer
from simulation.brokers.world import BrokerWorld
from simulation.events import US_PER_MS, US_PER_S

from walrusmq.broker.metadata.commands import EndSession

SCRIPT = "the scenario goes as planned"
PLAN = Plan(nodes=5, assigned=(3, 4, 5), rejoin_ms=100, repair_delay_ms=100, think_s=0.05, patience_us=8 * US_PER_S)
LONG_US = 60 * US_PER_S
"""For faults that last until the script ends."""

type Script = Callable[[Scene], None]
PLANS: dict[Script, Plan] = {}


def scenario(**plan: Any) -> Callable[[Script], Script]:
    def register(script: Script) -> Script:
        PLANS[script] = replace(PLAN, **plan)
        return script

    return register


class Scene(BrokerWorld):
    """A world whose turmoil is a script."""

    def __init__(self, script: Script, seed: int = 0, show: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, plan=PLANS[script], show=show)
        self._script = script
        self.where = self.partitions[0]
        self._producer = Producer(self, "producer", self.where)

    def turmoil(self) -> None:
        self.network.retransmit_us = 20 * US_PER_MS
        self.leader, *self.followers = self.machines[2:]
        self.run_until(lambda: len(self.machines[0].node.log.core.configuration.voters) < self.plan.nodes, SCRIPT)
        self.wait(100)
        self._script(self)
        self.faults.holding.clear()
        self.network.cut.clear()
        self.network.rejected.clear()
        self.network.rates.clear()
        self.network.small_mtu.clear()
        for machine in self.machines:
            machine.deaf_until_us = 0
            machine.start()

    def wait(self, duration_ms: int) -> None:
        self.run_for(duration_ms * US_PER_MS)

    def until(self, condition: Callable[[], object]) -> None:
        self.run_until(lambda: not condition(), SCRIPT, US_PER_MS)

    def produce(self, count: int = 1) -> None:
        """Send records, and go on whether or not they are acknowledged."""
        self.spawn(self._producer.produce(count))
        self.wait(100)

    def keep_writing(self, producer: TransactionalProducer) -> None:
        """Keep the producer running until the script has ended."""
        self._writers.append(producer)
        self.spawn(producer.run())

    def sealed_segment(self) -> None:
        self.produce(2 * self.plan.segment_entries)
        self.until(lambda: self.checks.partition(self.where).sealed)
        self.wait(100)

    def open_log(self, where: tuple[str, int]) -> str:
        """The path of a partition's open log, on any of its members."""
        return log_path(self.checks.image.topics_by_name[where[0]], where[1], self.checks.partition(where).open)

    def cut(self, source: Machine, target: Machine) -> None:
        self.network.cut.append((source.host, target.host))

    def restart(self, machine: Machine) -> None:
        machine.kill()
        machine.start()
        self.until(lambda: machine.is_serving)

    def wipe(self, machine: Machine) -> None:
        machine.kill()
        self.faults.destroy(machine)
        self.restart(machine)

    def cut_power(self, machine: Machine, *, keeps: bool = False) -> None:
        """The machine keeps all of its unsynced records, or none."""
        machine.disk.persist(lambda _: True)
        for path, file in machine.disk.files(TOPICS):
            if keeps:
                file.sync(file.cached)
                self.checks.synced(machine, path, file.stable)
            file.cached = bytearray(file.stable)
        machine.lose_power()

    def hold_proposals(self) -> None:
        self.faults.holding += self.machines

    def held(self, kind: type, **fields: object) -> Any:
        """The first delayed proposal that has these fields, if there is one."""
        of_kind = (each for each in self.faults.held if isinstance(each, kind))
        return next((each for each in of_kind if all(getattr(each, name) == fields[name] for name in fields)), None)

    def deliver(self, command: object) -> None:
        if command is not None:
            self.faults.deliver(command)
            self.wait(50)

    def depose_leader(self) -> None:
        """The leader is declared dead, and runs on without learning of it."""
        node = self.leader.node
        self.leader.deaf_until_us = LONG_US
        renew, node.cluster.registration.renew = node.cluster.registration.renew, lambda: self.leader.is_deaf or renew()
        self.faults.misjudge(self.leader, LONG_US)
        self.deliver(EndSession(node_id=node.node_id, incarnation=node.me.incarnation))

    def closers(self) -> list[Machine]:
        """The followers, in the order in which they try to close the segment while both are witnesses."""
        shift = int.from_bytes(self.checks.image.topics_by_name[self.where[0]].id[:4]) % 2
        return self.followers[shift:] + self.followers[:shift]
