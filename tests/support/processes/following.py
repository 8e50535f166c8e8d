"""Runs ``walrusmq copy --follow`` in a process, and other runs of the command beside it."""

import io
import json
import signal
import sys
from contextlib import ExitStack
from pathlib import Path

from support.processes.forked_command import ForkedCommand
from support.waiting import PROCESS_PATIENCE_S, eventually

from walrusmq.cli import main
from walrusmq.cli.copy import following, journal, settings, transfer
from walrusmq.findings import mirrors

#: A run that loses a topic must notice that before the next one writes, so the lease is shorter than the takeover.
QUICK = [
    (following, {"PAUSE_S": 0.05, "ROUND_S": 0.2, "SETTINGS_S": 0.2, "HELD_S": 0.5, "RETRY_S": 1}),
    (mirrors, {"FEEDING_S": 0.5}),
    (following, {"RECHECK_GROUPS_S": 1, "ACCESS_S": 0.5}),
    (journal, {"LEASE_S": 0.5, "TAKEOVER_S": 0.7}),
    (settings, {"SPREAD_S": 0}),
    (transfer, {"QUIET_S": 0.3}),
]


def hurry(set_attribute=setattr) -> None:
    for module, values in QUICK:
        for name, value in values.items():
            set_attribute(module, name, value)


class Keyboard(io.StringIO):
    def isatty(self) -> bool:
        return True


def type_yes() -> None:
    sys.stdin = Keyboard("y\n")


def hurry_and_type_yes() -> None:
    hurry()
    type_yes()


class Follower:
    """Its user is at a terminal, and agrees to a promotion after Ctrl-C."""

    def __init__(self, folder: Path, words: list[str]) -> None:
        self.log = folder / f"follower-{len(list(folder.glob('follower-*')))}"
        self.log.touch()
        self.process = ForkedCommand(["copy", *words, "--follow"], {}, folder, self.log, hurry_and_type_yes)

    def says(self, text: str, times: int = 1) -> None:
        """Wait until it has printed this."""

        def has_said() -> bool:
            said = self.log.read_text()
            assert said.count(text) >= times or self.process.poll() is None, said
            return said.count(text) >= times

        eventually(has_said, patience_s=PROCESS_PATIENCE_S)

    def interrupt(self) -> int:
        self.process.send_signal(signal.SIGINT)
        return self.process.wait(PROCESS_PATIENCE_S)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(PROCESS_PATIENCE_S)


class Copier:
    """The command, from one cluster to another."""

    def __init__(self, source: str, target: str, folder: Path, stack: ExitStack, capsys) -> None:
        self._sides = ["--from", source, "--to", target]
        self._rest = folder, stack, capsys

    def __call__(self, *words: str) -> tuple[int, str]:
        code = main(["copy", *self._sides, *words])
        return code, "".join(reversed(self._rest[2].readouterr()))

    @property
    def back(self) -> Copier:
        return Copier(self._sides[3], self._sides[1], *self._rest)

    def check(self, *words: str) -> dict:
        code, said = self("--check", "--json", *words)
        result = json.loads(said.splitlines()[-1])
        assert code == (0 if result["is_ready"] else 1)
        return result

    def follow(self, *words: str, until: str = "caught up") -> Follower:
        folder, stack, _ = self._rest
        follower = Follower(folder, [*self._sides, *words])
        stack.callback(follower.kill)
        follower.says(until)
        return follower
