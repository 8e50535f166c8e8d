"""The process-wide settings of ``serve``. They can't be undone, so the tests use subprocesses."""

import platform
import resource
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock, call

import pytest

from walrusmq.runtime.limits import process
from walrusmq.runtime.system import system
from walrusmq.runtime.timing import clocks


def output_of(code: str) -> str:
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True)
    return done.stdout.strip()


def test_the_file_limit_is_raised_to_the_hard_limit() -> None:
    code = """
import resource
from walrusmq.runtime.system import system
_, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (min(200, hard), hard))
system.raise_file_limit()
print(resource.getrlimit(resource.RLIMIT_NOFILE)[0] in (system.highest_file_limit(), 65_536, 10_240))
system.raise_file_limit()
"""
    assert output_of(code) == "True"


@pytest.mark.parametrize(
    ("soft", "allowed", "expected"),
    [(256, 100_000, 65_536), (256, 20_000, 10_240), (256, 256, 256), (20_000, 20_000, 20_000)],
)
@pytest.mark.linux("macOS has a limit of its own")
def test_a_refused_file_limit_falls_back_to_a_smaller_one_but_is_never_lowered(
    monkeypatch: pytest.MonkeyPatch, soft: int, allowed: int, expected: int
) -> None:
    limits = [soft, resource.RLIM_INFINITY]

    def setrlimit(_: int, wanted: tuple[int, int]) -> None:
        if not 0 <= wanted[0] <= allowed:
            raise ValueError("not allowed to raise maximum limit")
        limits[:] = wanted

    monkeypatch.setattr(resource, "getrlimit", lambda _: tuple(limits))
    monkeypatch.setattr(resource, "setrlimit", setrlimit)
    system.raise_file_limit()
    assert limits == [expected, resource.RLIM_INFINITY]


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
def test_large_freed_blocks_are_reused_without_new_page_faults() -> None:
    """It takes several blocks at once to show this: glibc reuses a single one by default."""
    code = """
import resource
from walrusmq.runtime.system import system
def faults():
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    for _ in range(20):
        [bytearray(1 << 20) for _ in range(8)]
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before
assert system.keep_freed_memory()
faults()
print(faults())
"""
    assert int(output_of(code)) < 1000


def test_full_collections_only_scan_old_objects_after_sustained_growth() -> None:
    code = """
import gc, weakref
from walrusmq.runtime.limits import process
from walrusmq.runtime.limits.process import FULL_SCAN_GROWTH, collect_garbage_quickly
class Circle:
    def __init__(self): self.me = self
gc.collect()
collect_garbage_quickly()
circle = Circle()
gone = weakref.ref(circle)
gc.collect()
new = len(gc.get_objects())
del circle
gc.collect()
more = [object() for _ in range(FULL_SCAN_GROWTH + 10_000)]
for _ in range(3): gc.collect()
was_left = gone() is not None
process.FULL_SCAN_AFTER_S = 0
gc.collect()
gc.collect()
print(new < 100, was_left, gone() is None, len(gc.get_objects()) < 100)
"""
    assert output_of(code) == "True True True True"


@pytest.mark.parametrize(("limit", "room_mb"), [("max", 256), (1 << 40, 256), (144 << 20, 32), (1 << 20, 4)])
@pytest.mark.linux("it has cgroups")
def test_buffers_fit_the_memory_limit_of_a_container(
    limit: object, room_mb: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    imitate_cgroups(tmp_path, monkeypatch, "0::/", {"memory.max": limit})
    assert process.room_for_buffers(256 << 20) == room_mb << 20


@pytest.mark.parametrize(
    ("own", "limits"),
    [
        ("0::/a.slice/w.service", {"a.slice/w.service/memory.max": 100, "a.slice/memory.max": "max"}),
        ("0::/a.slice/w.service", {"a.slice/w.service/memory.max": 200, "a.slice/memory.max": 100}),
        ("0::/a.slice/w.service", {"a.slice/other.service/memory.max": 50, "memory.max": 100}),
        ("4:memory:/w\n0::/", {"memory/w/memory.limit_in_bytes": 100, "memory/memory.limit_in_bytes": 1 << 62}),
        ("4:memory:/docker/0a1b", {"memory/memory.limit_in_bytes": 100}),
    ],
)
@pytest.mark.linux("it has cgroups")
def test_the_memory_limit_is_the_lowest_of_the_own_cgroup_and_those_above_it(
    own: str, limits: dict[str, object], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    imitate_cgroups(tmp_path, monkeypatch, own, limits)
    assert process.system.memory_limit_bytes() == 100


def imitate_cgroups(folder: Path, monkeypatch: pytest.MonkeyPatch, own: str, limits: dict[str, object]) -> None:
    for name, text in {"own": own, **limits}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(f"{text}\n")

    monkeypatch.setattr("walrusmq.runtime.system.linux.OWN_CGROUPS_FILE", folder / "own")
    monkeypatch.setattr("walrusmq.runtime.system.linux.CGROUPS_FOLDER", folder)


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
def test_memory_is_returned_to_the_system_after_a_burst() -> None:
    code = """
from walrusmq.runtime.system import system
def resident_kb():
    return int(open("/proc/self/status").read().split("VmRSS:")[1].split()[0])
assert system.keep_freed_memory()
[b"x" * (1 << 20) for _ in range(30)]
before = resident_kb()
system.return_freed_memory()
print(before - resident_kb())
"""
    assert int(output_of(code)) > 20_000


@pytest.mark.parametrize(
    ("limit", "segments", "connections"),
    [(None, 16_384, None), (20, 16, 16), (256, 128, 64), (1024, 512, 320), (100_000, 16_384, 83_424)],
)
def test_the_file_limit_is_divided_between_segments_and_clients(monkeypatch, limit, segments, connections) -> None:
    monkeypatch.setattr(system, "file_limit", lambda: limit)
    assert (process.share_of_segments(), process.room_for_connections(segments)) == (segments, connections)

    for peak_bytes, expected in [(5, (5, limit or -1)), (None, None)]:
        monkeypatch.setattr(system, "peak_memory_bytes", lambda peak_bytes=peak_bytes: peak_bytes)
        assert process.peak_bytes_and_max_files() == expected


@pytest.mark.parametrize("start", [1000, 3_000_000])
def test_the_whole_heap_is_scanned_once_it_has_stayed_much_larger_for_ten_minutes(monkeypatch, start) -> None:
    def collect(at_s, count, phase="stop", generation=2):
        monkeypatch.setattr(clocks, "steady_s", lambda: at_s)
        blocks.return_value = count
        collector.reset_mock()
        callback(phase, {"generation": generation})
        return " ".join(name for name, *_ in collector.mock_calls)

    collector, blocks = Mock(callbacks=[]), Mock(return_value=start)
    monkeypatch.setattr(process, "gc", collector)
    monkeypatch.setattr(process, "sys", Mock(getallocatedblocks=blocks))
    process.collect_garbage_quickly()
    assert collector.mock_calls == [call.freeze(), call.set_threshold(*process.GARBAGE_THRESHOLDS), call.enable()]

    (callback,) = collector.callbacks
    large = start + max(start, process.FULL_SCAN_GROWTH) + 1
    assert [collect(0, large, phase="start"), collect(0, large, generation=1)] == ["", ""]

    steps = [(0, large), (500, large - 1), (700, large), (1299, large), (1300, large), (1301, large), (9999, large)]
    steps += [(10_000, 3 * large), (10_600, 3 * large)]
    assert [at_s for at_s, count in steps if collect(at_s, count) != "freeze"] == [1300, 10_600]
