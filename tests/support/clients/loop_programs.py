"""Generates programs that leave a loop in many ways, each with what a consumer may conclude about its last record.

As a script, it checks `WatchedLoop` against every STEP-th of them: ``python -P loop_programs.py STEP``. That needs only
the standard library, so any installed Python can run it.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import sys
from collections.abc import Iterator
from textwrap import indent
from typing import Any, NamedTuple

from walrusmq.client.consumer.loop_exits import WatchedLoop

# A line BODY stands for the next piece. For a blocking program, ``async`` and ``await`` are removed.
BREAKS = (
    "break",
    "return",
    "return [record]",
    "if record is not None:\n    break",
    "with contextlib.nullcontext():\n    return record",
    "try:\n    break\nfinally:\n    str(record)",
    "try:\n    fail()\nexcept Failed:\n    break",
    "for inner in (1, 2):\n    return inner",
    "if record is None:\n" + "    str(record)\n" * 30 + "    continue\nbreak",
)
FAILURES = (
    "raise Failed",
    "fail()\nbreak",
    "return fail()",
    "await interrupt()\nbreak",
    "try:\n    break\nfinally:\n    fail()",
    "with contextlib.ExitStack() as stack:\n    stack.callback(fail)\n    return record",
    "try:\n    fail()\nexcept KeyError:\n    break",
    "for inner in (1, 2):\n    break\nfail()",
)
PLAIN_LOOPS = (
    "async for record in read():\n    BODY",
    "async for record in read():\n    BODY\nelse:\n    str(read)",
    "for number, record in enumerate(read()):\n    BODY",
)
"""A break must be recognized in these."""
DOUBTFUL_LOOPS = (
    "records = read()\nasync for record in records:\n    BODY",
    "kept.append(read())\nasync for record in kept[0]:\n    BODY",
    "async for record in (each async for each in read()):\n    BODY",
    "async for record in passed_on(read()):\n    BODY",
    "kept.append(read())\nwhile True:\n    record = await anext(kept[0])\n    BODY",
)
LOSING_LOOPS = (
    "async for record in reading_ahead(read()):\n    BODY",
    "async for record in catching(read()):\n    BODY",
    "async for record in ending_quietly(read):\n    BODY",
    "for record, _ in zip(read(), ()):\n    BODY",
    "for record, group in itertools.groupby(read()):\n    list(group)\n    BODY",
)
"""These take a record that the body never handles."""
SURROUNDINGS = (
    "BODY",
    "with contextlib.suppress(*ERRORS):\n    BODY\nkept and kept.pop()",
    "try:\n    BODY\nfinally:\n    kept and kept.pop()",
    "for attempt in (1, 2):\n    try:\n        BODY\n    except ERRORS:\n        kept and kept.pop()\n    break",
)
CALLERS = (
    "await error_of(read, kept)",
    "for error in [await error_of(read, kept)]:\n    del error\n    break",
    "with contextlib.suppress(*ERRORS):\n    await work(read, kept)\nkept and kept.pop()",
)
HELPERS = """
async def passed_on(records):
    async for record in records:
        yield record

async def reading_ahead(records):
    async for record in records:
        await anext(records)
        yield record

async def catching(records):
    try:
        async for record in records:
            fail()
    except Failed:
        yield "failed"

async def ending_quietly(read):
    async for record in read():
        try:
            yield "before the record"
        except GeneratorExit:
            return

async def error_of(read, kept):
    try:
        await work(read, kept)
    except ERRORS as error:
        return error
"""
WARM_RUNS = 12
"""CPython specializes the instructions of a function that has run a few times."""


class Failed(Exception):
    """A failure in the program."""


def fail() -> None:
    raise Failed


def press_control_c() -> None:
    raise KeyboardInterrupt


async def be_cancelled() -> None:
    asyncio.current_task().cancel()
    try:
        await asyncio.sleep(0)
    finally:
        asyncio.current_task().uncancel()


class Program(NamedTuple):
    """``verdicts`` has the right answers to whether the last record was handled."""

    text: str
    is_async: bool
    verdicts: set[bool]

    def compiled(self) -> Any:
        """A function that takes ``read``, which returns an iterator of records."""
        names = {"contextlib": contextlib, "itertools": itertools, "Failed": Failed, "fail": fail}
        names["ERRORS"] = Failed, KeyboardInterrupt, asyncio.CancelledError
        names["interrupt"] = be_cancelled if self.is_async else press_control_c
        text = HELPERS + self.text
        exec(
            text if self.is_async else text.replace("async ", "").replace("await ", "").replace("anext", "next"), names
        )
        return names["main"]


def nested(outer: str, *inner: str) -> str:
    if not inner:
        return outer
    line = next(each for each in outer.splitlines() if each.endswith("BODY"))
    return outer.replace(line, indent(nested(*inner), line.removesuffix("BODY")))


def programs() -> Iterator[Program]:
    loops = PLAIN_LOOPS + DOUBTFUL_LOOPS + LOSING_LOOPS
    for loop, ending, surrounding, caller in itertools.product(loops, BREAKS + FAILURES, SURROUNDINGS, CALLERS):
        work = nested("async def work(read, kept):\n    BODY\n", surrounding, loop, ending)
        text = work + nested("async def main(read):\n    kept = []\n    BODY\n", caller)
        verdicts = {False} if ending in FAILURES or loop in LOSING_LOOPS else {True, loop in PLAIN_LOOPS}
        yield Program(text, False, verdicts)
        if not loop.startswith("for"):
            yield Program(text, True, verdicts)


async def watched_run(main: Any, *, is_async: bool) -> WatchedLoop:
    def numbers():
        for number in range(3):
            loops[0].record_caller()
            yield number

    async def awaited_numbers():
        for number in numbers():
            yield number

    def read():
        iterator = awaited_numbers() if is_async else numbers()
        loops.append(WatchedLoop(iterator, lambda _: None))
        return iterator

    loops = []
    if is_async:
        await main(read)
    else:
        main(read)
    return loops[0]


async def check(step: int) -> None:
    chosen = list(programs())[::step]
    for program in chosen:
        main = program.compiled()
        loops = [await watched_run(main, is_async=program.is_async) for _ in range(WARM_RUNS)]
        verdicts = {loops[0].has_ended_with_break(), loops[-1].has_ended_with_break()}
        assert verdicts <= program.verdicts, f"{verdicts}, with is_async={program.is_async}, for\n{program.text}"
    print(f"{len(chosen)} programs were judged correctly")


if __name__ == "__main__":
    asyncio.run(check(int(sys.argv[1])))
