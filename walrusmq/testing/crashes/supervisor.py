"""Runs the service of a crash test from the brokers' process, and sends its inputs."""

import copy
import os
import shutil
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from signal import Signals
from typing import IO, TYPE_CHECKING, Any

from walrusmq.broker.handlers.context import Context
from walrusmq.broker.server.connection import Connection
from walrusmq.runtime.system.process_tree import ProcessTree
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.work.guarded_command import guarding
from walrusmq.testing.at_least_once.held_output import HeldOutput
from walrusmq.testing.crashes.service_run import ServiceRun
from walrusmq.testing.crashes.status import Behaviour, Command, Moment, Position, Status
from walrusmq.testing.faults.injection import Handler
from walrusmq.testing.polling import POLL_S
from walrusmq.testing.state.contents import OWN_CLIENT_ID

if TYPE_CHECKING:
    from walrusmq.client import Producer
    from walrusmq.testing.state.watchable import Watchable

__tracebackhide__ = True

MAX_OUTPUT_BYTES = 4000
"""How much of the end of the service's output is kept."""
EXIT_S = 30.0
"""How long a killed process may take to disappear."""
OUTPUT_END_S = 2.0
"""How long to wait for the end of the output after that. A process that has escaped the kill keeps the pipe open."""
DISCONNECT_S = 1.0
"""How long the nodes may take to notice a dead process's connections. One that stays open isn't the service's."""


