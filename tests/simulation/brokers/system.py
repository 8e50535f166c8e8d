"""Replaces the operating system under the broker's modules: time, randomness, threads, sockets and descriptors.

The globals of every module are searched for the objects to replace, so a new module needs no entry here. The
replacement can't be undone, so simulations run in a separate process.
"""

import concurrent.futures
import fcntl
import gc
import importlib
import os
import pkgutil
import queue
import random
import secrets
import socket
import threading
import time
import uuid
from functools import cache
from types import ModuleType, SimpleNamespace
from typing import Any

from simulation.brokers import tcp, threads
from simulation.brokers.process import Running
from simulation.events import US_PER_S
from support.timing.clocks import replace_clocks

from walrusmq.broker.cluster import heartbeats, joins
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.monitoring import load
from walrusmq.broker.repair import scrubber
from walrusmq.broker.server import request_memory
from walrusmq.broker.transactions import overdue
from walrusmq.consensus import metadata_log, reserve
from walrusmq.consensus.raft.config import RaftConfig
from walrusmq.consensus.transport.limits import TransportTimes
from walrusmq.metrics import loop_lag
from walrusmq.protocol.errors import RequestTimedOut
from walrusmq.runtime.system import system
from walrusmq.runtime.timing import clocks
from walrusmq.segments.log import index_files, journal_files
from walrusmq.segments.sync import commit

CLIENTS = ("client.consumer", "client.network", "client.producer", "client.share")
PACKAGES = ("broker", "consensus", "segments", "runtime", "metrics", *CLIENTS)
SINGLE_MODULES = ("walrusmq.client.process_calls",)
NOT_SIMULATED = (
    "walrusmq.broker.diagnosis.reports",
    "walrusmq.broker.overview.pages",
    "walrusmq.metrics.exporter",
    "walrusmq.runtime.work.loop_thread",
    "walrusmq.client.network.frozen_clock",
)

numbers: dict[int, tuple[int, object]] = {}
"""The objects that were hashed in this run, by address, with their numbers."""


def _numbered(thing: object) -> int:
    """A hash that doesn't depend on the address, so that sets have the same order in every run."""
    known = numbers.get(id(thing))
    if known is None:
        known = numbers[id(thing)] = len(numbers), thing
    return known[0]


def _monotonic(*_: object) -> float:
    return Running.process.machine.monotonic()


def _random(seed: object = None) -> random.Random:
    return random.Random(random.random() if seed is None else seed)


def _uuid() -> uuid.UUID:
    return uuid.UUID(bytes=random.randbytes(16), version=4)


def _like(module: ModuleType, **replaced: object) -> SimpleNamespace:
    return SimpleNamespace(**{**vars(module), **replaced})


def _make_folders(path: object, mode: int = 0, exist_ok: bool = False) -> None:
    Running.process.machine.files.mkdir(str(path))


def _on_disk(name: str) -> Any:
    return lambda *arguments: getattr(Running.process.machine.files, name)(*arguments)


def _send_file(socket_fd: int, fd: int, position: int, size: int) -> int:
    return Running.process.sockets[socket_fd].send(Running.process.machine.files.pread(fd, size, position))


def _write(socket_fd: int, data: bytes) -> int:
    connection = Running.process.sockets.get(socket_fd)
    if connection is None:
        raise BrokenPipeError
    return connection.send(data)


