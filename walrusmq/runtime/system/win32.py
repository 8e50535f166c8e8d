"""The functions of Windows' C libraries that Python doesn't offer, among them stand-ins for those that ``os`` lacks."""

import sys

if sys.platform == "win32":  # elsewhere this module is empty
    import _winapi
    import ctypes
    import errno
    import msvcrt
    import os
    import socket
    import stat
    import struct
    import winreg
    from ctypes.wintypes import DWORD, HANDLE

    from walrusmq.runtime.system.interface import STDIN

    READ_AND_WRITE = 0xC0000000
    SHARE_ALL = 7
    OPEN_EXISTING = 3
    OPEN_ALWAYS = 4
    NORMAL = 0x80
    END_OF_FILE = 38
    FILE_END_OF_FILE_INFO = 6
    #: The byte that `set_lock` locks. It lies beyond the file's content, because other processes can't read a locked
    #: byte.
    LOCKED_POSITION = 1 << 30
    #: From mstcpip.h: the control code, and its parameters for an unspecified round trip and no retransmissions.
    SIO_TCP_INITIAL_RTO = 0x98000011
    NO_SYN_RETRANSMISSIONS = struct.pack("HBx", 0xFFFF, 0xFE)
    ENABLE_VIRTUAL_TERMINAL_PROCESSING = 4
    #: From winnt.h: JOBOBJECT_EXTENDED_LIMIT_INFORMATION's class, and a value with JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE.
    JOB_LIMITS = 9
    KILL_ON_JOB_CLOSE = struct.pack("2qI2NIN2I6Q4N", 0, 0, 0x2000, *[0] * 16)
    PRESS_CTRL_C = """
import ctypes, sys
kernel = ctypes.WinDLL("kernel32", use_last_error=True)
kernel.FreeConsole()
is_ready = kernel.AttachConsole(int(sys.argv[1])) and kernel.SetConsoleCtrlHandler(None, True)
if not (is_ready and kernel.GenerateConsoleCtrlEvent(0, 0)):
    sys.exit(ctypes.FormatError(ctypes.get_last_error()))
"""
    _winsock = ctypes.WinDLL("ws2_32")
    _kernel = ctypes.WinDLL("kernel32", use_last_error=True)
    _kernel.CreateFileW.restype = HANDLE
    _kernel.CreateJobObjectW.restype = HANDLE

    class _Overlapped(ctypes.Structure):
        _fields_ = (("internal", HANDLE * 2), ("position", ctypes.c_uint64), ("event", HANDLE))

    def open_shared(path: str, *, create: bool) -> int:
        """A binary descriptor for reading and writing, whose file may be renamed or deleted while it is open."""
        how = OPEN_ALWAYS if create else OPEN_EXISTING
        handle = _kernel.CreateFileW(os.fspath(path), DWORD(READ_AND_WRITE), SHARE_ALL, None, how, NORMAL, None)
        if handle == HANDLE(-1).value:
            code = ctypes.get_last_error()
            if os.path.isdir(path):  # Windows only says that access is denied
                raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR), path)
            raise OSError(None, ctypes.FormatError(code), path, code)
        return msvcrt.open_osfhandle(handle, os.O_NOINHERIT)

    def pread(fd: int, size: int, position: int, /) -> bytes:
        """Reads at a position in one call: seeking first would race between threads."""
        buffer = ctypes.create_string_buffer(size)
        count = DWORD()
        at = _Overlapped(position=position)
        is_read = _kernel.ReadFile(
            HANDLE(msvcrt.get_osfhandle(fd)), buffer, size, ctypes.byref(count), ctypes.byref(at)
        )
        if not is_read and ctypes.get_last_error() != END_OF_FILE:
            raise ctypes.WinError(ctypes.get_last_error())
        return ctypes.string_at(buffer, count.value)

    def pwrite(fd: int, data: bytes | bytearray | memoryview, position: int, /) -> int:
        content = bytes(data)
        count = DWORD()
        at = _Overlapped(position=position)
        handle = HANDLE(msvcrt.get_osfhandle(fd))
        if not _kernel.WriteFile(handle, content, len(content), ctypes.byref(count), ctypes.byref(at)):
            raise ctypes.WinError(ctypes.get_last_error())
        return count.value

    def ftruncate(fd: int, size: int, /) -> None:
        """``os.ftruncate`` cuts at the file pointer, which a read on another thread may have moved meanwhile."""
        handle = HANDLE(msvcrt.get_osfhandle(fd))
        end = ctypes.c_int64(size)
        if not _kernel.SetFileInformationByHandle(handle, FILE_END_OF_FILE_INFO, ctypes.byref(end), ctypes.sizeof(end)):
            raise ctypes.WinError(ctypes.get_last_error())

    def strerror(code: int, /) -> str:
        """The text for a socket's error, which ``os.strerror`` doesn't know."""
        return "Address already in use" if code == errno.EADDRINUSE else ctypes.FormatError(code)

    def write(socket_fd: int, data: bytes, /) -> int:
        """Send on a non-blocking socket. ``os.write`` doesn't accept sockets on Windows."""
        borrowed = socket.socket(socket.AF_INET, socket.SOCK_STREAM, 0, socket_fd)
        try:
            borrowed.setblocking(False)
            return borrowed.send(data)
        finally:
            borrowed.detach()

    def set_lock(fd: int, *, is_locked: bool) -> None:
        """Lock or unlock a file. This avoids ``msvcrt.locking``, whose error has no number under Wine."""
        call = _kernel.LockFile if is_locked else _kernel.UnlockFile
        if not call(HANDLE(msvcrt.get_osfhandle(fd)), LOCKED_POSITION, 0, 1, 0):
            raise ctypes.WinError(ctypes.get_last_error())

    def stop_syn_retransmissions(connection: socket.socket) -> bool:
        """Make a connection attempt fail at the first refusal. Returns whether Windows has accepted the option."""
        return not _winsock.WSAIoctl(
            HANDLE(connection.fileno()),
            DWORD(SIO_TCP_INITIAL_RTO),
            NO_SYN_RETRANSMISSIONS,
            len(NO_SYN_RETRANSMISSIONS),
            None,
            0,
            ctypes.byref(DWORD()),
            None,
            None,
        )

    def volatile_key_time(name: str) -> int:
        """The creation time of a volatile registry key of this user.

        A missing key is created through the C API, because ``winreg`` can't create volatile keys.
        """
        key = HANDLE()
        code = ctypes.WinDLL("advapi32").RegCreateKeyExW(
            HANDLE(winreg.HKEY_CURRENT_USER),
            name,
            0,
            None,
            winreg.REG_OPTION_VOLATILE,
            winreg.KEY_READ,
            None,
            ctypes.byref(key),
            None,
        )
        if code or key.value is None:
            raise ctypes.WinError(code)
        try:
            return winreg.QueryInfoKey(key.value)[2]
        finally:
            winreg.CloseKey(key.value)

    def resume_in_job(pid: int) -> int:
        """Put a suspended process into a new job object, and let it run. Returns the job's handle.

        Its descendants belong to the job too, and all die when the handle closes (Microsoft, "Job Objects").
        """
        process = _winapi.OpenProcess(_winapi.PROCESS_ALL_ACCESS, False, pid)
        job: int = _kernel.CreateJobObjectW(None, None)
        try:
            if not _kernel.SetInformationJobObject(HANDLE(job), JOB_LIMITS, KILL_ON_JOB_CLOSE, len(KILL_ON_JOB_CLOSE)):
                raise ctypes.WinError(ctypes.get_last_error())
            if not _kernel.AssignProcessToJobObject(HANDLE(job), HANDLE(process)):
                raise ctypes.WinError(ctypes.get_last_error())

            # ResumeThread would need the handle that `subprocess` has closed.
            if status := ctypes.WinDLL("ntdll").NtResumeProcess(HANDLE(process)):
                raise OSError(f"can't resume process {pid}: status {status}")
        except OSError:
            _kernel.CloseHandle(HANDLE(job))
            raise
        finally:
            _winapi.CloseHandle(process)
        return job

    def kill_job(job: int) -> None:
        """Kill the processes of a job, and close its handle."""
        _kernel.TerminateJobObject(HANDLE(job), 1)
        _winapi.CloseHandle(job)

    def enable_ctrl_c() -> None:
        """Stop ignoring Ctrl-C, because child processes inherit that (Microsoft, "SetConsoleCtrlHandler")."""
        _kernel.SetConsoleCtrlHandler(None, False)

    def press_ctrl_c(pid: int) -> None:
        """Send Ctrl-C to all processes in another process's console. Raises OSError.

        Only a process in that console can do so (Microsoft, "GenerateConsoleCtrlEvent"), so a helper joins it.
        """
        import subprocess

        words = [sys.executable, "-I", "-c", PRESS_CTRL_C, str(pid)]
        done = subprocess.run(words, input=b"", capture_output=True, creationflags=subprocess.CREATE_NO_WINDOW)
        if done.returncode:
            raise OSError(f"can't send Ctrl-C to process {pid}: {done.stderr.decode(errors='replace').strip()}")

    def enable_escape_sequences(console: int) -> bool:
        handle = HANDLE(msvcrt.get_osfhandle(console))
        mode = DWORD()
        is_console = _kernel.GetConsoleMode(handle, ctypes.byref(mode))
        return bool(is_console and _kernel.SetConsoleMode(handle, mode.value | ENABLE_VIRTUAL_TERMINAL_PROCESSING))

    _ticks_per_s = ctypes.c_int64()
    _kernel.QueryPerformanceFrequency(ctypes.byref(_ticks_per_s))

    def perf_counter() -> float:
        ticks = ctypes.c_int64()
        _kernel.QueryPerformanceCounter(ctypes.byref(ticks))
        return ticks.value / _ticks_per_s.value

    def real_now_ms() -> int:
        ticks = ctypes.c_uint64()  # of 100 ns, since 1601
        _kernel.GetSystemTimePreciseAsFileTime(ctypes.byref(ticks))
        return ticks.value // 10_000 - 11_644_473_600_000

    #: A function key arrives as one of these and a second character.
    FUNCTION_KEY = ("\0", "\xe0")

    class Console:
        """Reads keys from standard input. Unlike a POSIX terminal, a console needs no change of mode for that."""

        def read(self, size_bytes: int) -> bytes | None:
            """Return the available input: None if there is none yet, and empty bytes at end of file."""
            if os.isatty(STDIN):
                if not msvcrt.kbhit():
                    return None
                if (key := msvcrt.getwch()) in FUNCTION_KEY:
                    msvcrt.getwch()
                    return None
                return key.encode(errors="replace")
            try:
                is_pipe = stat.S_ISFIFO(os.fstat(STDIN).st_mode)
                if is_pipe and not _winapi.PeekNamedPipe(msvcrt.get_osfhandle(STDIN))[0]:
                    return None
                return os.read(STDIN, size_bytes)
            except OSError:  # the input is closed
                return b""

        def close(self) -> None:
            """There is nothing to restore."""