class Supervisor:
    """The test's process calls `open` first, and always `close`. After Ctrl-C, that may overlap with another call."""

    def __init__(self, controls: Watchable, command: Command, *, group: str | None, topic: str) -> None:
        self._controls = controls
        self._command = command
        self._group = group
        self._topic = topic

        self._behaviour = Behaviour()
        self._run: ServiceRun | None = None
        self._runs_by_connection: dict[Connection, ServiceRun] = {}
        self._killed_member_ids: set[str] = set()
        self._own_groups: set[str] = set() if group is None else {group}
        """All groups that the service has joined, whatever they read."""
        self._lock = threading.RLock()
        """Guards what the nodes' threads use. Its holder must not wait for a node."""

        self._sent_until: dict[int, int] = {}
        """The offset after the last input in each partition."""
        self._output = b""
        self._cleanup = ExitStack()
        self._is_closed = False
        self._output_reader: threading.Thread
        self._producer: Producer
        self._guard: Callable[[int], None]

    def open(self) -> int:
        """Begin to watch the nodes. Returns the number of partitions of the topic, which is created if necessary."""
        from walrusmq.client import Producer

        controls = self._controls
        with ExitStack() as cleanup:
            cleanup.enter_context(controls._only_check())
            cleanup.enter_context(controls._watching(self._watch))
            partition_count = self._prepare_topic()

            servers = controls._servers_for(self._topic)
            self._producer = Producer(servers, client_id=OWN_CLIENT_ID, compression_type=None)
            controls._run(self._producer.start)
            cleanup.callback(controls._run, self._producer.close)

            self._guard = cleanup.enter_context(guarding())
            with self._lock:
                self._check_is_open()
                self._cleanup = cleanup.pop_all()
        return partition_count

    def close(self) -> None:
        """Kill the service, and stop watching."""
        with self._lock:
            self._is_closed = True

        with self._cleanup:
            self.kill()

    def start(self, kill_moment: Moment | None = None) -> None:
        """Start the service. Raises OSError."""
        words, cwd, environment = self._command
        with self._lock:
            self._check_is_open()
            processes = ProcessTree([_find_program(self._command), *words[1:]], cwd=cwd, environment=environment)
            self._guard(processes.root.pid)

            self._run = ServiceRun(
                processes, group=self._group, topic=self._topic, behaviour=self._behaviour, lock=self._lock
            )
            self._run.kill_moment = kill_moment

            self._output_reader = threading.Thread(target=self._read_output, args=[processes.root.stdout], daemon=True)
            self._output_reader.start()

    def kill_at(self, moment: Moment, topic: str | None = None) -> None:
        """Have the service killed by its next request of this kind."""
        assert self._run is not None
        self._run.kill_topic = topic
        self._run.kill_moment = moment

    def stall(self, topics: list[str] | None, seconds: float) -> None:
        """Hold back the output to these topics, or with None to all, until the kill in about ``seconds``."""
        assert self._run is not None
        self._run.held_output = HeldOutput([self._topic], topics, seconds)
        self._run.held_output.has_input = True

    def end_stall(self) -> None:
        """Let the output through, and take `kill_at` back."""
        assert self._run is not None
        assert self._run.held_output is not None
        self._run.kill_moment = None
        self._run.held_output.release()

    def send_signal(self, number: int) -> None:
        """Ask the service to stop. Raises OSError."""
        assert self._run is not None
        self._run.is_signalled = True
        self._run.processes.send_signal(Signals(number))

    def kill(self) -> None:
        """Kill the service unless it is dead, and do at once what the broker's timeouts would do within a minute."""
        if self._run is None:
            return

        self._run.kill()
        self._run.processes.root.wait(EXIT_S)
        self._output_reader.join(OUTPUT_END_S)
        self._guard(0)
        self._run.end_offsets = dict(self._sent_until)

        self._find_own_groups(self._run)
        self._expire_sessions()
        self._abort_transactions()

    def send(self, records: list[dict[str, Any]]) -> list[Position]:
        """Send inputs, given as arguments of `Producer.enqueue`."""

        async def send_all() -> list[Position]:
            now_ms = clocks.real_wall_ms()
            deliveries = [
                await self._producer.enqueue(self._topic, timestamp_ms=now_ms, **record) for record in records
            ]
            stored = [await delivery for delivery in deliveries]
            return [Position(record.partition, record.offset) for record in stored]

        positions = self._controls._run(send_all)
        for partition, offset in positions:
            self._sent_until[partition] = offset + 1
        return positions

    def status(self) -> Status:
        """The state of the latest run."""
        assert self._run is not None
        with self._lock:
            self._forget_closed_connections()
            status = Status(
                is_killed=self._run.is_killed,
                exit_status=self._run.processes.root.poll(),
                has_ended=self._has_ended(self._run),
                is_output_held=self._run.held_output is not None and bool(self._run.held_output.first),
                start_offsets=dict(self._run.start_offsets),
                behaviour=copy.deepcopy(self._behaviour),
            )

        # A new share group skips what is sent before its start offset is stored.
        if status.behaviour.is_share_group:
            for partition in status.start_offsets.keys() - self.committed_offsets().keys():
                del status.start_offsets[partition]
        return status

    def committed_offsets(self) -> dict[int, int]:
        """The group's offsets in the topic, by partition."""
        group = self._controls.groups.get(self._group or "")
        if group is None:
            return {}
        return {partition: offset for (topic, partition), offset in group.offsets.items() if topic == self._topic}

    def output(self) -> str:
        """The end of what the service has printed, in all its runs."""
        return self._output.decode(errors="replace")

    def _check_is_open(self) -> None:
        if self._is_closed:
            raise RuntimeError("this crash test was cancelled")

    def _prepare_topic(self) -> int:
        group = self._controls.groups.get(self._group or "")
        if group is not None and group.members:
            raise ValueError(f"the group {self._group!r} has members: stop your service, because the test starts it")

        if not self._end_offsets():
            self._controls.create_topic(self._topic)

        end_offsets = self._end_offsets()
        if any(end_offsets):
            raise ValueError(f"the topic {self._topic!r} must be empty: use a new broker, or call reset()")
        return len(end_offsets)

    def _end_offsets(self) -> list[int]:
        return [span.end for partition, span in self._controls._spans().items() if partition.topic == self._topic]

    def _watch(self, serve: Handler, request: Any, context: Context) -> Any:
        """Show a request to the run during which its connection was opened."""
        if context.client_id == OWN_CLIENT_ID or self._run is None:
            return serve(request, context)

        with self._lock:
            run = self._runs_by_connection.setdefault(context.connection, self._run)
            if self._is_from_survivor(run, request, context):
                self._behaviour.has_survived = True
        return run(serve, request, context)

    def _is_from_survivor(self, run: ServiceRun, request: Any, context: Context) -> bool:
        """A group's member is recognized by its id. A service that uses ``assign`` has none, and just goes on."""
        if self._killed_member_ids:
            return not run.is_killed and getattr(request, "member_id", None) in self._killed_member_ids
        return run.reads_after_death(request, context)

    def _forget_closed_connections(self) -> None:
        for connection in list(self._runs_by_connection):
            if connection.is_closing:
                del self._runs_by_connection[connection]

        # A connection that closes while the service runs says nothing about its owner.
        run = self._run
        if run is not None and not (run.is_killed or run.is_signalled) and run.processes.root.poll() is None:
            run.memberships = {
                (connection, group) for connection, group in run.memberships if not connection.is_closing
            }

    def _has_ended(self, run: ServiceRun) -> bool:
        """A shell may exit long before the program that it has started, which still has its output or its group."""
        if run.processes.root.poll() is None or self._output_reader.is_alive():
            return False
        return all(connection.is_closing for connection, group in run.memberships if group in self._own_groups)

    def _find_own_groups(self, run: ServiceRun) -> None:
        """Tell the dead service's groups from those of the test's consumers, whose connections stay open."""
        with self._lock:
            memberships = run.memberships
            run.memberships = set()

        ends_s = clocks.steady_s() + DISCONNECT_S
        while not all(connection.is_closing for connection, _ in memberships) and clocks.steady_s() < ends_s:
            time.sleep(POLL_S)
        self._own_groups.update(group for connection, group in memberships if connection.is_closing)

    def _expire_sessions(self) -> None:
        for name, group in self._controls.groups.items():
            if name not in self._own_groups:
                continue

            self._killed_member_ids.update(member.id for member in group.members)
            with suppress(LookupError):  # the group has just been deleted
                self._controls._empty_group(name)

            if group.is_share_group:
                with suppress(LookupError):  # the closed connections have freed all records
                    self._controls.expire_locks(name)

    def _abort_transactions(self) -> None:
        for transactional_id in self._behaviour.transactional_ids:
            with suppress(LookupError):  # it has no open transaction
                self._controls.time_out_transaction(transactional_id)

    def _read_output(self, pipe: IO[bytes]) -> None:
        with pipe:
            while data := pipe.read(MAX_OUTPUT_BYTES):
                self._output = (self._output + data)[-MAX_OUTPUT_BYTES:]


def _find_program(command: Command) -> str:
    """By itself, Windows looks neither in the service's folder nor in its PATH, and misses scripts such as npm.cmd."""
    program = command.words[0]
    if os.path.dirname(program):
        program = os.path.join(command.cwd, program)
    return shutil.which(program, path=command.environment.get("PATH")) or program
