"""Finds out whether the caller's ``for`` loop has ended with ``break`` or ``return``.

After a ``break`` or ``return``, the loop's last record counts as handled. After an exception, it doesn't. Python
doesn't tell an iterator why its loop has ended. But CPython frees the iterator as soon as nothing refers to it, and a
weak reference shows which instruction was running then. We accept a ``break`` only if all of this holds:

1. This is a version of CPython whose bytecode we have tested.
2. A ``for`` statement asked for the last record. No generator function was in between, because that could have read
   ahead or caught an exception.
3. The iterator was freed in that statement's frame, by an instruction that only discards a value, and so can't raise.
4. The frame can't get to that instruction before the loop, after an exception has ended the loop, or after the loop has
   run out. So it isn't the ``pop()`` of a saved exception, say, whose traceback has kept the iterator alive.
5. Nor can it get there after an exception at a ``yield``. That is how a generator learns that its caller has left.

In any doubt, we report that there was no ``break``. At worst, the group then gets one record twice, whereas the
opposite mistake would lose a record.

To support a new Python, add it to `TESTED_VERSIONS`, and run ``test_loop_exits.py`` where it is installed.
"""

from __future__ import annotations

import dis
import sys
import weakref
from bisect import bisect_right
from collections.abc import Callable, Iterable
from types import CodeType, FrameType
from typing import Any, NamedTuple

TESTED_VERSIONS = ((3, 11), (3, 12), (3, 13), (3, 14), (3, 15))

DISCARDS = ("POP_TOP", "POP_ITER")
ASYNC_FOR = (
    ["GET_ANEXT", "PUSH_NULL", "LOAD_COMMON_CONSTANT", "SEND"]
    if sys.version_info >= (3, 15)
    else ["GET_ANEXT", "LOAD_CONST", "SEND"]
)
#: The argument of RESUME tells ``yield`` and ``yield from`` apart from ``await`` and from the start of a function.
RESUME_PLACE_BITS = 0b11
AFTER_YIELDS = (1, 2)
NO_FALL_THROUGH = (
    "JUMP_BACKWARD",
    "JUMP_BACKWARD_NO_INTERRUPT",
    "JUMP_FORWARD",
    "RAISE_VARARGS",
    "RERAISE",
    "RETURN_CONST",
    "RETURN_VALUE",
)


class Place(NamedTuple):
    """The instruction that a frame was running. A reference to the frame itself would keep its variables alive."""

    frame_id: int
    code: CodeType
    offset: int


class WatchedLoop:
    """Watches the loop over ``iterator``, which is a plain or an asynchronous generator.

    ``on_freed`` is called when the iterator is freed, which can happen in any thread.
    """

    def __init__(self, iterator: object, on_freed: Callable[[WatchedLoop], None]) -> None:
        self._iterator: weakref.ref[Any] = weakref.ref(iterator, self._record_freeing)
        self._on_freed = on_freed
        self._asked_at: Place | None = None
        self._freed_at: Place | None = None

    def record_caller(self) -> None:
        """If the iterator is running, remember where it was asked for a record. Call this in the iterator's thread."""
        iterator = self._iterator()
        frame = getattr(iterator, "ag_frame", None) or getattr(iterator, "gi_frame", None)
        if frame is not None and (caller := frame.f_back) is not None:
            while caller.f_code.co_name == "<genexpr>" and caller.f_back is not None:
                caller = caller.f_back
            self._asked_at = _place_of(caller)

    def _record_freeing(self, _: object) -> None:
        if (frame := sys._getframe().f_back) is not None:
            self._freed_at = _place_of(frame)
        self._on_freed(self)

    def has_ended_with_break(self) -> bool:
        """Whether it is certain that ``break`` or ``return`` has left the loop."""
        asked = self._asked_at
        freed = self._freed_at
        if sys.implementation.name != "cpython" or sys.version_info[:2] not in TESTED_VERSIONS:
            return False
        if asked is None or freed is None or asked.frame_id != freed.frame_id or asked.code is not freed.code:
            return False
        return ControlFlow(asked.code).is_break(asked.offset, freed.offset)


def _place_of(frame: FrameType) -> Place:
    return Place(id(frame), frame.f_code, frame.f_lasti)


class ControlFlow:
    """Which instruction of ``code`` can follow which. Instructions are named by their index."""

    def __init__(self, code: CodeType) -> None:
        bytecode: Any = dis.Bytecode(code)
        self._instructions: list[dis.Instruction] = list(bytecode)
        self._exception_table = bytecode.exception_entries

    def is_break(self, asked_offset: int, freed_offset: int) -> bool:
        """Whether the first offset is the head of a loop, and the second is on a way out that only a break takes."""
        names = [instruction.opname for instruction in self._instructions]
        head = self._index(asked_offset)
        freed = self._index(freed_offset)
        if names[head] == "FOR_ITER":
            other_ends = self._jump_targets(head) + self._handlers(head)
        elif names[: head + 1][-len(ASYNC_FOR) :] == ASYNC_FOR:
            other_ends = self._handlers(head)  # an asynchronous loop also runs out by way of an exception
        else:
            return False
        for index, instruction in enumerate(self._instructions):
            if instruction.opname == "RESUME" and instruction.argval & RESUME_PLACE_BITS in AFTER_YIELDS:
                other_ends += self._handlers(index - 1)
        return names[freed] in DISCARDS and freed not in self._reachable([0, *other_ends], barrier=head)

    def _reachable(self, starts: Iterable[int], barrier: int) -> set[int]:
        reached = {barrier}
        pending = list(starts)
        while pending:
            if (index := pending.pop()) not in reached and index < len(self._instructions):
                reached.add(index)
                pending += self._jump_targets(index) + self._handlers(index)
                if self._instructions[index].opname not in NO_FALL_THROUGH:
                    pending.append(index + 1)
        return reached

    def _jump_targets(self, index: int) -> list[int]:
        instruction = self._instructions[index]
        if instruction.opname == "END_ASYNC_FOR":  # since 3.14, it points back to its loop, but never jumps there
            return []
        return [self._index(instruction.argval)] if instruction.opcode in dis.hasjrel else []

    def _handlers(self, index: int) -> list[int]:
        offset = self._instructions[index].offset
        return [self._index(entry.target) for entry in self._exception_table if entry.start <= offset < entry.end]

    def _index(self, offset: int) -> int:
        """The index of the instruction at an offset.

        The offset may point into the inline cache after the instruction.
        """
        return max(0, bisect_right(self._instructions, offset, key=lambda instruction: instruction.offset) - 1)
