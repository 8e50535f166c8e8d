"""A child process with a pipe in each direction, for a parent in which ``subprocess`` and ``os`` may be mocked.

It uses the C modules beneath those two, which mocks, pyfakefs and gevent leave alone.
"""

import os
import signal
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from io import FileIO

if sys.platform == "win32":
    import _winapi
    import msvcrt
    import nt as system
    from subprocess import STARTUPINFO, list2cmdline
else:
    import posix as system


class PipedProcess:
    """Runs in a process group of its own, so that a terminal's Ctrl-C doesn't reach it."""

    def __init__(self, words: Sequence[str], environment: Mapping[str, str]) -> None:
        """``words`` begin with the program's path. Raises OSError."""
        its_input, self.input = _pipe()
        self.output, its_output = _pipe()
        try:
            with its_input, its_output:
                self._process = _spawn(words, environment, its_input.fileno(), its_output.fileno())
        except BaseException:
            self.close_pipes()
            raise

    def close_pipes(self) -> None:
        """Close this process's ends: ``input``, and ``output``, which also carries the child's standard error."""
        self.input.close()
        self.output.close()

    def kill(self) -> None:
        """End the process at once. Don't call this after `wait` has returned."""
        with suppress(ProcessLookupError, PermissionError):  # it has just ended
            _kill(self._process)

    def wait(self) -> str:
        """Wait for the end of the process, and describe it."""
        try:
            code = _wait_for_exit_code(self._process)
        except ChildProcessError:  # other code waits for all children, as gevent does
            return "has ended"
        return f"was killed by signal {-code}" if code < 0 else f"has exited with status {code}"


def working_folder() -> str | None:
    """The real working folder of this process, or None if it has been removed."""
    try:
        return system.getcwd()
    except OSError:
        return None


def claim_pipes() -> tuple[FileIO, FileIO]:
    """In the child, return the pipes to the parent, and point the standard streams at the null device."""
    pipes = FileIO(os.dup(0), "r"), FileIO(os.dup(1), "w")
    with open(os.devnull, "r+b") as nothing:
        for fd in range(3):
            os.dup2(nothing.fileno(), fd)
    if sys.platform != "win32" and os.path.isdir("/dev/fd"):
        # The parent's inheritable sockets and pipes would stay open for as long as the child lives.
        for fd in map(int, os.listdir("/dev/fd")):
            with suppress(OSError):  # the listing's own descriptor is closed by now
                if fd > 2 and os.get_inheritable(fd):
                    os.close(fd)
    return pipes


def _pipe() -> tuple[FileIO, FileIO]:
    reading, writing = system.pipe()
    return FileIO(reading, "r"), FileIO(writing, "w")


# The system is chosen at import, because a test may patch `sys.platform` later.
if sys.platform == "win32":

    def _spawn(words: Sequence[str], environment: Mapping[str, str], input_fd: int, output_fd: int) -> int:
        """Returns the process's handle."""
        handles = [msvcrt.get_osfhandle(fd) for fd in (input_fd, output_fd)]
        for handle in handles:
            system.set_handle_inheritable(handle, True)
        startup = STARTUPINFO(
            dwFlags=_winapi.STARTF_USESTDHANDLES,
            hStdInput=handles[0],
            hStdOutput=handles[1],
            hStdError=handles[1],
            lpAttributeList={"handle_list": handles},
        )
        flags = _winapi.CREATE_NEW_PROCESS_GROUP | _winapi.CREATE_NO_WINDOW
        process, thread, _, _ = _winapi.CreateProcess(
            None, list2cmdline(words), None, None, True, flags, dict(environment), None, startup
        )
        _winapi.CloseHandle(thread)
        return process

    def _kill(process: int) -> None:
        _winapi.TerminateProcess(process, 1)

    def _wait_for_exit_code(process: int) -> int:
        _winapi.WaitForSingleObject(process, _winapi.INFINITE)
        code = _winapi.GetExitCodeProcess(process)
        _winapi.CloseHandle(process)
        return code

else:

    def _spawn(words: Sequence[str], environment: Mapping[str, str], input_fd: int, output_fd: int) -> int:
        """Returns the process's id."""
        actions = [(system.POSIX_SPAWN_DUP2, fd, target) for target, fd in enumerate((input_fd, output_fd, output_fd))]
        return system.posix_spawn(words[0], list(words), environment, file_actions=actions, setpgroup=0, setsigmask=())

    def _kill(process: int) -> None:
        system.kill(process, signal.SIGKILL)

    def _wait_for_exit_code(process: int) -> int:
        return system.waitstatus_to_exitcode(system.waitpid(process, 0)[1])
