"""Shared by all tests: their order, their random seeds, and client programs in other languages."""

import compileall
import gc
import logging
import math
import os
import random
import re
import signal
import socket
import sys
from collections import defaultdict
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from interop.compat.programs import Workshop
from support import seeds
from support.background_errors import no_background_errors  # noqa: F401 (a fixture for all tests)
from support.early_failures import pytest_offer_early_failures, pytest_sessionstart  # noqa: F401 (hooks)
from support.hangs import (  # noqa: F401 (hooks)
    pytest_exception_interact,
    pytest_keep_stderr,
    pytest_runtest_logfinish,
    pytest_timeout_set_timer,
    pytest_unconfigure,
)
from support.nodes import through_gateway
from support.ports import own_ports
from support.skips import (  # noqa: F401 (hooks)
    pytest_addoption,
    pytest_check_skipped_file,
    pytest_open_ledger,
    pytest_runtest_makereport,
)
from support.systems import IS_LINUX
from support.timing.more_time import MORE_TIME
from support.timing.virtual_time import virtual_time  # noqa: F401 (a fixture)
from support.waiting import PATIENCE_S

import walrusmq
from walrusmq.runtime.system import system

IS_POSIX = os.name == "posix"

# testcontainers reads these at its import. The tests remove their containers themselves. Docker runs on this machine.
os.environ.setdefault("TESTCONTAINERS_RYUK_DISABLED", "true")
os.environ.setdefault("TESTCONTAINERS_CONNECTION_MODE", "docker_host")

os.environ.setdefault("MAVEN_OPTS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC")  # cheaper for short runs
# Every run tries the same examples, however busy the machine is. `--hypothesis-profile explore` tries new ones.
settings.register_profile("explore", deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=False)
settings.register_profile("repeatable", settings.get_profile("explore"), derandomize=True, database=None)
settings.load_profile("repeatable")

#: With the default of 700, the garbage collector scans the objects of a test's nodes over and over.
YOUNG_OBJECTS = 20_000
gc.set_threshold(YOUNG_OBJECTS)

#: Tests spend about half of their time waiting for nodes.
WORKERS_PER_CORE = 2
#: Each worker collects all tests, and claims a block of ports. Two runs of this size find enough blocks.
MAX_WORKERS = 12


def leaves_out(config: pytest.Config, mark: str) -> bool:
    """Whether ``-m`` is sure to leave out every test with this mark."""
    marks = re.sub(r"\([^()]*\)", "group", config.getoption("markexpr"))
    return f"not {mark}" in marks.split(" and ") and " or " not in marks


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    cores = os.process_cpu_count() or 1
    return min(WORKERS_PER_CORE * cores, MAX_WORKERS)


def pytest_configure(config: pytest.Config) -> None:
    """Prepare signals, limits and seeds. Compile the sources once, in case child processes may not write bytecode."""
    # Children inherit ignored signals: SIGINT in a background job, and SIGHUP under nohup. A handler isn't inherited.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if IS_POSIX and signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
        signal.signal(signal.SIGHUP, lambda *_: None)
    system.raise_file_limit()  # a Mac starts with 256, and nodes share this process with their clients
    seeds.has_repetitions = not (leaves_out(config, "soak") or leaves_out(config, "repetition"))
    sys.dont_write_bytecode = False
    if not hasattr(config, "workerinput"):
        for part in Path(walrusmq.__path__[0]).iterdir():
            if part.is_dir():
                compileall.compile_dir(part.resolve(), quiet=1)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Keep the garbage collector away from the collected tests and their modules, which live until the end."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Skip a file whose ``pytestmark`` leaves out all its tests. Otherwise each worker would import it in vain."""
    if not collection_path.match("test_*.py"):
        return None
    line = re.search(r"^pytestmark = .*", collection_path.read_text("utf-8"), re.MULTILINE)
    marks = re.findall(r"pytest\.mark\.(\w+)", line[0]) if line else []
    return any(leaves_out(config, mark) for mark in marks) or None


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector: pytest.Collector) -> Generator[None, object, object]:
    """Let one worker at a time collect a file. The first rewrites its asserts, and the others load the bytecode."""
    if not (IS_POSIX and isinstance(collector, pytest.Module)):
        return (yield)
    import fcntl

    with collector.path.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        return (yield)


def pytest_runtest_setup(item: pytest.Item) -> None:
    for name, is_met in (("posix", IS_POSIX), ("linux", IS_LINUX)):
        for mark in item.iter_markers(name):
            (reason,) = mark.args
            if not is_met:
                pytest.skip(reason)


@pytest.fixture(scope="module", autouse=True)
def no_garbage_from_earlier_files() -> None:
    """Collect garbage before a test counts sockets. Freeze the surviving objects, since scanning them stalls nodes."""
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="session", autouse=True)
def claimed_ports() -> None:
    """Open the socket that claims this process's ports before a test counts sockets."""
    own_ports()


