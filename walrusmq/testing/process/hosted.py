"""The objects that the child process keeps for its parent, and the calls that the parent can make on them."""

import itertools
import logging
import os
from collections.abc import Callable
from operator import attrgetter
from typing import Any

from walrusmq.testing.at_least_once.commit_check import CommitCheck
from walrusmq.testing.crashes.supervisor import Supervisor
from walrusmq.testing.faults.planned_fault import Fault, Undo
from walrusmq.testing.nodes.clock import Clock
from walrusmq.testing.nodes.local_broker import LocalBroker
from walrusmq.testing.nodes.local_controls import LocalControls
from walrusmq.testing.process.messages import InheritedState, Reference

logger = logging.getLogger("walrusmq.testing")


class Hosted:
    """The child's brokers, clusters and faults, which the parent refers to by number. Any thread may call this."""

    def __init__(self, tests_now_ms: Callable[[], int | None], adopt: Callable[[InheritedState], None]) -> None:
        """``tests_now_ms`` reads the test's clock, and ``adopt`` gives this process the test's surroundings."""
        self._tests_now_ms = tests_now_ms
        self._adopt = adopt
        self._objects: dict[int, Any] = {}
        self._numbers = itertools.count(int.from_bytes(os.urandom(7)))  # no other child uses the same numbers
        self._created: dict[int, LocalControls] = {}
        """The brokers and clusters that `create` has made. They stay here while they run, even after `release`."""

    def create(self, kind: str, arguments: dict[str, Any]) -> Reference:
        """Create a ``broker`` or a ``cluster``, which doesn't run yet."""
        create: Callable[..., LocalControls] = LocalBroker
        if kind == "cluster":
            from walrusmq.testing.nodes.local_cluster import (
                LocalCluster,  # it needs all clients, which are slow to import
            )

            create = LocalCluster
        number = next(self._numbers)
        self._objects[number] = self._created[number] = create(Clock(self._tests_now_ms), **arguments)
        return Reference(number)

    def prepare_start(self, target: Reference, surroundings: InheritedState) -> None:
        """Adopt the test's environment, and stop any abandoned broker that has one of the target's ports.

        A notebook leaves such a broker behind when it runs a cell again.
        """
        self._adopt(surroundings)
        wanted = self._objects[target.number].chosen_ports
        for number, other in self._created.copy().items():
            if number not in self._objects and wanted & other.chosen_ports:
                logger.warning("stopping %r: nothing refers to it any more, and a new one needs its port", other)
                other.stop()
                self._created.pop(number, None)

    def call(self, target: Reference, method: str, arguments: tuple[Any, ...], named: dict[str, Any]) -> object:
        """Call a method of an object. A dotted name, such as ``clock.advance``, calls a method of an attribute."""
        resolved = [
            self._objects[argument.number] if isinstance(argument, Reference) else argument for argument in arguments
        ]
        return self._with_references(attrgetter(method)(self._objects[target.number])(*resolved, **named))

    def get(self, target: Reference, attribute: str) -> object:
        """Read an attribute of an object."""
        return self._with_references(getattr(self._objects[target.number], attribute))

    def release(self, number: int) -> None:
        """Forget an object. A running broker keeps running, because its clients may still need it."""
        released = self._objects.pop(number, None)
        if isinstance(released, LocalControls) and not released.is_open:
            self._created.pop(number, None)

    def running(self) -> list[LocalControls]:
        """The brokers and clusters that haven't been stopped."""
        return [broker for broker in self._created.copy().values() if broker.is_open]

    def _with_references(self, result: object) -> object:
        if type(result) is tuple:
            return tuple(map(self._with_references, result))
        if not isinstance(result, LocalControls | Fault | Undo | CommitCheck | Supervisor):
            return result

        known = [number for number, hosted in self._objects.copy().items() if hosted is result]
        number = known[0] if known else next(self._numbers)
        self._objects[number] = result
        return Reference(number)
