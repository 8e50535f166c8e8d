"""What each system's class makes of its kernel's answers. Stand-ins give those of macOS and Windows."""

import errno
import os
import signal
import sys
import threading
from contextlib import ExitStack, closing
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock, call

import pytest
from support.waiting import eventually

from walrusmq.runtime.system import system, windows
from walrusmq.runtime.system.interface import System
from walrusmq.runtime.system.piped_process import PipedProcess

pytestmark = pytest.mark.linux("the stand-ins are built on Linux's calls")


@pytest.fixture
def win32(monkeypatch):
    """It also has the pauses."""
    win32 = Mock()
    monkeypatch.setattr(windows, "win32", win32)
    monkeypatch.setattr(windows, "time", win32)
    return win32


def test_a_system_without_a_feature_claims_nothing():
    answers = {
        0: "created_ns arrived_bytes unacknowledged_bytes retransmissions unread_bytes "
        "allows_socket_buffers keep_freed_memory has_reader_left",
        True: "is_established is_connected_from_inside enable_colors",
        None: "routes port_holder highest_file_limit memory_limit_bytes peak_memory_bytes user_id",
    }
    for expected, names in answers.items():
        for name in names.split():
            function = getattr(System, name)
            assert function(*[None] * function.__code__.co_argcount) == expected, name


def test_windows_polls_for_a_lock_and_for_the_end_of_input(win32):
    calls = windows.Windows()
    win32.set_lock.side_effect = [PermissionError()] * 3 + [None]
    with pytest.raises(BlockingIOError):
        calls.await_unlock(7, waits=False)
    calls.await_unlock(7, waits=True)

    lock = call.set_lock(7, is_locked=True)
    assert win32.mock_calls == [lock, *[lock, call.sleep(0.2)] * 2, lock]

    win32.Console().read.side_effect = [None, b"x", b""]
    win32.reset_mock()
    calls.wait_for_eof()
    assert win32.sleep.mock_calls == [call(0.05)] * 2


def test_windows_has_its_own_paths_ids_and_commands(win32, monkeypatch):
    calls = windows.Windows()
    assert [calls.folder_of_url(f"file://{path}") for path in ("/C:/a", "/a/b", "ab:/c")] == ["C:/a", "/a/b", "ab:/c"]

    win32.volatile_key_time.side_effect = [255, OSError()]
    assert [calls.boot_id(), calls.boot_id(), calls.created_ns("."), calls.is_private(None)] == ["ff", "", 0, True]

    for folder, parent in [("local", Path("local")), ("", Path.home())]:
        monkeypatch.setenv("LOCALAPPDATA", folder)
        assert calls.user_folder() == parent / "walrusmq"

    monkeypatch.setattr(windows.subprocess, "run", win32.run)
    calls.kill_tree(12)
    calls.open("path", create=True)
    calls.fail_fast_if_refused("socket")
    assert win32.mock_calls[2:] == [
        call.run(["taskkill", "/F", "/T", "/PID", "12"], stdout=windows.subprocess.DEVNULL),
        call.open_shared("path", create=True),
        call.stop_syn_retransmissions("socket"),
    ]
    assert (calls.lease_clock, len(calls.private_memory(5))) == (win32.perf_counter, 5)


@pytest.mark.parametrize(
    ("count", "ready", "timeout_s", "groups", "pauses"),
    [(512, set(), 1, 1, 0), (513, set(), 1, 2, 1), (513, set(), 0, 2, 0), (1100, {0, 1099}, 1, 3, 0)],
)
@pytest.mark.parametrize("side", [0, 1])
def test_windows_selects_any_number_of_sockets_in_groups(
    win32, monkeypatch, count, ready, timeout_s, groups, pauses, side
):
    def select(readers, writers, _, waits_s):
        asked.append((len(readers | writers) <= 512, waits_s))
        return list(readers & ready), list(writers & ready), []

    asked = []
    monkeypatch.setattr("selectors.SelectSelector._select", staticmethod(select))
    with windows.Windows().new_selector() as selector:
        for number in range(count):
            selector.register(number, 1 << side)
        assert {(key.fd, events) for key, events in selector.select(timeout_s)} == {(each, 1 << side) for each in ready}

    assert (asked, win32.sleep.call_count) == ([(True, 0 if groups > 1 else timeout_s)] * groups, pauses)


@pytest.mark.parametrize(
    ("kernels", "limit", "expected"), [(300, 256, 256), (300, 999, 300), (300, None, 300), (None, 99_999, 10_240)]
)
def test_macos_opens_no_more_files_than_its_kernel_allows(monkeypatch, kernels, limit, expected):
    import resource

    from walrusmq.runtime.system.macos import MacOS

    def sysctl(name, value, size, *_):
        found = b"id\0" if name == b"kern.bootsessionuuid" else (kernels or 0).to_bytes(4, sys.byteorder)
        value.raw, size.contents.value = found.ljust(8, b"x"), len(found)
        return kernels is None

    monkeypatch.setattr("ctypes.CDLL", lambda _: SimpleNamespace(sysctlbyname=sysctl))
    monkeypatch.setattr("resource.getrlimit", lambda _: (limit or resource.RLIM_INFINITY, 1 << 20))
    calls = MacOS()
    assert (calls.file_limit(), calls.highest_file_limit()) == (expected, kernels or 10_240)
    assert calls.boot_id() == ("id" if kernels else "")


