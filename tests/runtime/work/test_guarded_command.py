"""Which signals a guarded command gets, and what its guard does. The tests of ``walrusmq run`` have real processes."""

import io
import signal
import subprocess
from types import SimpleNamespace
from unittest.mock import MagicMock, Mock

import pytest

from walrusmq.runtime.system import system
from walrusmq.runtime.work import guarded_command

pytestmark = pytest.mark.posix("Windows has no signals")


@pytest.fixture
def guard(monkeypatch):
    """It confirms each watch, and says that it has received only SIGINT."""

    def readline():
        return b"%r\n" % (guard.asked[-1].startswith("watch") or guard.asked[-1] == f"received {signal.SIGINT}")

    guard = MagicMock(asked=[])
    guard.__enter__.return_value = guard
    guard.__exit__.return_value = False
    guard.stdin.write.side_effect = lambda line: guard.asked.append(line.decode().strip())
    guard.stdout.readline = readline
    monkeypatch.setattr(guarded_command, "_start_guard", lambda: guard)
    return guard


@pytest.mark.parametrize(
    ("has_left", "forwarded"), [(False, [signal.SIGTERM]), (True, [signal.SIGINT, signal.SIGTERM])]
)
def test_a_command_gets_only_the_signals_that_its_group_has_not_had(guard, monkeypatch, has_left, forwarded):
    def wait(timeout_s):
        if command.send_signal.called:
            command.returncode = 3
            return
        for number in (signal.SIGINT, signal.SIGTERM):
            handlers[number](number, None)
        raise subprocess.TimeoutExpired("", timeout_s)

    def set_handler(number, handler):
        old, handlers[number] = handlers[number], handler
        return old

    usual = {number: signal.SIG_IGN if number == signal.SIGQUIT else signal.SIG_DFL for number in signal.Signals}
    handlers = usual.copy()
    command = Mock(pid=12, returncode=None, wait=wait)
    monkeypatch.setattr(
        guarded_command, "signal", SimpleNamespace(signal=set_handler, getsignal=handlers.get, SIG_IGN=signal.SIG_IGN)
    )
    monkeypatch.setattr(guarded_command, "os", SimpleNamespace(getpgid=lambda _: 1 + has_left, getpgrp=lambda: 1))
    monkeypatch.setattr(
        subprocess, "Popen", start := Mock(side_effect=lambda *_, **__: seen.update(handlers) or command)
    )

    seen = {}
    assert guarded_command.run_guarded(["program"], {"A": "b"}) == 3
    start.assert_called_once_with(["program"], env={"A": "b"}, close_fds=False)
    assert [each.args[0] for each in command.send_signal.call_args_list] == forwarded
    assert guard.asked == ["watch 0", "watch 12", "received 2", "received 15", "watch 0"]
    assert (seen[signal.SIGQUIT], handlers) == (signal.SIG_IGN, usual)


def test_only_a_process_that_has_lost_its_guard_is_logged(guard, caplog):
    with guarded_command.guarding() as watch:
        watch(11)
        guard.stdin.write.side_effect = BrokenPipeError
        watch(12)
        watch(0)

    assert guard.asked == ["watch 0", "watch 11"]
    assert caplog.messages == ["process 12 has no guard, and stays if this one is killed"]


@pytest.mark.parametrize(("last", "killed"), [(12, [12]), (0, [])])
def test_the_guard_reports_each_signal_once_and_kills_what_it_watches_at_the_end(monkeypatch, last, killed):
    pending, answers, trees = {2}, [], []
    lines = f"watch 11\nreceived 15\nreceived 2\nreceived 2\nwatch {last}\nreceived 15\n"
    monkeypatch.setattr(guarded_command, "sys", Mock(stdin=io.StringIO(lines)))
    monkeypatch.setattr(guarded_command, "os", SimpleNamespace(write=lambda _, answer: answers.append(answer)))
    monkeypatch.setattr(
        guarded_command, "signal", SimpleNamespace(sigpending=pending.copy, sigwait=lambda _: pending.pop())
    )
    monkeypatch.setattr(system, "kill_tree", trees.append)

    guarded_command._guard()
    assert (b"".join(answers).split(), trees) == ([b"True", b"False", b"True", b"False", b"True", b"False"], killed)
