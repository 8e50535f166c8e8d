"""Ctrl-C and the other stop signals during a command."""

import asyncio
import signal
from collections.abc import Awaitable, Callable

import click
import pytest
from click.exceptions import Exit

from walrusmq.cli.parsing.commands import command, confirm


def assert_interrupted(work: Callable[[], Awaitable[None]]) -> None:
    waiting = command("wait", examples="walrusmq wait")(work)
    with pytest.raises((KeyboardInterrupt, click.Abort, Exit)), waiting.make_context("wait", []) as context:
        waiting.invoke(context)
    assert signal.getsignal(signal.SIGINT) is signal.default_int_handler


def test_nothing_is_cancelled_in_the_middle_of_a_callback() -> None:
    was_cancelled = []

    async def work() -> None:
        future = asyncio.get_running_loop().create_future()

        def callback() -> None:
            signal.raise_signal(signal.SIGINT)
            was_cancelled.append(future.cancelled())

        future.get_loop().call_soon(callback)
        await future

    assert_interrupted(work)
    assert was_cancelled == [False]


def test_a_second_ctrl_c_does_not_wait_for_the_event_loop() -> None:
    async def work() -> None:
        signal.raise_signal(signal.SIGINT)
        signal.raise_signal(signal.SIGINT)
        pytest.fail("the command went on")

    assert_interrupted(work)


def test_ctrl_c_counts_even_if_the_command_never_waits_again() -> None:
    async def work() -> None:
        signal.raise_signal(signal.SIGINT)

    assert_interrupted(work)


def test_one_ctrl_c_ends_a_prompt(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("click.termui.visible_prompt_func", lambda _: signal.raise_signal(signal.SIGINT) or "yes")

    async def work() -> None:
        confirm("Delete?")
        pytest.fail("the command went on")

    assert_interrupted(work)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
@pytest.mark.parametrize("is_async", [True, False])
def test_every_stop_signal_lets_a_command_clean_up(number: int, is_async: bool) -> None:
    cleaned = []

    async def wait() -> None:
        try:
            signal.raise_signal(number)
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            cleaned.append(True)

    def work() -> None:
        try:
            signal.raise_signal(number)
        finally:
            cleaned.append(True)

    def unhandled(*_: object) -> None:
        pytest.fail("the command didn't handle the signal")

    previous = signal.signal(number, unhandled)
    try:
        stopped = command("wait")(wait if is_async else work)
        with pytest.raises((KeyboardInterrupt, Exit)) as raised, stopped.make_context("wait", []) as context:
            stopped.invoke(context)
        assert signal.getsignal(number) is unhandled
    finally:
        signal.signal(number, previous)
    assert (cleaned, raised.value.exit_code) == ([True], 128 + number)


def test_a_sigterm_that_arrives_twice_at_once_does_not_interrupt_the_clean_up() -> None:
    cleaned = []

    async def work() -> None:
        try:
            signal.raise_signal(signal.SIGTERM)
            await asyncio.Event().wait()
        finally:
            signal.raise_signal(signal.SIGTERM)
            await asyncio.sleep(0)
            cleaned.append(True)

    assert_interrupted(work)
    assert cleaned == [True]


def test_two_signals_in_one_loop_iteration_end_the_clean_up() -> None:
    reached = []

    async def work() -> None:
        asyncio.get_running_loop().call_soon(lambda: [signal.raise_signal(signal.SIGINT) for _ in range(2)])
        try:
            await asyncio.Event().wait()
        finally:
            reached.append("clean-up")
            await asyncio.sleep(5)
            reached.append("its end")

    assert_interrupted(work)
    assert reached == ["clean-up"]
