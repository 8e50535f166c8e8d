"""Whole nodes in one thread, with clients and faults, all drawn from one seed.

A run has two phases. In the *turmoil*, faults are injected, and only safety is checked. In the *calm*, the faults have
ended, and every partition must accept records again and regain all its replicas.
"""

import asyncio
import contextlib
import gc
import logging
import random
import sys
from collections.abc import Callable, Coroutine
from dataclasses import replace
from typing import Any

from greenlet import getcurrent
from simulation.brokers import registry, shares, system, wrong_clocks
from simulation.brokers.administrator import Operator
from simulation.brokers.bit_rot import BitRot
from simulation.brokers.careless import healthy_turmoil
from simulation.brokers.checks import Checks, log_path
from simulation.brokers.clients import Committer, Consumer, IdempotentProducer, Producer
from simulation.brokers.crowd import crowded_turmoil
from simulation.brokers.damage import Damage
from simulation.brokers.faults import APPEND, COMMAND, USUAL_DELAY_S, Faults
from simulation.brokers.full_disks import fill_in_some_seeds
from simulation.brokers.machine import INTERNAL_PORT, Machine
from simulation.brokers.pauses import pause_in_some_seeds
from simulation.brokers.placers import placers_of
from simulation.brokers.plan import Plan, draw_plan
from simulation.brokers.process import Process, Running
from simulation.brokers.racks import RackReaders
from simulation.brokers.records import Where
from simulation.brokers.rollbacks import roll_back_in_some_seeds
from simulation.brokers.sick_disks import DISK_TIMEOUT_MS, SickDisks
from simulation.brokers.slow_disks import slow_turmoil
from simulation.brokers.tcp import Network
from simulation.brokers.transactions import (
    ENDS,
    FIRST_PROTOCOL,
    SECOND_PROTOCOL,
    CommittedReader,
    TransactionalProducer,
)
from simulation.events import US_PER_MS, US_PER_S, EventQueue
from simulation.statistics import Statistics
from simulation.trace import Trace
from simulation.violations import Violation
from support.external.buckets import MemoryBucket

from walrusmq.broker.repair.segment_names import SegmentName
from walrusmq.consensus.metadata_log import MetadataLog
from walrusmq.segments.follower import follower_log
from walrusmq.segments.leader import rollover_thresholds
from walrusmq.segments.sealed import merging
from walrusmq.segments.sync import journal

STARTS = "a new cluster starts"
WRITABLE = "once the faults end, every partition takes records"
REPLICATED = "once the faults end, every segment gets all its replicas"
TIDY = "once the faults end, no node keeps a log that it doesn't need"
READABLE = "once the faults end, every record can be read"

STEP_US = 100 * US_PER_MS
CLIENTS_HOST = 250


class _Log(logging.Handler):
    """Puts the nodes' log lines into the trace. A traceback fails the run."""

    def emit(self, record: logging.LogRecord) -> None:
        process = Running.process
        if not process.is_dead:
            process.machine.note(f"{record.levelname.lower()}: {record.getMessage()}")
            if record.exc_info and record.levelno >= logging.ERROR:
                process.world.checks.unexpected(process.machine, record.getMessage(), record.exc_info[1])


