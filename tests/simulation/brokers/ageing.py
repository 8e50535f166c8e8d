"""Three nodes with an object store live through many weeks, whose intervals are shortened to seconds.

Each day brings the same amount of data, and takes as much away. So once the first weeks have passed, nothing that
`Usage` counts may grow. ``PYTHONPATH=tests python -m simulation.brokers.ageing WEEKS`` prints each week's counts.
"""

import asyncio
import gc
import sys
from collections.abc import Callable, Coroutine
from contextlib import ExitStack
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple
from unittest.mock import patch

from simulation.brokers.disk import DATA
from simulation.brokers.machine import CLIENT_PORT, INTERNAL_PORT, Machine
from simulation.brokers.plan import Plan
from simulation.brokers.store_world import URL, _Checks
from simulation.brokers.world import STARTS, BrokerWorld
from simulation.events import US_PER_MS, US_PER_S

from walrusmq.broker.groups import rebalances
from walrusmq.broker.handlers.records import fetch_sessions
from walrusmq.broker.metadata import appliers, first_epochs
from walrusmq.broker.object_store import availability, snapshots
from walrusmq.broker.server import listener
from walrusmq.client import Admin, Consumer, Producer, TopicPartition
from walrusmq.segments.log import expected_files

DAY_MS = 2_000
WEEK_MS = 7 * DAY_MS
SETTLING_MS = 5 * DAY_MS
"""Before a week is measured, compaction ends, and replaced objects outlive their snapshots and their delay."""
WRITES_PER_DAY = 3
KEYS = 1_500
"""The keys of the compacted topic. Each write changes another one, and a year doesn't get through all of them."""
REMEMBERED = 10
"""In place of the limits on what a node remembers of topics, groups and clients that are gone. They take years."""
SHORTENED = (
    (availability, "CHECK_S", 0.5),
    (snapshots, "EARLY_MS", 300),
    (appliers, "MAX_DELETED_TOPICS", REMEMBERED),
    (first_epochs, "MAX_DELETED_NAMES", REMEMBERED),
    (expected_files, "MAX_DELETED", REMEMBERED),
    (rebalances, "MAX_GROUPS", REMEMBERED),
    (listener, "MAX_ONE_RECORD_CONNECTIONS", REMEMBERED),
    (fetch_sessions, "EVICT_AFTER_S", DAY_MS / 1000),
)
TOPICS = {
    "events": {"retention.ms": str(WEEK_MS)},
    "table": {"cleanup.policy": "compact", "max.compaction.lag.ms": "500", "delete.retention.ms": str(DAY_MS)},
}
SERVES = "an old cluster serves its clients"


class Usage(NamedTuple):
    """What the cluster holds at the end of a week, and what it does while idle."""

    segments: int
    files: int
    disk_bytes: int
    objects: int
    object_bytes: int
    metadata_bytes: int
    memory_bytes: int
    """The size of the Python objects that the nodes can reach."""
    idle_calls: int
    """The function calls of an idle day, which stand for its CPU time and don't depend on the machine."""


