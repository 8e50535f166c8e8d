"""The process-wide settings of ``serve``. They can't be undone, so the tests use subprocesses."""

from __future__ import annotations

import platform
import subprocess
import sys
from pathlib import Path

import pytest

from walrusmq.broker.runtime import process


def output_of(code: str) -> str:
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True)
    return done.stdout.strip()


def test_the_file_limit_is_raised_to_the_hard_limit() -> None:
    code = """
import resource
from walrusmq.broker.runtime.process import raise_file_limit
_, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (min(200, hard), hard))
raise_file_limit()
print(resource.getrlimit(resource.RLIMIT_NOFILE)[0] in (hard, 65_536, 10_240))
raise_file_limit()
"""
    assert output_of(code) == "True"


def test_a_limit_that_the_system_wont_raise_is_left_as_it_is() -> None:
    code = """
import resource
from walrusmq.broker.runtime.process import raise_file_limit
def refuse(*arguments): raise ValueError("not allowed to raise maximum limit")
soft = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
resource.setrlimit = refuse
raise_file_limit()
print(resource.getrlimit(resource.RLIMIT_NOFILE)[0] == soft)
"""
    assert output_of(code) == "True"


@pytest.mark.skipif(sys.platform != "linux", reason="mallopt is glibc's")
def test_a_large_freed_block_is_reused_without_new_page_faults() -> None:
    code = """
import resource
from walrusmq.broker.runtime.process import keep_freed_memory
def faults():
    before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
    for _ in range(200):
        bytearray(1 << 20)
    return resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before
if keep_freed_memory():
    faults()
    print(faults() < 1000)
else:
    print(True)
"""
    assert output_of(code) == "True"


def test_full_collections_only_scan_old_objects_after_sustained_growth() -> None:
    code = """
import gc, weakref
from walrusmq.broker.runtime import process
from walrusmq.broker.runtime.process import FULL_SCAN_GROWTH, collect_garbage_quickly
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
def test_buffers_fit_the_memory_limit_of_a_container(
    limit: object, room_mb: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "limit").write_text(f"{limit}\n")
    monkeypatch.setattr(process, "MEMORY_LIMIT_FILES", (tmp_path / "missing", tmp_path / "limit"))
    assert process.room_for_buffers(256 << 20) == room_mb << 20


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="needs glibc")
def test_memory_is_returned_to_the_system_after_a_burst() -> None:
    code = """
from walrusmq.broker.runtime.process import keep_freed_memory, return_freed_memory
def resident_kb():
    return int(open("/proc/self/status").read().split("VmRSS:")[1].split()[0])
assert keep_freed_memory()
[b"x" * (1 << 20) for _ in range(30)]
before = resident_kb()
return_freed_memory()
print(before - resident_kb())
"""
    assert int(output_of(code)) > 20_000
