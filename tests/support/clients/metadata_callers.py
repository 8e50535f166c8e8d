"""One caller per node that keeps creating and deleting topics, and records its longest wait."""

import threading
import time
from collections.abc import Sequence

from support.wire.raw_client import RawClient

from walrusmq.protocol.errors import ErrorCode
from walrusmq.protocol.messages.create_topics import CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest
from walrusmq.protocol.messages.delete_topics import DeleteTopicsRequest, DeleteTopicState

TIMEOUT_MS = 20_000
PAUSE_S = 0.02
"""The pause between a caller's commands: a steady load, but not a busy loop."""
JOIN_S = 60.0


class Callers:
    """A context manager that runs the callers."""

    def __init__(self, addresses: Sequence[str], *, prefix: str, on: Sequence[int] = ()) -> None:
        """Topic names start with ``prefix``. If ``on`` lists nodes, topics are placed on them round-robin."""
        self.failures: list[str] = []
        """Commands that were refused, or whose outcome is unknown."""
        self.done = 0
        self.longest_gap_s = 0.0
        """The duration of the slowest command, which is the longest outage that a caller saw."""
        self._on = on
        self._is_over = threading.Event()
        self._threads = [
            threading.Thread(target=self._call, args=(address, f"{prefix}-{number}"))
            for number, address in enumerate(addresses)
        ]

    def __enter__(self) -> Callers:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_over.set()
        for thread in self._threads:
            thread.join(JOIN_S)

    def _call(self, address: str, prefix: str) -> None:
        try:
            with RawClient(address) as client:
                number = 0
                while not self._is_over.is_set():
                    number += 1
                    topic = self._topic(f"{prefix}-{number}", number)
                    self._timed(client, CreateTopicsRequest(topics=[topic], timeout_ms=TIMEOUT_MS), 7)
                    if number > 1:
                        self._timed(client, _deletion(f"{prefix}-{number - 1}"), 6)
                    time.sleep(PAUSE_S)
        except (OSError, AssertionError) as error:
            self.failures.append(f"{prefix}: {error!r}")

    def _topic(self, name: str, number: int) -> CreatableTopic:
        if not self._on:
            return CreatableTopic(name=name, num_partitions=1, replication_factor=1)
        there = CreatableReplicaAssignment(partition_index=0, broker_ids=[self._on[number % len(self._on)]])
        return CreatableTopic(name=name, num_partitions=-1, replication_factor=-1, assignments=[there])

    def _timed(self, client: RawClient, request: CreateTopicsRequest | DeleteTopicsRequest, version: int) -> None:
        began_s = time.monotonic()
        answer = client.ask(request, version)
        self.longest_gap_s = max(self.longest_gap_s, time.monotonic() - began_s)
        (outcome,) = answer.topics if isinstance(request, CreateTopicsRequest) else answer.responses
        if outcome.error_code == ErrorCode.NONE:
            self.done += 1
        else:
            self.failures.append(f"{outcome.name}: {outcome.error_code} {outcome.error_message}")


def _deletion(name: str) -> DeleteTopicsRequest:
    return DeleteTopicsRequest(topics=[DeleteTopicState(name=name, topic_id=bytes(16))], timeout_ms=TIMEOUT_MS)
