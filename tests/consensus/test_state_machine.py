"""A slow state machine doesn't block the event loop, and does one thing at a time."""

from collections.abc import Generator
from typing import Any

from walrusmq.consensus.entry import Entry
from walrusmq.consensus.raft.types import Snapshot
from walrusmq.consensus.state_machine import StateMachine
from walrusmq.protocol.errors import InvalidRequest, KafkaError
from walrusmq.runtime.timing.time_slicer import SLICE_S, TimeSlicer

STEPS = 10


class Slow:
    """A state machine whose work takes `STEPS` passes, on a fake clock. It refuses b"no"."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self.applied: list[bytes] = []
        self.decided: list[tuple[int, Any]] = []
        self.machine = StateMachine(
            self._apply, self._snapshot, self._restore, self._decided, TimeSlicer(lambda: self.now_s)
        )

    def _decided(self, index: int, term: int, result: Any, refusal: KafkaError | None) -> None:
        self.decided.append((index, result if refusal is None else type(refusal)))

    def _take_long(self) -> Generator[None]:
        for _ in range(STEPS):
            self.now_s += SLICE_S
            yield

    def _apply(self, index: int, term: int, payload: bytes) -> Generator[None, None, bytes]:
        yield from self._take_long()
        if payload == b"no":
            raise InvalidRequest("refused after a long look")
        self.applied.append(payload)
        return b"done " + payload

    def _snapshot(self) -> Generator[None, None, bytes]:
        yield from self._take_long()
        return b"".join(self.applied)

    def _restore(self, data: bytes) -> Generator[None]:
        yield from self._take_long()
        self.applied = [data]

    def commit(self, *payloads: bytes) -> None:
        first = self.machine.applied_index + 1
        self.machine.add(Entry(index, 1, payload) for index, payload in enumerate(payloads, first))

    def passes(self) -> int:
        """Work until there is nothing left to do. Return how many passes that took."""
        count = 0
        while self.machine.has_work:
            self.machine.work()
            count += 1
        return count


def test_long_commands_are_applied_in_order_over_many_passes() -> None:
    slow = Slow()
    slow.commit(b"a", b"no", b"b")
    assert slow.passes() >= 3 * STEPS
    assert slow.decided == [(1, b"done a"), (2, InvalidRequest), (3, b"done b")]
    assert slow.machine.applied_index == 3


def test_nothing_is_applied_while_a_snapshot_is_taken() -> None:
    slow = Slow()
    slow.commit(b"a")
    slow.passes()
    taken: list[tuple[bytes, list[bytes]]] = []
    slow.machine.take_snapshot(lambda data: taken.append((data, list(slow.applied))))
    slow.commit(b"b")
    assert slow.passes() >= 2 * STEPS
    assert taken == [(b"a", [b"a"])]
    assert slow.applied == [b"a", b"b"]


def test_restoring_a_snapshot_replaces_the_work_in_progress() -> None:
    slow = Slow()
    slow.commit(b"a", b"b", b"c")
    slow.machine.work()
    slow.machine.restore(Snapshot(2, 1, b"ab", b""))
    assert slow.machine.applied_index == 0, "the old state stands until the new one is whole"
    slow.passes()
    assert slow.applied == [b"ab", b"c"]
    assert slow.machine.applied_index == 3