@pytest.fixture(scope="session", autouse=True)
def nothing_slow_by_chance() -> Iterator[None]:
    """Give more time to the nodes in this process, in its forks, and in the test kit's child process."""
    from walrusmq.testing.process.child import PROGRAM

    lines = [f"import {name.rpartition('.')[0]}; {name} = float('{value}')\n" for name, value in MORE_TIME.items()]
    with pytest.MonkeyPatch.context() as patch:
        for name, value in MORE_TIME.items():
            patch.setattr(name, value)
        patch.setattr("walrusmq.testing.process.child.PROGRAM", PROGRAM.replace("main()", "".join(lines) + "main()"))
        yield


@pytest.fixture(autouse=True)
def no_stale_log_handlers() -> Iterator[None]:
    """Undo the logging setup of a command that ran in this process. Later tests would log to its closed stream."""
    handlers = set(logging.root.handlers)
    level = logging.root.level
    client_log = logging.getLogger("walrusmq.client")
    client_level = client_log.level
    yield

    if client_log.level != client_level:  # the demo silences the clients
        client_log.setLevel(client_level)
    for handler in set(logging.root.handlers) - handlers:
        if type(handler) is logging.StreamHandler:
            logging.root.removeHandler(handler)
            logging.root.setLevel(level)


@pytest.fixture
def unsliced(monkeypatch: pytest.MonkeyPatch) -> None:
    """Turn time slicing off, so that the machine's speed doesn't decide how much work one loop iteration does."""
    monkeypatch.setattr("walrusmq.runtime.timing.time_slicer.FIRST_S", math.inf)
    monkeypatch.setattr("walrusmq.runtime.timing.time_slicer.SLICE_S", math.inf)


@pytest.fixture
def no_late_reports(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the overview, the metrics and doctor wait for each node's report, instead of leaving out a slow node."""
    monkeypatch.setattr("walrusmq.broker.activity.cluster_activity.TIMEOUT_MS", PATIENCE_S * 1000)
    monkeypatch.setattr("walrusmq.broker.cluster.node_status.TIMEOUT_MS", PATIENCE_S * 1000)


@pytest.fixture
def unknown_host(monkeypatch: pytest.MonkeyPatch) -> str:
    """A name that this process fails to resolve, without asking a name server."""
    name, resolve = "no-such-host.invalid", socket.getaddrinfo

    def getaddrinfo(host, *arguments, **named):
        if host == name:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return resolve(host, *arguments, **named)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    return name


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    through_gateway.add_ways(metafunc)


@pytest.fixture(autouse=True)
def way(request: pytest.FixtureRequest) -> Iterator[str]:
    """How a test reaches its nodes: ``direct``, or for the second run of a coordinator's test, ``gateway``."""
    chosen = getattr(request, "param", "direct")
    with pytest.MonkeyPatch.context() as patch:
        if chosen == "gateway":
            through_gateway.use_gateways(patch)
        yield chosen


@pytest.fixture
def chance(request: pytest.FixtureRequest) -> random.Random:
    """Random numbers that are the same in every run. A soak test gets a new seed, which is printed if it fails."""
    seed = random.getrandbits(32) if request.node.get_closest_marker("soak") else 1
    print(f"seed {seed}")
    return random.Random(seed)


@pytest.fixture(scope="session")
def workshop(tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest) -> Workshop:
    """Builds each toolchain's programs once for all workers: they share the folder above their own."""
    own = tmp_path_factory.getbasetemp()
    return Workshop((own.parent if hasattr(request.config, "workerinput") else own) / "workshop")


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.get_closest_marker("repetition") or item.get_closest_marker("alone"):
        item.add_marker(pytest.mark.soak)


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Run files without slow tests first, so that a plain mistake shows at once. Then start the longest ones.

    Whole files are sorted, because a worker runs all tests of a file in one go.
    """
    weights: dict[Path, float] = defaultdict(float)
    for item in items:
        if item.get_closest_marker("slow"):
            timeout = item.get_closest_marker("timeout")
            weights[item.path] = max(weights[item.path], timeout.args[0] if timeout else 1)
    items.sort(key=lambda item: (weights[item.path] > 0, -weights[item.path]))


@pytest.fixture
def large_responses(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a backlog fill a response of any size, as fresh records do, for tests that must fill a socket's buffers."""
    monkeypatch.setattr("walrusmq.segments.log.verification.BUDGET_BYTES", 1 << 30)


@pytest.fixture
def children_without_coverage(monkeypatch: pytest.MonkeyPatch) -> None:
    """coverage.py would add its own imports and memory to those of a child process."""
    monkeypatch.delenv("COVERAGE_PROCESS_CONFIG", raising=False)
