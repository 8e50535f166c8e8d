"""Reads what has been typed or piped into standard input, without waiting for it."""

from __future__ import annotations

import contextlib
import os
import stat
import sys
import time
from typing import Any

STDIN = 0

if sys.platform == "win32":
    import _winapi
    import msvcrt

    POLL_S = 0.05
    #: A function key arrives as one of these and a second character.
    FUNCTION_KEY = ("\0", "\xe0")

    class Keyboard:
        """A console hands over single keys without a change of its mode."""

        def read(self, size_bytes: int) -> bytes | None:
            """What has arrived, or None if nothing has. It is empty at the end."""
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

    def wait_for_eof() -> None:
        """Block until standard input closes. It polls, since a waiting read would block each other use of the pipe."""
        while Keyboard().read(1) != b"":
            time.sleep(POLL_S)

else:
    import select
    import termios
    import tty

    class Keyboard:
        """Never reads a terminal from the background, which would suspend the process."""

        def __init__(self) -> None:
            self._is_terminal = os.isatty(STDIN)
            self._usual_mode: list[Any] | None = None

        def read(self, size_bytes: int) -> bytes | None:
            """What has arrived, or None if nothing has. It is empty at the end."""
            try:
                if (self._is_terminal and not self._take_terminal()) or not select.select([STDIN], [], [], 0)[0]:
                    return None
                return os.read(STDIN, size_bytes)
            except (OSError, termios.error):  # the input is closed, or the terminal is gone
                return b""

        def _take_terminal(self) -> bool:
            """Have keys arrive without Enter. A shell undoes that at Ctrl-Z."""
            if os.tcgetpgrp(STDIN) != os.getpgrp():
                return False
            mode = termios.tcgetattr(STDIN)
            if mode[tty.LFLAG] & termios.ICANON:
                self._usual_mode = mode
                tty.setcbreak(STDIN, termios.TCSANOW)
            return True

        def close(self) -> None:
            """Leave the terminal as it was."""
            with contextlib.suppress(OSError, termios.error):  # it is gone
                if self._usual_mode is not None and os.tcgetpgrp(STDIN) == os.getpgrp():
                    termios.tcsetattr(STDIN, termios.TCSAFLUSH, self._usual_mode)

    def wait_for_eof() -> None:
        """Block until standard input closes."""
        while os.read(sys.stdin.fileno(), 1):
            pass
