"""A healthy node, and seeded programs that use our clients while they block, hang, fail, seek, pause and stop."""

import asyncio
import logging
import re

from simulation.brokers.machine import Machine
from simulation.brokers.timed import TimedWorld
from simulation.brokers.world import CLIENTS_HOST
from simulation.programs import rules
from simulation.programs.program import Program
from simulation.programs.script import BUSY, QUIET, TROUBLE_S, Script
from simulation.violations import Violation

from walrusmq.client import Admin, Producer

BACKLOG = 150
MAX_CALM_S = 220
BLAME = re.compile("has been silent|no answer (to|within)|didn't answer|check the broker")


class ProgramWorld(TimedWorld):
    option = " --programs"

    def __init__(self, seed, *, build=None, minutes=None, show=None):
        super().__init__(ProgramWorld._play, seed, show)
        self.script = Script.draw(seed, self.random("script"))
        self.is_troubled = True
        self.warnings = []
        self.keys = {where: [] for where in (*BUSY, QUIET)}
        self.unhandled = {where: set() for where in self.keys}
        self.programs = []
        self._chance = self.random("traffic")

    def hold(self, condition, rule, text):
        """Like `violations.hold`, but without an exception, which the clients would take for the handler's."""
        if not condition and self.checks.found is None:
            self.checks.found = Violation(rule, f"{text}, in {self.script}")

    def add_client_machine(self, name):
        machine = Machine(self, CLIENTS_HOST - 1 - len(self.programs), name)
        machine.rate = 1
        self._hosts[machine.host] = machine
        self._processes.append(machine.process)
        return machine

    def spawn_on(self, machine, work):
        self._tasks.append(machine.process.create_task(work))
        return self._tasks[-1]

    def lane_of(self, where, offset):
        order = "none" if self.script.is_shared else self.script.order
        return where, {"key": self.keys[where][offset], "partition": None, "none": offset}[order]

    def mark_handled(self, where, offset):
        script = self.script
        has_slow_gaps = script.order == "key" and script.keys == 3 and script.concurrency > 1
        may_repeat = script.has("hang", "freeze", "seek", "fail", "pause") or has_slow_gaps
        rule = rules.CLEAN_STOP if script.has("stop", "rebalance") else rules.DUE_WORK
        self.hold(may_repeat or offset in self.unhandled[where], rule, f"{where} at {offset} is handled again")

        self.unhandled[where].discard(offset)
        self.statistics.acknowledged += 1

    def _hear(self, record):
        if record.levelno >= logging.WARNING:
            self.warnings.append(record.getMessage())
            self.hold(not BLAME.search(record.getMessage()), rules.OWN_TIME, record.getMessage())
        return True

    def run(self):
        logging.getLogger("walrusmq.client").addFilter(self._hear)
        try:
            return super().run()
        finally:
            logging.getLogger("walrusmq.client").removeFilter(self._hear)

    async def _play(self):
        self.address = self.node.bootstrap_servers
        self.trace.note("world", str(self.script))
        async with Admin(self.address) as self._admin, Producer(self.address) as self._producer:
            for topic, partitions in ("busy", len(BUSY)), ("quiet", 1), ("results", 1):
                await self._admin.create_topic(topic, partitions=partitions)
            await self._send([BUSY[0]] * BACKLOG)

            await self._run_troubles()
            self.is_troubled = False
            await self._run_calm()

    async def _run_troubles(self):
        # Only one program has troubles, since blocks of two machines would have to end in the reverse order.
        first = Program(self, "first", self.script.troubles)
        self.programs.append(first)
        stop_at, join_at = self._chance.sample(range(3, 30), 2)

        for second in range(TROUBLE_S):
            if second == stop_at and self.script.has("stop"):
                first.machine.process.call_soon(first.stop)
                self.programs.append(Program(self, "successor"))
            if second == join_at and self.script.has("rebalance"):
                self.programs.append(Program(self, "second"))

            await self._send(self._chance.choices([*BUSY, QUIET], weights=(20, 4, 1), k=7))
            await self._watch_for_a_second()

    async def _run_calm(self):
        for _ in range(MAX_CALM_S):
            if not any(self.unhandled.values()) and not any(program.lanes for program in self.programs):
                break
            await self._watch_for_a_second()
        self.hold(not any(self.unhandled.values()), rules.ALL_HANDLED, f"left: {self.unhandled}")

        for program in self.programs:
            program.machine.process.call_soon(program.stop)
        while not all(program.task.done() for program in self.programs):
            await self._watch_for_a_second()

        members = (await self._admin.describe_group("g")).members
        self.hold(not members or self.script.is_static, rules.CLEAN_STOP, f"{members} haven't left")
        for program in self.programs:
            program.machine.process.report_lost_errors()

    async def _send(self, partitions):
        for where in partitions:
            key = b"%d" % self._chance.randrange(self.script.keys) if self.script.keys else None
            self.unhandled[where].add(len(self.keys[where]))
            self.keys[where].append(key)
            await self._producer.enqueue(where.topic, b"value", key, where.partition)
        await self._producer.flush()

    async def _watch_for_a_second(self):
        await asyncio.sleep(1)
        for program in self.programs:
            program.count_wait(1)

        if not self.script.is_shared:
            for where, offset in (await self._admin.group_offsets("g")).items():
                first = min(self.unhandled[where], default=offset)
                self.hold(offset <= first, rules.NONE_SKIPPED, f"{where} is committed up to {offset}, without {first}")
