"""The records of ``produce`` travel in *steps* of a few hundred. No I/O.

A step holds its records by columns, so that a question about all of them takes one call of C code.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import NamedTuple

from walrusmq.cli.produce.record_dumps import Headers, InputRecord

RECORDS_PER_STEP = 250
"""Checking and sending yield to the event loop after each step. One chunk can hold 250,000 records."""

type Numbered = tuple[int, InputRecord]
type Flat = tuple[int, bytes | None, bytes | None, Headers, int | None, int | None]
"""A record's number, and then the fields of an `InputRecord`, which is several times as costly to create."""


class Step(NamedTuple):
    """One or more records that follow each other. ``numbers`` are their places in the input."""

    numbers: Sequence[int]
    keys: Sequence[bytes | None]
    values: Sequence[bytes | None]
    headers: Sequence[Headers]
    partitions: Sequence[int | None]
    timestamps_ms: Sequence[int | None]

    @classmethod
    def of(cls, records: Iterable[Flat]) -> Step:
        """Turn at least one record into columns."""
        return cls(*zip(*records, strict=True))

    @classmethod
    def of_values(cls, first: int, values: Sequence[bytes]) -> Step:
        """Records that have only values, numbered from ``first``."""
        nothing = (None,) * len(values)
        return cls(range(first, first + len(values)), nothing, values, ((),) * len(values), nothing, nothing)

    def records(self) -> Iterator[Numbered]:
        """Each record with its number."""
        return zip(self.numbers, map(InputRecord, *self[1:], strict=False), strict=True)

    def count_partitions(self) -> int:
        """How many partitions a topic needs to have all that the records name."""
        return max((partition + 1 for partition in set(self.partitions) if partition is not None), default=0)


def in_steps(records: Iterator[Flat]) -> Iterator[Step]:
    """Gather records. If one raises an error, those before it are yielded first."""
    while True:
        gathered: list[Flat] = []
        try:
            gathered += islice(records, RECORDS_PER_STEP)
        except Exception:
            if gathered:
                yield Step.of(gathered)
            raise

        if not gathered:
            return
        yield Step.of(gathered)