def _replacements() -> list[tuple[object, object]]:
    calls = _like(
        os,
        urandom=random.randbytes,
        process_cpu_count=lambda: 2,
        getpid=lambda: 1,
        makedirs=_make_folders,
        open=lambda path, *_: Running.process.machine.files.open(str(path), create=True),
        write=_write,
        writev=lambda fd, buffers: _write(fd, b"".join(buffers)),
        sendfile=_send_file,
        **{name: _on_disk(name) for name in ("close", "pread", "pwrite", "ftruncate")},
    )
    return [
        (os, calls),
        (time, _like(time, sleep=lambda seconds: threads.pause(int(seconds * US_PER_S)))),
        (fcntl, _like(fcntl, flock=lambda *_: None)),
        (random, _like(random, Random=_random, SystemRandom=_random)),
        (secrets, _like(secrets, token_bytes=random.randbytes, randbits=random.getrandbits)),
        (uuid, _like(uuid, uuid4=_uuid)),
        (uuid.uuid4, _uuid),
        (socket, _like(socket, socket=tcp.Socket, create_connection=None, getaddrinfo=None)),
        (threading, SimpleNamespace(Thread=threads.Thread)),
        (threading.Thread, threads.Thread),
        (threading.Lock, threads.Lock),
        (queue.SimpleQueue, threads.Queue),
        (concurrent.futures.ThreadPoolExecutor, threads.Executor),
    ]


def _modules() -> list[ModuleType]:
    names = list(SINGLE_MODULES)
    for name in PACKAGES:
        package = importlib.import_module(f"walrusmq.{name}")
        names += [found.name for found in pkgutil.walk_packages(package.__path__, f"{package.__name__}.")]
    return [importlib.import_module(name) for name in names if name not in NOT_SIMULATED]


@cache
def replace_system() -> None:
    """Make the broker's modules use the simulated system for the rest of this process's life."""
    modules, replacements = _modules(), {id(real): simulated for real, simulated in _replacements()}
    for module in modules:
        for name, value in list(vars(module).items()):
            if id(value) in replacements:
                setattr(module, name, replacements[id(value)])
            elif isinstance(value, type) and value.__module__ == module.__name__ and value.__hash__ is object.__hash__:
                value.__hash__ = _numbered
    replace_clocks(setattr, _monotonic, lambda: Running.process.machine.now_ms() / 1000)
    clocks.thread_cpu_s = clocks.process_cpu_s = lambda: 0.0
    concurrent.futures.ThreadPoolExecutor = threads.Executor  # some functions import it when they need it
    system.unacknowledged_bytes = tcp.Connection.undelivered_bytes
    _economise()
    _open_to_faults()
    gc.freeze()


def _economise() -> None:
    """Make a seed cheaper: lengthen the intervals of polling timers, and shrink buffers and reserved space."""

    heartbeats.HEARTBEAT_S = 0.3
    RaftConfig.__init__.__kwdefaults__["heartbeat_s"] = 0.2
    metadata_log.EXPIRY_EVERY_S = joins.VOTER_CHECK_S = 0.25
    scrubber.PAUSE_BYTES = 6 << 20
    loop_lag.TICK_SECONDS = 60.0
    load.SEARCH_S = 1e9  # it would ask the kernel about simulated sockets
    overdue.OVERDUE_MS, overdue.CHECK_S = 1_000, 1.0  # so that leaders also check healthy transactions
    reserve.RESERVE_BYTES, reserve.CATCH_UP_BYTES = 8 * reserve.BLOCK_BYTES, 0
    journal_files.GROWTH_BYTES, commit.FLUSH_S = 1024, 2.0
    index_files.SMALL_REST_BYTES = 900
    request_memory.RECEIVE_BUFFER_BYTES = 1 << 16
    TransportTimes.__init__.__kwdefaults__["check_ms"] = 200


def _open_to_faults() -> None:
    """Add hooks that drop Raft messages and delay proposals. Cutting a link would stop replication as well."""
    received, propose = metadata_log.MetadataLog.received, Proposer.propose_batched

    def receive_unless_deaf(log: metadata_log.MetadataLog, message: Any) -> None:
        if not Running.process.machine.is_deaf:
            received(log, message)

    async def propose_unless_held(proposer: Proposer, command: Any) -> Any:
        machine = Running.process.machine
        if machine.world.faults.holds(machine, command):
            raise RequestTimedOut("the controller hasn't answered in time")
        return await propose(proposer, command)

    metadata_log.MetadataLog.received, Proposer.propose_batched = receive_unless_deaf, propose_unless_held