class BrokerWorld:
    """One seed. `run` raises Violation if a promise is broken. It needs a process of its own (see `system`)."""

    option = " --brokers"
    ages_by_timestamp = False
    """Whether records with old timestamps count as old, so that a seed needn't run for weeks."""

    def __init__(
        self,
        seed: int,
        *,
        build: None = None,
        plan: Plan | None = None,
        minutes: int | None = None,
        show: Callable[[str], None] | None = None,
    ) -> None:
        """``plan`` and ``minutes`` of turmoil override the seed's values. ``show`` gets the trace line by line."""
        self.seed = seed
        self.has_windows_rules = plan is None and seed % 4 == 3
        """Whether the disks enforce Windows' rules, such as that an open file can't be replaced. Off in scenarios."""
        self.plan = plan or draw_plan(self.random("plan"))
        if minutes is not None:
            self.plan = replace(self.plan, turmoil_us=minutes * 60 * US_PER_S)
        self.events = EventQueue()
        self.trace = Trace(self.events, show)
        self.statistics = Statistics(worlds=1)
        self.timing = self.random("timing")
        self.stack = getcurrent()
        self.network = Network(self)
        self.bucket = MemoryBucket(self.random("bucket"))
        self.bucket.delay_s = USUAL_DELAY_S
        self.checks = Checks(self)
        self.faults = Faults(self)
        self.damage = Damage(self)
        self.bit_rot = BitRot(self)
        self.sick_disks = SickDisks(self)
        self.queue = shares.Queue(self)
        self.rack_readers = RackReaders(self)
        self.registry = registry.Registry(self)
        self.operator = Operator(self)
        self.machines: list[Machine] = []
        self.clients = Machine(self, CLIENTS_HOST, "clients")
        self.partitions = [(name, index) for name in self.plan.topics for index in range(self.plan.partitions(name))]
        self.is_ending = False
        """Whether no more faults begin."""
        self.is_calm = False
        self._processes = [self.clients.process]
        self._hosts = {self.clients.host: self.clients}
        self._writers: list[Producer | Committer | TransactionalProducer] = []
        self._tasks: list[asyncio.Task[Any]] = []

    def random(self, name: str) -> random.Random:
        return random.Random(f"{self.seed} {name}")

    @property
    def in_service(self) -> list[Machine]:
        return [machine for machine in self.machines if not machine.is_retired]

    def machine_at(self, host: str) -> Machine:
        return self._hosts[host]

    def machine_of(self, node_id: int) -> Machine:
        return next(machine for machine in self.machines if machine.node_id == node_id)

    def add_machine(self) -> Machine:
        machine = Machine(self, len(self.machines) + 1)
        self.machines.append(machine)
        self._hosts[machine.host] = machine
        return machine

    def new_process(self, machine: Machine) -> Process:
        self._processes.append(Process(machine))
        return self._processes[-1]

    def rack_of(self, machine: Machine) -> str | None:
        """Half of the seeds have racks. With more than three nodes, those are often uneven."""
        if self.plan.racks:
            return self.plan.racks[machine.number - 1]
        if self.plan.nodes == 3 and not self.plan.assigned and self.seed % 2 == 1:
            return "abc"[machine.number % 3]
        has_racks = self.plan.nodes > 3 and not self.plan.assigned and self.seed % 2 == 1
        return self.random(f"rack of {machine}").choice("abc") if has_racks else None

    def settings(self, machine: Machine) -> dict[str, object]:
        plan = self.plan
        given: dict[str, object] = {
            "cluster.secret": "the same on all nodes",
            "fsync": plan.fsync,
            "lease.ms": plan.lease_ms,
            "disk.timeout.ms": 3_000 if plan.slow_sync_us else DISK_TIMEOUT_MS,
            "replica.rejoin.ms": plan.rejoin_ms,
            "repair.delay.ms": plan.repair_delay_ms,
            "monitor.check.ms": 500,
            "log.retention.check.interval.ms": 1_000,
            "log.cleaner.backoff.ms": 1_000,
            "log.segment.delete.delay.ms": 500,
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.num.partitions": 2,
            "auto.leader.rebalance.enable": not plan.assigned,
            **shares.SETTINGS,
            **wrong_clocks.SETTINGS,
        }
        if plan.copies == 1:
            given |= {"default.replication.factor": 1, "offsets.topic.replication.factor": 1}
            given["transaction.state.log.replication.factor"] = 1
        if plan.local_retention_bytes is not None:
            given |= {"remote.storage.url": "file:///simulated", "remote.storage.delete.delay.ms": 2_000}
            given |= {"remote.snapshot.interval.ms": 3_000, "remote.snapshot.count": 1}
            given["remote.storage.upload.ms"] = 500
            given["log.local.retention.bytes"] = plan.local_retention_bytes
        if rack := self.rack_of(machine):
            given["broker.rack"] = rack
        if plan.has_registry:
            given |= {"schema.registry": True, "schema.registry.listen": f"{machine.host}:{registry.PORT}"}
        if others := [f"{each.host}:{INTERNAL_PORT}" for each in self.machines if each is not machine]:
            given["join"] = ",".join(others)
        return given

    def command_applied(self, index: int, command: Any) -> None:
        self.statistics.committed += 1
        self.faults.happens(COMMAND, Running.process.machine)
        self.trace.note("image", f"{index}: {command}")

    def record_appended(self, machine: Machine) -> None:
        self.faults.happens(APPEND, machine)

    def spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run a client's work."""
        self._tasks.append(task := self.clients.process.create_task(work))
        return task

    def run(self) -> Statistics:
        """Run the seed, and return what happened."""
        system.replace_system()
        random.seed(self.seed)
        journal.FLUSH_BYTES, journal.MAX_FILE_BYTES = self.plan.journal_bytes, self.plan.journal_bytes + 1024
        rollover_thresholds.CHECKPOINT_INTERVAL_BYTES = self.plan.checkpoint_bytes
        follower_log.CHECKPOINT_INTERVAL_BYTES = rollover_thresholds.CHECKPOINT_INTERVAL_BYTES
        merging.MIN_PIECES = self.plan.min_merged
        MetadataLog.__init__.__kwdefaults__.update(
            snapshot_every_entries=self.plan.snapshot_entries, log_file_bytes=4096
        )
        logger = logging.getLogger("walrusmq")
        logger.handlers, logger.propagate = [_Log()], False
        logger.setLevel(logging.INFO)
        gc.disable()  # a collection would finalise the coroutines of dead processes at unrepeatable moments
        try:
            self.trace.note("world", str(self.plan))
            self._found_cluster()
            self.turmoil()
            self._calm()
        finally:
            self._clean_up()
        self.statistics.virtual_us, self.statistics.events = self.events.now_us, self.events.event_count
        return self.statistics

    def run_for(self, duration_us: int) -> None:
        until_us, checks = self.events.now_us + duration_us, self.checks
        while checks.found is None and self.events.run_next(until_us):
            pass
        for task in self._tasks:
            if task.done() and not task.cancelled():
                task.result()
        if checks.found is not None:
            raise checks.found

    def run_until(self, lacking: Callable[[], object], check: str, step_us: int = STEP_US, more_us: int = 0) -> None:
        """Run until ``lacking`` returns a false value. If that takes too long, ``check`` fails with the last value."""
        patience_us = self.plan.patience_us + more_us
        until_us = self.events.now_us + patience_us
        while what := lacking():
            if self.events.now_us > until_us:
                raise Violation(check, f"after {patience_us // US_PER_S} s: {what}")
            self.run_for(step_us)

    def _found_cluster(self) -> None:
        for _ in range(self.plan.nodes):
            self.add_machine().start()
            self.run_until(self._not_serving, STARTS, 10_000)
        self.run_until(lambda: not self.operator.is_quorum_whole, STARTS, 10_000)
        self.operator.create_topics()
        self.run_until(self._unfinished_jobs, STARTS, 10_000)

    def start_clients(self) -> None:
        for where in self.partitions:
            name = f"{where[0]}/{where[1]}"
            self._writers += [
                IdempotentProducer(self, f"idempotent {name}", where),
                Producer(self, f"plain {name}", where),
            ]
            self.spawn(Consumer(self, f"consumer {name}", where).run())
        self._writers.append(Committer(self, "committer"))
        if self.plan.has_transactions:
            self._writers.append(TransactionalProducer(self, "first protocol", FIRST_PROTOCOL))
            self._writers.append(TransactionalProducer(self, "second protocol", SECOND_PROTOCOL))
            for where in self.partitions:
                self.spawn(CommittedReader(self, f"committed {where[0]}/{where[1]}", where).run())
        for writer in self._writers:
            self.spawn(writer.run())

    def add_partition(self, where: Where, *writers: Producer) -> None:
        """Write and read one more partition for the rest of the run, with all checks."""
        self.partitions.append(where)
        self._writers += writers
        for client in (*writers, Consumer(self, f"consumer {where[0]}/{where[1]}", where)):
            self.spawn(client.run())

    def turmoil(self) -> None:
        """Run the clients while random faults strike. `Scene` overrides this method to run a script."""
        if self.plan.is_healthy:
            healthy_turmoil(self)
            return
        if self.plan.crowd:
            crowded_turmoil(self)
            return
        if self.plan.slow_sync_us:
            slow_turmoil(self)
            return
        roll_back_in_some_seeds(self)
        self._writers += placers_of(self)
        self.start_clients()
        self.rack_readers.start()
        self.queue.start()
        self.run_for(US_PER_S // 2)
        pause_in_some_seeds(self)
        wrong_clocks.jump_in_some_seeds(self)
        if not fill_in_some_seeds(self):
            self.sick_disks.last()
        self.faults.begin()
        self.run_for(self.plan.turmoil_us)

    def _calm(self) -> None:
        self.is_ending = True
        self.run_for(max(0, self.faults.ends_us - self.events.now_us))
        self.trace.note("world", "calm from here on")
        self.run_until(lambda: self._unfinished_jobs() or self._not_serving(), WRITABLE)
        self.is_calm = True
        if not self._writers:
            self._writers = [Producer(self, f"last {where[0]}/{where[1]}", where) for where in self.partitions]
            for writer in self._writers:
                self.spawn(writer.run())
        self.run_until(lambda: [writer.name for writer in self._writers if not writer.is_done], WRITABLE)
        if self.plan.has_transactions:
            stable = {
                each: self.spawn(CommittedReader(self, f"stable {each}", each).read_stable())
                for each in self.partitions
            }
            self.run_until(lambda: [where for where, reader in stable.items() if not reader.done()], ENDS)
        self.run_until(self.queue.backlog, shares.NONE_SKIPPED)
        if self.plan.has_registry:
            self.registry.check_end()
        self.run_until(self.lacking, REPLICATED)
        self.rack_readers.check_calm()
        self.run_until(self._leftovers, TIDY)
        readers = {where: self.spawn(Consumer(self, f"reader {where}", where).read_all()) for where in self.partitions}
        self.run_until(lambda: [where for where, reader in readers.items() if not reader.done()], READABLE)
        ends: dict[Where, int] = {where: reader.result() for where, reader in readers.items()}
        self.checks.check_end(ends)
        self.checks.check_store()
        for machine in self.in_service:
            machine.process.report_lost_errors()
        self.run_for(0)

    def _not_serving(self) -> list[Machine]:
        return [machine for machine in self.in_service if not machine.is_serving]

    def _unfinished_jobs(self) -> list[str]:
        return [job.get_coro().__qualname__ for job in self.operator.jobs if not job.done()]

    def lacking(self) -> str | None:
        """Describe a missing node or a segment that lacks a replica. Returns None if the cluster has recovered."""
        image, machines = self.checks.image, {machine.node_id: machine for machine in self.in_service}
        if self._not_serving() or {node.id for node in image.live_nodes} != machines.keys():
            return f"nodes {list(machines)} should be live"
        if image.nodes.keys() != machines.keys():
            return f"only nodes {list(machines)} should be registered"
        for topic, index, partition in image.partitions():
            if len(image.current_members(partition)) < self.plan.copies > 1:
                return f"{topic.name}/{index} has {partition.open}"
            for segment in partition.sealed:
                path = log_path(topic, index, segment)
                holders = [each for each in segment.holders if self.checks.has_copy(machines[each], path, segment)]
                if self.plan.copies == 1 and any(self.damage.has_harmed(each, path) for each in machines.values()):
                    continue  # the only replica was lost before the seal was committed
                needed = 0 if segment.stored_key and not topic.name.startswith("__") else self.plan.copies
                if segment.size_bytes and self.plan.local_retention_bytes is not None and not segment.stored_key:
                    return f"{topic.name}/{index} {segment} isn't stored"
                if segment.size_bytes and not len(segment.holders) == len(holders) >= needed:
                    return f"nodes {holders} have {topic.name}/{index} {segment}"
        return None

    def _leftovers(self) -> list[str]:
        """The logs that nodes keep without being their holders, except replicas that a pending proposal still needs."""
        image, found = self.checks.image, []
        for machine in self.in_service:
            transfers = machine.node.partitions.repair().transfers
            for topic, index, partition in image.partitions():
                needed = {log_path(topic, index, each) for each in partition.sealed if machine.node_id in each.holders}
                needed.add(opened := log_path(topic, index, partition.open))
                for path, file in machine.disk.files(opened.rpartition("/")[0]):
                    is_stray = path.endswith(".log") and file.cached and path not in needed
                    if is_stray and not self.damage.has_harmed(machine, path):  # a fault may have put it back
                        name = SegmentName(topic.id, index, int(path.rpartition("/")[2][:10]))
                        found += [] if transfers.kept.known_generations(name) else [f"{machine} has {path}"]
        return found

    def _clean_up(self) -> None:
        """Free everything now. The dead processes' coroutines raise errors as they are finalised."""
        hook, sys.unraisablehook = sys.unraisablehook, lambda _: None
        for process in self._processes:
            process.die()
        for process in self._processes:
            Running.process = process
            for thread in process.threads:
                thread.unwind()
            asyncio._set_running_loop(process)
            for task in process.tasks:
                _close(task)
            asyncio._set_running_loop(None)
        system.numbers.clear()
        gc.collect()
        sys.unraisablehook = hook


def _close(task: asyncio.Task[Any]) -> None:
    """End a task's coroutine, whatever its ``finally`` blocks raise or wait for."""
    while task.get_coro().cr_frame is not None:
        with contextlib.suppress(BaseException):
            task.get_coro().close()


def digest(seed: int) -> str:
    """The hash of a seed's trace."""
    world = BrokerWorld(seed)
    world.run()
    return world.trace.digest()