def test_a_pipe_shows_its_unread_bytes_and_whether_its_reader_has_left():
    from walrusmq.runtime.system.macos import MacOS

    reading, writing = os.pipe()
    with open(reading, "rb") as reader, open(writing, "wb", buffering=0) as writer:
        writer.write(b"abc")
        assert [MacOS().unread_bytes(writing), system.has_reader_left(writing, 0)] == [3, False]

        reader.close()
        assert [system.unread_bytes(writing), MacOS().unread_bytes(writing), system.has_reader_left(writing, 0)] == [
            3,
            None,
            True,
        ]


def test_a_tree_is_stopped_from_the_top_and_then_killed_with_its_groups(monkeypatch):
    def kill(pid, number):
        sent.append((pid, number))
        raise ProcessLookupError

    sent = []
    with monkeypatch.context() as patch:
        patch.setattr(os, "kill", kill)
        patch.setattr(system, "parent_ids", lambda: {10: 1, 11: 10, 12: 11, 20: 1})
        system.kill_tree(10)

    assert sent[:3] == [(pid, signal.SIGSTOP) for pid in (10, 11, 12)]
    assert sorted(sent[3:]) == [(pid, signal.SIGKILL) for pid in (-12, -11, -10, 10, 11, 12)]
    assert system.parent_ids()[os.getpid()] == os.getppid()


def test_a_hang_up_stops_a_command_unless_it_is_ignored(monkeypatch):
    for handler, more in [(signal.SIG_DFL, (signal.SIGHUP,)), (signal.SIG_IGN, ())]:
        monkeypatch.setattr(signal, "getsignal", lambda _, handler=handler: handler)
        assert system.stop_signals() == (signal.SIGTERM, signal.SIGINT, *more)


def test_a_lock_keeps_others_out_until_it_is_released(tmp_path):
    with ExitStack() as cleanup:
        own, *others = (system.open(str(tmp_path / "lock"), create=True) for _ in range(3))
        for fd in (own, *others):
            cleanup.callback(os.close, fd)

        system.set_lock(own, is_locked=True)
        with pytest.raises(BlockingIOError):
            system.await_unlock(others[0], waits=False)

        threading.Timer(0.01, system.set_lock, [own], {"is_locked": False}).start()
        for other in others:
            system.await_unlock(other, waits=True)


def test_files_sizes_and_times_are_the_kernels(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_bavail=2, f_blocks=3, f_frsize=5))
    assert system.free_and_total_bytes(".") == (10, 15)
    assert [system.is_private(SimpleNamespace(st_mode=mode)) for mode in (0o700, 0o710, 0o701)] == [True, False, False]

    assert system.created_ns(str(tmp_path / "missing")) == 0
    (path := tmp_path / "new").touch()
    assert system.created_ns(str(path)) in (0, pytest.approx(path.stat().st_mtime_ns, abs=10**8))


def test_a_terminal_gives_single_keys_only_in_the_foreground_and_gets_its_mode_back(monkeypatch):
    import termios

    from walrusmq.runtime.system import posix

    keys, terminal = os.openpty()
    foreground = Mock(return_value=-1)
    monkeypatch.setattr(posix, "STDIN", terminal)
    monkeypatch.setattr(os, "tcgetpgrp", foreground)

    with open(keys, "wb", buffering=0) as typed, open(terminal, "rb"):
        usual = termios.tcgetattr(terminal)
        with closing(system.keyboard()) as keyboard:
            assert (keyboard.read(1), termios.tcgetattr(terminal)) == (None, usual)

            foreground.return_value = os.getpgrp()
            assert keyboard.read(1) is None
            typed.write(b"q")
            eventually(lambda: keyboard.read(1) == b"q")

            foreground.side_effect = [OSError(errno.EIO, "gone"), os.getpgrp()]
            assert keyboard.read(1) == b""
        assert termios.tcgetattr(terminal) == usual


@pytest.mark.parametrize(("is_killed", "end"), [(False, "has exited with status 0"), (True, "was killed by signal 9")])
def test_a_piped_process_has_both_pipes_and_its_own_group_and_says_how_it_ends(is_killed, end):
    process = PipedProcess(["/bin/sh", "-c", 'read line; echo "$line $WORD $$" >&2; read line'], {"WORD": "two"})
    process.input.write(b"one\n")
    *words, pid = process.output.readline().split()
    assert (words, os.getpgid(int(pid))) == ([b"one", b"two"], int(pid))

    if is_killed:
        process.kill()
    else:
        process.input.write(b"\n")
    assert [process.wait(), process.wait()] == [end, "has ended"]

    process.close_pipes()
    assert (process.input.closed, process.output.closed) == (True, True)
