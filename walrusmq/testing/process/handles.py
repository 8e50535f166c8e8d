"""The test process's proxies for the objects in the brokers' child process: brokers, clusters, clocks and faults."""

# mypy: disable-error-code="no-any-return"

import logging
import os
import sys
import weakref
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any, cast

from walrusmq.runtime.system.piped_process import working_folder
from walrusmq.runtime.timing.clocks import SystemClock
from walrusmq.testing.arguments import portable
from walrusmq.testing.errors import Forked, ProcessDied
from walrusmq.testing.faults.planned_fault import Fault, Undo
from walrusmq.testing.polling import BROKER_CALLS
from walrusmq.testing.process.child import Child, NoChild, current_child
from walrusmq.testing.process.messages import InheritedState, Reference

__tracebackhide__ = True


type Recipe = tuple[str, dict[str, Any]]
"""``broker`` or ``cluster``, and its arguments."""

_logger = logging.getLogger("walrusmq")
_handles: weakref.WeakValueDictionary[Reference, Handle[Any]] = weakref.WeakValueDictionary()


class Handle[T_co]:
    """Forwards calls to one object in the child, which keeps the object for as long as the handle exists."""

    def __init__(self, recipe: Recipe | None = None) -> None:
        """With a ``recipe``, the first call creates the object."""
        self._recipe: Recipe | None = portable(recipe)
        self._child: Child | NoChild | None = None
        self._has_reported_death = False
        self.reference: Reference | None = None
        self.is_quiet = False
        """Whether the object's log is kept from the test's log handlers."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _restored, (self._recipe, self.reference)

    @property
    def is_foreign(self) -> bool:
        """Whether this handle came from another process, through a fork or a pickle. It can't make calls then."""
        return self.reference is not None and (self._child is None or self._child.is_foreign)

    @property
    def is_reachable(self) -> bool:
        """Whether the object exists, and this process can call it."""
        return self._child is not None and not self._child.is_foreign and self._child.exit_reason is None

    @property
    def methods(self) -> T_co:
        """The object's methods, with their types: ``handle.methods.lag(group)``. See also `handle_of`."""
        return cast("T_co", _Forwarder(lambda name: partial(self.call, name)))

    @property
    def attributes(self) -> T_co:
        """The object's attributes and properties, with their types: ``handle.attributes.groups``."""
        return cast("T_co", _Forwarder(self.get))

    def call(self, method: str, /, *arguments: object, **named: object) -> Any:
        """Call a method of the object. A result that must stay in the child comes back as a handle."""
        return self._ask("call", method, portable(arguments), portable(named))

    def get(self, attribute: str) -> Any:
        """Read an attribute of the object."""
        return self._ask("get", attribute)

    def prepare_start(self) -> None:
        """Send the test's environment to the child. If that child has died, re-create the object in a new child."""
        temporary = getattr(sys.modules.get("tempfile"), "tempdir", None)
        surroundings = InheritedState(dict(os.environ), working_folder(), temporary, _logger.getEffectiveLevel())

        def send() -> None:
            if self._recipe is not None and not self.is_reachable:
                self.reference = None
            self._ask("prepare_start", portable(surroundings))

        try:
            send()
        except ProcessDied:  # it has died so recently that nobody had noticed
            send()

    def clean_up(self, method: str) -> None:
        """Call a cleanup method such as ``stop``, unless the child is already known to have ended."""
        is_known = self._has_reported_death or (self._child is not None and self._child.is_dismissed)
        if not is_known:
            self.call(method)

    def wait_for_log(self) -> None:
        """Wait for the child's pending log messages. Messages arrive in order, so any round trip is enough."""
        if self._child is not None and self.is_reachable:
            with suppress(ProcessDied):  # the log already reports the child's death
                self._child.call("get", self.reference, "is_open")

    def _ask(self, method: str, *arguments: object) -> Any:
        if self.reference is None:
            assert self._recipe is not None, "a handle has an object, or can create one"
            child = current_child(is_quiet=self.is_quiet)
            self._bind(child, child.call("create", *self._recipe))
        if self._child is None:
            raise Forked
        try:
            with BROKER_CALLS.running():
                return _with_handles(self._child, self._child.call(method, self.reference, *arguments))
        except ProcessDied:
            self._has_reported_death = True
            raise

    def _bind(self, child: Child | NoChild, reference: Reference) -> None:
        self._child = child
        self.reference = reference
        self._has_reported_death = False
        _handles[reference] = self
        weakref.finalize(self, child.release, reference.number).atexit = False


class _Forwarder:
    def __init__(self, look_up: Callable[[str], object]) -> None:
        self.__look_up = look_up

    def __getattr__(self, name: str) -> object:
        return self.__look_up(name)


def handle_of[T](result: T) -> Handle[T]:
    """Give a result its true type: an object that stays in the child has come back as a handle."""
    assert isinstance(result, Handle), "`Hosted` keeps objects of this type"
    return result


def _with_handles(child: Child | NoChild, result: object) -> object:
    if type(result) is tuple:
        return tuple(_with_handles(child, item) for item in result)
    if not isinstance(result, Reference):
        return result
    if (handle := _handles.get(result)) is None:
        handle = Handle()
        handle._bind(child, result)
    return handle


def _restored(recipe: Recipe | None, reference: Reference | None) -> Handle[Any]:
    """Unpickle a handle. The original process gets the same handle back, and any other gets a foreign handle."""
    if reference is None or (handle := _handles.get(reference)) is None:
        handle = Handle(recipe)
        handle.reference = reference
    return handle


class RemoteClock(SystemClock):
    """A broker's wall clock. It keeps running after it is advanced, and ignores freezegun and time-machine."""

    def __init__(self, owner: Handle[object]) -> None:
        self._owner = owner

    def now_ms(self) -> int:
        """Milliseconds since 1970."""
        return self._owner.call("clock.now_ms")

    def advance(self, *, days: float = 0, hours: float = 0, minutes: float = 0, seconds: float = 0) -> None:
        """Move the broker's time forward. That ages records, but timeouts and sessions still use real time."""
        self._owner.call("clock.advance", days=days, hours=hours, minutes=minutes, seconds=seconds)


def _remote_attribute(name: str) -> Any:
    return property(
        lambda fault: fault._handle.get(name), lambda fault, value: fault._handle.call("__setattr__", name, value)
    )


class RemoteFault(Fault):
    """A fault whose state is in the child. It can still be read after its broker has stopped."""

    api_key = _remote_attribute("api_key")
    times = _remote_attribute("times")
    used = _remote_attribute("used")
    _text = _remote_attribute("_text")
    _is_cancelled = _remote_attribute("_is_cancelled")

    def __init__(self, result: Fault) -> None:
        self._handle = handle_of(result)


def undo_of(result: object) -> Undo:
    """The local form of an `Undo` that has stayed in the child."""
    return Undo(partial(handle_of(result).clean_up, "__exit__"))
