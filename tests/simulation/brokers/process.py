"""A process: an asyncio event loop in virtual time, with a clock of its own. It can be frozen or killed."""

import asyncio
import contextvars
from collections.abc import Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any

from simulation.events import US_PER_S

if TYPE_CHECKING:
    from simulation.brokers.machine import Machine

ITERATION_US = 20
"""The virtual duration of one iteration of the event loop, so that time passes for code that polls."""


class Killed(BaseException):
    """Unwinds the code of a process that has died in the middle of a call. That code has no further effect."""


class Running:
    """Holds the process whose code is running. The replacements for the system's functions act on this process."""

    process: Process


class _Call:
    """Like ``asyncio.TimerHandle``."""

    __slots__ = ("arguments", "callback", "context", "when_s")

    def __init__(self, callback: Any, arguments: tuple[Any, ...], context: Any, when_s: float = 0.0) -> None:
        self.callback, self.arguments, self.context, self.when_s = callback, arguments, context, when_s

    def cancel(self) -> None:
        self.callback = self.arguments = None

    def cancelled(self) -> bool:
        return self.callback is None

    def when(self) -> float:
        return self.when_s


class _Task(asyncio.Task[Any]):
    """Hashed by its number instead of its address, so that a set of tasks has the same order in every run."""

    def __init__(self, number: int, coroutine: Any, **how: Any) -> None:
        self._number = number
        super().__init__(coroutine, **how)

    def __hash__(self) -> int:
        return self._number


