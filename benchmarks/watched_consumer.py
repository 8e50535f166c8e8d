"""librdkafka's consumer in a child process, which is replaced if librdkafka deadlocks.

It can deadlock when it drops a broker that owes it an answer to OffsetForLeaderEpoch, as happens when a cluster
shrinks: https://github.com/confluentinc/librdkafka/issues/5476. Then no record comes, and ``close`` never returns.
A consumer that only waits for its brokers is never replaced, so a fault of theirs still shows.
"""

import multiprocessing
import threading
import warnings
from collections.abc import Callable
from multiprocessing.connection import Connection
from typing import Any

from confluent_kafka import Consumer

DEADLOCK_S = 30
"""A healthy child reports ten times a second."""
CLOSE_S = 120
"""Without a coordinator, ``close`` may wait for a whole session timeout."""
MAX_PROCESSES = 3


def consume(options: dict[str, Any], topic: str, on_value: Callable[[bytes], None], is_over: threading.Event) -> None:
    """Pass on each record's value until ``is_over`` is set. A replacement starts at the group's committed offsets."""
    for _ in range(MAX_PROCESSES):
        pipe, childs_pipe = multiprocessing.Pipe()
        child = multiprocessing.get_context("spawn").Process(target=_run_child, args=(options, topic, childs_pipe))
        child.start()
        childs_pipe.close()

        try:
            if _relay(pipe, on_value, is_over):
                pipe.send("close")
                child.join(CLOSE_S)
                assert child.exitcode == 0, f"the consumer didn't close: its exit code is {child.exitcode}"
                return
        finally:
            child.kill()
            child.join()
            pipe.close()

        warnings.warn("librdkafka's consumer has deadlocked, and was killed", stacklevel=1)

    raise TimeoutError(f"librdkafka's consumer has deadlocked {MAX_PROCESSES} times")


def _relay(pipe: Connection, on_value: Callable[[bytes], None], is_over: threading.Event) -> bool:
    """Returns False if the child has fallen silent. Raises EOFError if it has crashed."""
    while not is_over.is_set():
        if not pipe.poll(DEADLOCK_S):
            return False

        if (value := pipe.recv()) is not None:
            on_value(value)

    return True


def _run_child(options: dict[str, Any], topic: str, pipe: Connection) -> None:
    consumer = Consumer(options)
    consumer.subscribe([topic])

    while not pipe.poll():
        record = consumer.poll(0.1)
        pipe.send(None if record is None or record.error() else record.value())
        consumer.assignment()  # librdkafka's main thread answers this without a broker, unless it is deadlocked

    consumer.close()
