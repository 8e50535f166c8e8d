"""The three standard streams of a command that runs in the test's process."""

import io
import json
import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import groupby
from operator import itemgetter
from unittest.mock import patch

OUTPUT, ERRORS, NOTES = "|", "!", "~"


class Stream(io.TextIOWrapper):
    def __init__(self, raw: io.IOBase, is_terminal: bool) -> None:
        super().__init__(raw, encoding="utf-8", newline="", write_through=True)
        self.isatty = lambda: is_terminal


class Errors(io.BytesIO):
    def __init__(self, screen: Screen) -> None:
        self._screen = screen

    def write(self, data: bytes) -> int:
        self._screen.add(ERRORS, bytes(data))
        return len(data)


class Screen:
    """What a command prints, in the order in which it appears. Input and output are real files."""

    def __init__(self) -> None:
        self.pieces: list[tuple[str, bytes]] = []
        self._descriptor: int | None = None
        self._read_bytes = 0

    @contextmanager
    def attached(self, typed: bytes, pipes: dict[str, io.IOBase], *, is_terminal: bool) -> Iterator[None]:
        """``pipes`` replaces some of the streams, by their names in `sys`."""
        with tempfile.TemporaryFile(buffering=0) as source, tempfile.TemporaryFile(buffering=0) as output:
            source.write(typed)
            source.seek(0)
            self._descriptor = os.dup(output.fileno())  # a command may point its own at /dev/null

            raws = {"stdin": io.BufferedReader(source), "stdout": output, "stderr": Errors(self)} | pipes
            try:
                with patch.multiple("sys", **{name: Stream(raw, is_terminal) for name, raw in raws.items()}):
                    yield
            finally:
                self._collect_output()
                os.close(self._descriptor)
                self._descriptor = None

    def add(self, mark: str, data: bytes) -> None:
        self._collect_output()
        if data:
            self.pieces.append((mark, data))

    def note(self, text: str) -> None:
        self.add(NOTES, f"{text}\n".encode())

    def lines(self) -> Iterator[str]:
        """Each line after its stream's mark. Indented JSON is folded, and what can't be seen is spelled out."""
        for mark, pieces in groupby(self.pieces, itemgetter(0)):
            text = _folded(b"".join(data for _, data in pieces).decode(errors="backslashreplace"))
            if not text.endswith("\n"):
                text += "(no newline)\n"

            for line in text.split("\n")[:-1]:
                shown = "".join(char if char.isprintable() else f"<{ord(char):02x}>" for char in line)
                yield f"{mark} {shown}{'|' if shown.endswith(' ') else ''}".rstrip()

    def _collect_output(self) -> None:
        if self._descriptor is None:
            return

        if data := os.pread(self._descriptor, os.fstat(self._descriptor).st_size, self._read_bytes):
            self._read_bytes += len(data)
            self.pieces.append((OUTPUT, data))


def _folded(text: str) -> str:
    with suppress(ValueError):
        value = json.loads(text)
        if text.count("\n") > 1 and text == json.dumps(value, indent=2) + "\n":
            return f"(indented) {json.dumps(value)}\n"
    return text
