"""Runs an ``async def`` test against one simulated node, so that the test can check durations exactly.

The test runs on the clients' machine. It can use `support.nodes.embedded.Wire` and our asyncio clients, and its sleeps
and timeouts take no real time. It runs in another process, so it can have parameters but no fixtures.
"""

import functools
import inspect
from collections.abc import Callable, Coroutine
from concurrent.futures import Executor
from typing import Any

from simulation.brokers.machine import Machine
from simulation.brokers.plan import Plan
from simulation.brokers.world import STARTS, BrokerWorld
from simulation.events import US_PER_S
from support.nodes.embedded_clusters import voters
from support.waiting import until

from walrusmq.broker.node import Node

type Test = Callable[..., Coroutine[Any, Any, None]]

PACKET_US = 100
GATEWAY_PORT = 9095


class TimedWorld(BrokerWorld):
    """One node without topics. No clock drifts, all packets take equally long, and only the test injects faults."""

    def __init__(self, test: Test, seed: int = 0, show: Callable[[str], None] | None = None) -> None:
        super().__init__(seed, show=show, plan=Plan(nodes=1, copies=1, topics=(), patience_us=1500 * US_PER_S))
        self._test = test
        self.clients.rate = 1
        self.network.delay_us = lambda way: PACKET_US

    @property
    def node(self) -> Node:
        return self.machines[0].node

    @property
    def now_s(self) -> float:
        return self.events.now_us / US_PER_S

    async def grow_to_three_nodes(self) -> None:
        """Start two more nodes, and wait until they vote."""
        for _ in range(2):
            self.events.after(0, self.add_machine().start)
            await until(lambda: not self._not_serving())
        await until(lambda: all(voters(machine.node) == {1, 2, 3} for machine in self.machines))

    def add_machine(self) -> Machine:
        machine = super().add_machine()
        machine.rate = 1
        return machine

    def settings(self, machine: Machine) -> dict[str, object]:
        given: dict[str, object] = {
            "cluster.secret": "the same on all nodes",
            "gateway.listen": f"{machine.host}:{GATEWAY_PORT}",
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.num.partitions": 1,
        }
        if machine is not self.machines[0]:
            given["join"] = super().settings(machine)["join"]
        return given

    def _found_cluster(self) -> None:
        self.add_machine().start()
        self.run_until(self._not_serving, STARTS)

    def turmoil(self) -> None:
        test = self.spawn(self._test(self))
        self.run_until(lambda: not test.done(), "the test ends")
        test.result()

    def _calm(self) -> None:
        """Check only for errors in the node's tasks, and not for recovery, because a test may leave the node down."""
        self.machines[0].process.report_lost_errors()
        self.run_for(0)


def in_virtual_time(test: Test) -> Callable[..., None]:
    """Decorate a test whose first argument is a `TimedWorld`. Its module must have the fixture ``process``."""

    @functools.wraps(test)
    def run(process: Executor, **parameters: object) -> None:
        process.submit(_run_undecorated, run, parameters).result()

    world, *others = inspect.signature(test).parameters.values()
    run.__signature__ = inspect.Signature([world.replace(name="process"), *others])
    return run


def _run_undecorated(decorated: Any, parameters: dict[str, object]) -> None:
    """Pickle finds a function by its name, so only the decorated test can be sent to the other process."""
    try:
        TimedWorld(functools.partial(decorated.__wrapped__, **parameters)).run()
    except Exception as error:  # an error that can't be unpickled would break the process for all later tests
        raise AssertionError(str(error)) from error
