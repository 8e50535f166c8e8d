"""A machine: its clocks, its disk, and the process that runs on it."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from simulation.brokers.disk import DATA, Disk, DiskFiles
from simulation.brokers.process import Process
from simulation.brokers.sick_files import SickFiles, Sickness
from simulation.brokers.sync_queue import SyncQueue
from simulation.clock import MAX_BEGIN_S, MAX_DRIFT_PPM, PPM
from simulation.events import US_PER_MS, US_PER_S
from support.disks.strict_files import StrictFiles

from walrusmq.broker.data_folder import DataFolderError
from walrusmq.broker.node import Node
from walrusmq.broker.settings import Settings
from walrusmq.consensus.errors import MetadataDamaged, Outvoted

if TYPE_CHECKING:
    from simulation.brokers.world import BrokerWorld

CLIENT_PORT, INTERNAL_PORT = 9092, 9093
FIRST_DAY_MS = 1_800_000_000_000
RESTART_US = 500 * US_PER_MS
"""How long after a node has exited by itself it is started again."""


class Machine:
    """A simulated host, which outlives the restarts of its node. It also serves as the node's `Clock`."""

    def __init__(self, world: BrokerWorld, number: int, name: str = "") -> None:
        self.world = world
        self.number = number
        self.name = name or f"host {number}"
        self.host = f"192.0.2.{number}"
        self._chance = chance = world.random(self.name)
        self.disk = Disk(chance)
        self.disk.syncs = SyncQueue(world.plan.sync_us, world.plan.sync_lanes)
        self.rate = 1 + chance.randint(-MAX_DRIFT_PPM, MAX_DRIFT_PPM) / PPM
        self.has_power = True
        self.boots = 1
        self.process = Process(self)
        self.files = self._new_files()
        self.sickness: Sickness | None = None
        self.node: Node | None = None
        """The node that runs, or is starting."""
        self.node_id = -1
        """The id that its node last had."""
        self.deaf_until_us = 0
        """Until this time the node receives no Raft messages, so its metadata falls behind."""
        self.is_leaving = False
        """Whether the operator has asked for its removal."""
        self.is_retired = False
        self._events = world.events
        self._booted_s = chance.randrange(MAX_BEGIN_S)
        self._wall_ms = FIRST_DAY_MS + chance.randint(-200, 200)
        self.clock_off_ms = 0
        self._doom: tuple[int, Callable[[], None]] | None = None

    def __repr__(self) -> str:
        return self.name

    def _new_files(self) -> SickFiles:
        files = DiskFiles(self, self.process)
        return SickFiles(self, StrictFiles(files) if self.world.has_windows_rules else files)

    def monotonic(self) -> float:
        """On a busy machine time passes between two readings, so that long work has to yield."""
        self._events.now_us += self.world.plan.reading_us
        return self._booted_s + self._events.now_us * self.rate / US_PER_S

    def now_ms(self) -> int:
        return self._wall_ms + self._events.now_us // US_PER_MS

    def set_clock_off(self, by_ms: int) -> None:
        """Make the wall clock jump, so that it is wrong by this much. 0 corrects it."""
        self.note(f"its clock is off by {by_ms} ms")
        self._wall_ms += by_ms - self.clock_off_ms
        self.clock_off_ms = by_ms

    @property
    def is_serving(self) -> bool:
        return self.node is not None and self.node.lifecycle.is_serving

    @property
    def is_deaf(self) -> bool:
        return self._events.now_us < self.deaf_until_us

    def note(self, what: str) -> None:
        self.world.trace.note(self.name, what)

    def start(self) -> None:
        """Boot if necessary, and start a node unless one runs."""
        if self.node is not None or self.is_retired:
            return
        if not self.has_power:
            self.has_power, self.boots = True, self.boots + 1
            self._booted_s = self._chance.randrange(MAX_BEGIN_S)
        self.note("starts")
        self.process = process = self.world.new_process(self)
        self.files = self._new_files()
        given = {
            "data.dir": DATA,
            "listen": f"{self.host}:{CLIENT_PORT}",
            "internal.listen": f"{self.host}:{INTERNAL_PORT}",
            "http.listen": f"{self.host}:{INTERNAL_PORT + 1}",
            **self.world.settings(self),
        }
        process.enter(lambda: self._make_node(Settings.load(given)))

    def _make_node(self, settings: Settings) -> None:
        settings.has_kafkas_expiry = self.world.ages_by_timestamp
        self.node = node = Node(settings, files=self.files, clock=self, bucket=self.world.bucket)
        self.world.checks.watch(self, node)
        self.world.faults.watch_drops(self, node)
        self.process.create_task(self._serve(node), name="serving")

    async def _serve(self, node: Node) -> None:
        """Like ``walrusmq serve`` under a supervisor."""
        try:
            await node.start()
        except (OSError, DataFolderError, MetadataDamaged, Outvoted) as error:
            self.world.checks.start_failed(self, error)
        except Exception as error:
            if not self.is_leaving:
                raise
            self.world.checks.start_failed(self, error)
        else:
            self.node_id = node.node_id
            self.note(f"serves as node {node.node_id}")
            self.world.checks.check_holder(self)
            await node.has_failed.wait()
            self.note(f"has failed: {node.failure}")
        await self._stop(node, RESTART_US)

    async def _stop(self, node: Node, down_us: int) -> None:
        await node.stop()
        self.kill("exits")
        self._events.after(down_us, self.start)

    def stop(self, down_us: int) -> None:
        """Shut the node down cleanly, and start it again."""
        if self.node is not None and self.is_serving:
            self.note("is told to stop")
            self.process.create_task(self._stop(self.node, down_us), name="stopping")

    def terminate(self, down_us: int) -> None:
        """Like `stop`, after the moves that SIGTERM begins."""

        async def terminate(node: Node) -> None:
            await node.drain()
            await self._stop(node, down_us)

        if self.node is not None and self.is_serving:
            self.note("gets SIGTERM")
            self.process.create_task(terminate(self.node), name="terminating")

    def kill(self, what: str = "is killed") -> None:
        """End the process at once. The kernel closes its sockets, and keeps what it wrote."""
        if self.node is None:
            return
        self.note(what)
        self.process.report_lost_errors()
        self.process.die()
        self.node = self._doom = None
        for each in list(self.process.sockets.values()):
            each.process_ended(has_power=self.has_power)

    def lose_power(self) -> None:
        """Stop without closing any connection, and lose a random part of the unsynced writes."""
        if self.has_power:
            self.has_power = False
            self.note("loses power")
            self.kill("is off")
            self.disk.lose_power()
            self.world.checks.lost_power(self)

    def doom(self, calls: int, fault: Callable[[], None]) -> None:
        """Inject ``fault`` in the middle of the node's work, once it has made ``calls`` more changes to the disk."""
        self._doom = calls, fault

    def count_down(self) -> None:
        if self._doom is not None:
            calls, fault = self._doom
            self._doom = (calls - 1, fault) if calls else None
            if not calls:
                fault()
