"""Runs Kafka's command line tools in one shared JVM, because JVM startup would take most of the time."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

END = "----\n"


class Done(NamedTuple):
    """The result of a run."""

    status: int
    output: str


class KafkaTools:
    """The running JVM. A tool is named by its class below ``org.apache.kafka.tools``."""

    def __init__(self, process: subprocess.Popen[str]) -> None:
        self._process = process

    def run(self, tool: str, *arguments: str, reads: str = "") -> Done:
        """Run a tool to completion; ``reads`` is its standard input."""
        done = self.run_exactly(tool, *arguments, reads=reads)
        return done._replace(output=done.output.strip())

    def run_exactly(self, tool: str, *arguments: str, reads: str = "") -> Done:
        """Like `run`, but the output keeps the blanks and newlines at its ends."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write("\t".join((tool, *arguments, reads.replace("\n", "\\n").replace("\t", "\\t"))) + "\n")
        self._process.stdin.flush()
        lines: list[str] = []
        while (line := self._process.stdout.readline()) != END:
            assert line, f"the JVM has ended with {self._process.wait()}"
            lines.append(line)
        return Done(int(lines[0]), "".join(lines[1:]).removesuffix("\n"))

    def must(self, tool: str, *arguments: str, reads: str = "") -> str:
        """Run a tool that must succeed, and return its output."""
        done = self.run(tool, *arguments, reads=reads)
        assert done.status == 0, f"{tool} {' '.join(arguments)} ended with {done.status}:\n{done.output}"
        return done.output


@contextmanager
def kafka_tools(command: list[str]) -> Iterator[KafkaTools]:
    """Start the JVM, and stop it on exit."""
    process = subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True, encoding="utf-8"
    )
    try:
        yield KafkaTools(process)
    finally:
        process.kill()
        process.wait()