class Process(asyncio.AbstractEventLoop):
    """As in asyncio, each iteration runs the callbacks scheduled earlier, then socket events, and then due timers."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.world = machine.world
        self.is_dead = False
        self.tasks: list[_Task] = []
        """Every task that was ever created. These references keep a dead process's coroutines from being finalised."""
        self.sockets: dict[int, Any] = {}
        self.threads: list[Any] = []
        self._events = machine.world.events
        self._soon: list[_Call] = []
        self._arrived: list[_Call] = []
        self._due: list[_Call] = []
        self._is_iteration_due = False
        self._frozen_until_us = 0
        self._enter_iteration = partial(self.enter, self._iterate)

    def die(self) -> None:
        """Run nothing more."""
        self.is_dead = True

    def freeze(self, duration_us: int) -> None:
        """Get no CPU for a while. The kernel goes on accepting connections and bytes."""
        self._frozen_until_us = self._events.now_us + duration_us

    def block(self, duration_us: int) -> None:
        """Spend time inside the running task, like ``time.sleep``. The rest of the world goes on."""
        until_us = self._events.now_us + duration_us
        self.freeze(duration_us + 1)
        task = asyncio.current_task()
        asyncio._leave_task(self, task)
        asyncio._set_running_loop(None)

        try:
            while contextvars.Context().run(self._events.run_next, until_us):
                pass
        finally:
            Running.process = self
            asyncio._set_running_loop(self)
            asyncio._enter_task(self, task)

    def enter(self, run: Callable[[], None]) -> None:
        """Run code as this process, unless it is dead."""
        if self.is_dead:
            return
        if self._frozen_until_us > self._events.now_us:
            self._events.at(self._frozen_until_us, partial(self.enter, run))
            return
        Running.process = self
        run()

    def arrive(self, callback: Callable[..., Any], *arguments: Any) -> None:
        """Schedule the callback for a socket event."""
        self._arrived.append(_Call(callback, arguments, None))
        if not self._is_iteration_due:
            self._wake()

    def _wake(self) -> None:
        self._is_iteration_due = True
        self._events.after(ITERATION_US, self._enter_iteration)

    def _iterate(self) -> None:
        calls, self._soon, self._is_iteration_due = self._soon, [], False
        if self._arrived or self._due:
            calls += self._arrived + self._due
            self._arrived, self._due = [], []
        asyncio._set_running_loop(self)
        try:
            for call in calls:
                if self.is_dead:
                    break
                if call.callback is None:
                    continue
                if call.context is None:
                    call.callback(*call.arguments)
                else:
                    call.context.run(call.callback, *call.arguments)
        except Killed:
            pass
        except Exception:
            if not self.is_dead:
                raise
        finally:
            asyncio._set_running_loop(None)

    def _ring(self, call: _Call) -> None:
        if call.callback is not None:
            self._due.append(call)
            if not self._is_iteration_due:
                self._is_iteration_due = True
                self.enter(self._iterate)

    def time(self) -> float:
        return self.machine.monotonic()

    get_debug = staticmethod(bool)
    """Returns False. Every new future calls it, and a builtin is cheaper than a method."""

    def is_running(self) -> bool:
        return True

    def is_closed(self) -> bool:
        return self.is_dead

    def call_soon(self, callback: Any, *arguments: Any, context: contextvars.Context | None = None) -> Any:
        call = _Call(callback, arguments, context)
        self._soon.append(call)
        if not self._is_iteration_due:
            self._wake()
        return call

    call_soon_threadsafe = call_soon

    def call_later(self, delay: float, callback: Any, *arguments: Any, context: Any = None) -> Any:
        call = _Call(callback, arguments, context, self.time() + delay)
        self._events.after(int(max(0.0, delay) * US_PER_S / self.machine.rate) + 1, partial(self._ring, call))
        return call

    def call_at(self, when: float, callback: Any, *arguments: Any, context: Any = None) -> Any:
        return self.call_later(when - self.time(), callback, *arguments, context=context)

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(self, coro: Coroutine[Any, Any, Any], **how: Any) -> asyncio.Task[Any]:  # type: ignore[override]
        task = _Task(len(self.tasks), coro, loop=self, **how)
        self.tasks.append(task)
        return task

    def run_in_executor(self, executor: Any, func: Any, *arguments: Any) -> Any:
        from simulation.brokers.threads import Executor

        return asyncio.wrap_future((executor or Executor(1)).submit(func, *arguments), loop=self)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self.is_dead:
            self.world.checks.unexpected(self.machine, context["message"], context.get("exception"))

    def report_lost_errors(self) -> None:
        """Report each task whose exception was never retrieved, as asyncio does when it collects the task."""
        # `gather` retrieves the exceptions only when the last of its tasks has ended
        gathered = {child for task in self.tasks for child in getattr(task._fut_waiter, "_children", ())}
        # a crash can come between a task's end and the callback that retrieves its exception
        announced = {each for call in self._soon for each in call.arguments or () if isinstance(each, _Task)}
        for task in self.tasks:
            if task.done() and task._log_traceback and task not in gathered and task not in announced:
                self.call_exception_handler({"message": f"{task.get_name()} failed", "exception": task.exception()})

    async def create_connection(self, protocol_factory: Any, host: Any = None, port: Any = None, **_: Any) -> Any:
        return await self.world.network.connect(self, protocol_factory, (host, port))

    async def create_server(self, protocol_factory: Any, host: Any = None, port: Any = None, **how: Any) -> Any:
        server = self.world.network.server(self, protocol_factory, how.get("sock") or (host, port))
        if how.get("start_serving", True):
            await server.start_serving()
        return server

    async def sock_accept(self, sock: Any) -> Any:
        while not sock.backlog:  # noqa: ASYNC110 (only a node's first start does this)
            await asyncio.sleep(0.01)
        return sock.backlog.popleft(), None

    async def sock_recv(self, sock: Any, nbytes: int) -> bytes:
        while (data := sock.pop_received()) is None:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        return data

    def add_reader(self, fd: Any, callback: Any, *arguments: Any) -> None:
        self.sockets[fd].watch(partial(callback, *arguments))

    def remove_reader(self, fd: Any) -> bool:
        self.sockets[fd].watch(None)
        return True
