"""Disks that keep hanging or returning errors (*sick* disks). The cluster must make progress before they recover."""

import asyncio
import errno
import re
from typing import TYPE_CHECKING

from simulation.brokers.clients import Committer, Consumer, Producer
from simulation.brokers.disk import TOPICS
from simulation.brokers.machine import Machine
from simulation.brokers.sick_files import HANGS, KINDS, PLACES, READS, SYNCS, Sickness
from simulation.brokers.wire import Client, Unanswered
from simulation.events import US_PER_MS, US_PER_S
from simulation.violations import Violation

from walrusmq.protocol.messages.metadata import MetadataRequest

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

GOES_ON = "while a minority of disks is sick, every partition is written and read"
NO_STALE_ANSWERS = "a node that can't store the metadata log answers no client"
STAYS = "while the syncs of a majority hang, no session ends"

FRACTION = 0.4
"""The fraction of the seeds with replication that begin with a disk that stays sick."""
DISK_TIMEOUT_MS = 1_500
SYNCS_FOR_A_QUEUED_RECORD = 4
"""On slow disks, a share group falls behind: after every few acknowledgements, it waits for a rollover of its state."""


class SickDisks:
    """Makes disks sick. Progress is checked before any other fault begins, so only the disks can explain a stall."""

    def __init__(self, world: BrokerWorld) -> None:
        self._world = world
        self._chance = world.random("sick disks")

    def _draw(self) -> Sickness:
        return Sickness(*self._chance.choice(KINDS), self._chance.choice(PLACES))

    def infect(self, machine: Machine, sickness: Sickness) -> None:
        machine.note(f"has a sick disk: {sickness}")
        machine.sickness = sickness

    def cure_after(self, machine: Machine, duration_us: int) -> None:
        world, sickness = self._world, machine.sickness

        def cure() -> None:
            if machine.sickness is sickness is not None:
                machine.note("has a healthy disk again")
                machine.sickness = None

        world.faults.ends_us = max(world.faults.ends_us, world.events.now_us + duration_us)
        world.events.after(duration_us, cure)

    def sicken_disk(self, machine: Machine, duration_us: int) -> None:
        """A fault of the turmoil, which ends by itself."""
        sickness = self._draw()
        if sickness.fails_reads:  # this counts as damage, which only one disk may have
            machine = self._world.damage.victim or self._world.bit_rot.victim or machine
        self.infect(machine, sickness)
        self.cure_after(machine, duration_us)

    def is_another_unreadable(self, victim: Machine) -> bool:
        """Whether another disk fails its reads, which counts as damage. The two may have a segment's only replicas."""
        return any(each.sickness and each.sickness.fails_reads for each in self._world.in_service if each is not victim)

    def last(self) -> None:
        """In some seeds, check progress under a sickness. It is cured in the turmoil that follows."""
        world, chance = self._world, self._chance
        if world.plan.copies == 1 or chance.random() >= FRACTION:
            return
        world.run_for(chance.randint(0, 1_500) * US_PER_MS)
        story = chance.choices([self._minority_is_sick, self._sector_is_bad, self.majority_hangs], [8, 2, 1])[0]
        story()
        world.statistics.faults["lasting: " + story.__name__.strip("_").replace("_", " ")] += 1
        for machine in world.in_service:
            if machine.sickness is not None:
                self.cure_after(machine, chance.choice([0, chance.randint(0, world.plan.turmoil_us)]))

    def _minority_is_sick(self) -> None:
        world, chance = self._world, self._chance
        controller = world.machine_of(world.machines[0].node.proposer.controller_id)
        voters = controller.node.log.core.configuration.voters
        sick = chance.sample(world.in_service, chance.randint(1, (len(voters) - 1) // 2))
        if controller not in sick and chance.random() < 0.3:
            sick[0] = controller
        for machine in sick:
            self.infect(machine, self._draw())
            world.run_for(chance.choice([0, 300, 1_000]) * US_PER_MS)
        world.run_for(US_PER_S // 2)
        self.check_progress()
        for machine in sick:
            self._check_answers(machine)

    def _sector_is_bad(self) -> None:
        world = self._world
        logs = [
            (machine, path)
            for machine in world.in_service
            for path, file in machine.disk.files(TOPICS)
            if path.endswith(".log") and file.cached
        ]
        if logs:
            machine, path = self._chance.choice(logs)
            self.infect(machine, Sickness("a bad sector", READS, errno.EIO, f"{re.escape(path)}$", True))
            self.check_progress()

    def majority_hangs(self) -> None:
        """Hang the syncs of most nodes, as shared storage can. No session may end, since a failover wouldn't help."""
        world = self._world
        before = {node.id: node.incarnation for node in world.checks.image.live_nodes}
        controller = world.machines[0].node.proposer.controller_id
        is_spared = self._chance.random() < 0.5
        for machine in world.in_service:
            if not (is_spared and machine.node_id == controller):
                self.infect(machine, Sickness("syncs hang", SYNCS, HANGS))
        world.run_for(3 * DISK_TIMEOUT_MS * US_PER_MS)
        is_frozen = any(machine.files.is_blocked for machine in world.in_service)
        for machine in world.in_service:
            self.cure_after(machine, 0)
        world.run_for(DISK_TIMEOUT_MS * US_PER_MS)
        after = {node.id: node.incarnation for node in world.checks.image.live_nodes}
        if after != before and not is_frozen:
            raise Violation(STAYS, f"the live nodes and their incarnations were {before}, and are {after}")

    def check_progress(self) -> None:
        """Check that each partition can be written and read, that a group commits, and that a share group advances."""
        world = self._world
        work = {f"using {where}": self._write_and_read(where) for where in world.partitions}
        work["committing"] = self._commit()
        backlog = set(world.queue.backlog())
        tasks = {what: world.spawn(each) for what, each in work.items()}
        world.run_until(lambda: [what for what, task in tasks.items() if not task.done()], GOES_ON)

        working_us = len(backlog) * SYNCS_FOR_A_QUEUED_RECORD * world.plan.slow_sync_us
        world.run_until(
            lambda: [record for record in world.queue.backlog() if record in backlog], GOES_ON, more_us=working_us
        )

    async def _write_and_read(self, where: tuple[str, int]) -> None:
        producer = Producer(self._world, f"patient {where[0]}/{where[1]}", where)
        while not await producer.produce(1):
            pass
        await Consumer(self._world, f"patient reader {where[0]}/{where[1]}", where).read_all()

    async def _commit(self) -> None:
        committer = next(each for each in self._world._writers if isinstance(each, Committer))
        count = committer.commit_count
        while committer.commit_count == count:  # noqa: ASYNC110 (virtual time)
            await asyncio.sleep(0.1)

    def _check_answers(self, machine: Machine) -> None:
        """Once the image of a sick node has fallen behind for good, clients must get nothing from it."""
        world, sickness = self._world, machine.sickness
        if sickness.calls == READS or not any("/metadata/" in path for path in sickness.struck):
            return
        client = Client(world, f"visitor of {machine}")

        async def ask_until_refused() -> None:
            while True:
                try:
                    await client.ask(machine.host, MetadataRequest(topics=None), 9, 0.3)
                except Unanswered:
                    return
                await asyncio.sleep(0.3)

        asking = world.spawn(ask_until_refused())
        world.run_until(lambda: not asking.done() and f"{machine} still answers, with {sickness}", NO_STALE_ANSWERS)