class AgeingWorld(BrokerWorld):
    """`run` fills `usage`, with one item for each week."""

    def __init__(self, weeks: int, *, restarts: bool = True, show: Callable[[str], None] | None = None) -> None:
        """Without weekly ``restarts``, each process lives to the end, and shows what it never frees."""
        super().__init__(0, plan=Plan(topics=(), snapshot_entries=100, min_merged=4), show=show)
        self.checks = _Checks(self)
        self.usage: list[Usage] = []
        self._weeks, self._restarts = weeks, restarts
        self._day = 0

    def settings(self, machine: Machine) -> dict[str, object]:
        given: dict[str, object] = {
            "cluster.secret": "the same on all nodes",
            "replica.rejoin.ms": 200,
            "monitor.check.ms": 500,
            "log.retention.check.interval.ms": 1_000,
            "log.roll.ms": WEEK_MS,
            "log.segment.delete.delay.ms": 500,
            "log.cleaner.backoff.ms": 1_000,
            "log.cleaner.delete.retention.ms": DAY_MS,
            "offsets.topic.num.partitions": 1,
            "offsets.topic.segment.bytes": 1 << 20,
            "offsets.retention.minutes": 1,
            "offsets.retention.check.interval.ms": DAY_MS,
            "transaction.state.log.num.partitions": 1,
            "transactional.id.expiration.ms": WEEK_MS,
            "transaction.remove.expired.transaction.cleanup.interval.ms": DAY_MS,
            "producer.id.expiration.ms": DAY_MS,
            "remote.storage.url": URL,
            "remote.storage.upload.ms": 500,
            "remote.storage.delete.delay.ms": DAY_MS,
            "remote.snapshot.interval.ms": DAY_MS,
            "remote.snapshot.count": 2,
            "topic.restore.ms": 7 * DAY_MS,
        }
        if others := [f"{each.host}:{INTERNAL_PORT}" for each in self.machines if each is not machine]:
            given["join"] = ",".join(others)
        return given

    def run(self) -> Any:
        with ExitStack() as stack:
            for change in SHORTENED:
                stack.enter_context(patch.object(*change))
            return super().run()

    def _found_cluster(self) -> None:
        for _ in range(self.plan.nodes):
            self.add_machine().start()
            self.run_until(self._not_serving, STARTS, 10_000)
        self.run_until(lambda: len(self.machines[0].node.log.core.configuration.voters) < self.plan.nodes, STARTS)
        self._bootstrap = ",".join(f"{each.host}:{CLIENT_PORT}" for each in self.machines)
        self._do(self._create_topics())

    def turmoil(self) -> None:
        for _ in range(self._weeks):
            for _ in range(5):
                self._do(self._live_a_day())
            for machine in self.machines if self._restarts else ():
                self._restart(machine)
            self.run_for(SETTLING_MS * US_PER_MS)
            self.usage.append(self._measure())
            self.trace.note("world", f"week {len(self.usage)}: {self.usage[-1]}")

    def _calm(self) -> None:
        self._do(self._check_table())
        for machine in self.machines:
            machine.process.report_lost_errors()
        self.run_for(0)

    def _do(self, work: Coroutine[Any, Any, None]) -> None:
        task = self.spawn(work)
        self.run_until(lambda: not task.done() and f"{work.__qualname__} doesn't end", SERVES, 50_000)

    def _restart(self, machine: Machine) -> None:
        old = machine.node
        machine.stop(100 * US_PER_MS)
        self.run_until(lambda: machine.node is old or not machine.is_serving, STARTS, 50_000)
        self.run_for(US_PER_S // 2)

    async def _create_topics(self) -> None:
        async with Admin(self._bootstrap) as admin, Producer(self._bootstrap) as producer:
            for name, configs in TOPICS.items():
                await admin.create_topic(name, partitions=1, configs=configs)
            for key in range(KEYS):
                await producer.send("table", b"old", key=b"%d" % key)

    async def _live_a_day(self) -> None:
        """A job with its own topic, producers and group runs once, and leaves everything but its topic behind."""
        self._day += 1
        job, bootstrap = f"job-{self._day:04}", self._bootstrap
        async with Admin(bootstrap) as admin, Producer(bootstrap) as producer:
            await admin.create_topic(job, partitions=1)
            async with Producer(bootstrap, transactional_id=job) as careful, careful.transaction():
                await careful.send(job, b"input")
                await careful.send("events", b"begun")
            async with Consumer(bootstrap, job, group=job) as consumer:
                await consumer.getone()
                await consumer.commit()
            await admin.reset_group(f"old-{job}", {TopicPartition("events", 0): 0})
            for write in range(WRITES_PER_DAY):
                await producer.send("events", b"an event")
                await producer.send("table", b"new", key=b"%d" % (self._day * WRITES_PER_DAY + write))
                await producer.send("table", None if write else b"soon gone", key=job.encode())
                await producer.flush()
                await asyncio.sleep(DAY_MS / 1000 / WRITES_PER_DAY)
            await admin.delete_topic(job)

    async def _check_table(self) -> None:
        changed = range(WRITES_PER_DAY, (self._day + 1) * WRITES_PER_DAY)
        async with Consumer(self._bootstrap, "table") as consumer:
            table = {record.key: record.value async for record in consumer.read(until="end")}
        expected = {b"%d" % key: b"new" if key in changed else b"old" for key in range(KEYS)}
        assert {key: value for key, value in table.items() if value is not None} == expected

    def _measure(self) -> Usage:
        calls = 0

        def count(frame: Any, event: str, _: Any) -> None:
            nonlocal calls
            calls += event == "call" and "walrusmq" in frame.f_globals.get("__name__", "")

        sys.setprofile(count)
        try:
            self.run_for(DAY_MS * US_PER_MS)
        finally:
            sys.setprofile(None)
        image = self.machines[0].node.image
        files = [(path, file) for each in self.machines for path, file in each.disk.files(DATA)]
        return Usage(
            segments=image.sealed_segment_count,
            files=len(files),
            disk_bytes=sum(len(file.cached) for path, file in files if not path.endswith("reserve")),
            objects=len(self.bucket.objects),
            object_bytes=sum(map(len, self.bucket.objects.values())),
            metadata_bytes=len(image.snapshot()),
            memory_bytes=reachable_bytes([each.node for each in self.machines]),
            idle_calls=calls,
        )


def reachable_bytes(roots: list[object]) -> int:
    """The size of the objects that the roots refer to, without code, and without the simulator's own objects."""
    seen, waiting, size_bytes = set(), list(roots), 0
    while waiting:
        each = waiting.pop()
        is_code = isinstance(each, type | ModuleType | CodeType | BuiltinFunctionType)
        if id(each) in seen or is_code or type(each).__module__.startswith(("simulation", "support", "logging")):
            continue
        seen.add(id(each))
        size_bytes += sys.getsizeof(each)
        waiting += each.__closure__ or () if isinstance(each, FunctionType) else gc.get_referents(each)
    return size_bytes


def live(weeks: int, *, restarts: bool) -> list[Usage]:
    """Each week's usage. This needs a process of its own."""
    world = AgeingWorld(weeks, restarts=restarts)
    world.run()
    return world.usage


if __name__ == "__main__":
    AgeingWorld(
        int(sys.argv[1]),
        restarts="--no-restarts" not in sys.argv,
        show=lambda line: print(line, flush=True) if "--trace" in sys.argv or " week " in line else None,
    ).run()
