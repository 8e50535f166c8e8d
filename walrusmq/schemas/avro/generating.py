"""What the generated encoders and decoders share: when a function is compiled, what it pays, and where it failed.

Nothing from a schema becomes source text. Names, sizes and defaults are globals of the function, so the text depends
only on the shape of the types, and equal shapes are compiled once.

A function is compiled at its first call, and covers only a few types. So a record pays only for the types that it
uses, a recursive type needs no care, and no call of ``compile`` holds the GIL for more than a few milliseconds.
"""

import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import lru_cache, partial
from types import CodeType, FunctionType
from typing import Any, NamedTuple

from walrusmq.protocol.source import Source
from walrusmq.schemas.avro.binary import ENDS_EARLY
from walrusmq.schemas.avro.model import Type
from walrusmq.schemas.json_text import shown
from walrusmq.schemas.limits import MAX_STEPS, LimitExceeded
from walrusmq.schemas.mismatch import Mismatch

TYPES_PER_FUNCTION = 48
"""A function has room for about this many types, and calls other functions for the rest."""
TYPES_PER_FIELD = 3
"""The room to allow for a field. An optional one is a union and its two branches."""
MAX_LEVELS = 6
"""How deeply the types of one function may nest. Python allows only 20 nested blocks, and an array takes two."""
MAX_INLINED_TYPES = 3000
"""After this many types, each further one gets its own function. Those have few shapes, so little is compiled."""
MAX_CACHED_SHAPES = 256
FAULTS = (Mismatch, IndexError, struct.error, UnicodeError)
"""What a generated function raises for a value or for data that doesn't fit. Pass it to `located`."""

_PATHS = "<paths>"
"""The global that has the path for each line of a function."""


class Variable(NamedTuple):
    """A step of a path that is only known at run time, such as an array's index."""

    name: str


class Functions:
    """The functions of one encoder or decoder. If two threads compile the same one, either result is right."""

    def __init__(self, start: Callable[[Functions], Function]) -> None:
        self._start = start
        self._compiled: dict[tuple[Any, ...], Callable[..., Any]] = {}
        self.types = 0
        """How many types have been compiled."""

    def get(self, write: Callable[..., None], *arguments: Any) -> Callable[..., Any]:
        """The function whose body this method of a `Function` writes. Raises ``LimitExceeded``."""
        key = write, *arguments
        if (found := self._compiled.get(key)) is None:
            if self.types > MAX_STEPS:
                raise LimitExceeded(f"its schema takes more than {MAX_STEPS:,} steps to compile")
            function = self._start(self)
            with function.block(f"def run({function.PARAMETERS}):"), function.paying():
                write(function, *arguments)
            found = self._compiled[key] = function.compiled()
        return found

    def table(self, calls: list[tuple[Any, ...]]) -> list[Callable[..., Any]]:
        """A function for each tuple of arguments of `get`."""
        self.types += len(calls)
        table: list[Any] = []
        table += (partial(self.call_first, table, at, call) for at, call in enumerate(calls))
        return table

    def call_first(self, holder: Any, key: Any, call: tuple[Any, ...], *arguments: Any) -> Any:
        """Stands in for a function at ``holder[key]``, until that is needed."""
        function = holder[key] = self.get(*call)
        return function(*arguments)


class Function(Source):
    """One function under construction. It has the parameters ``depth`` and ``budget``."""

    PARAMETERS: str

    def __init__(self, functions: Functions) -> None:
        super().__init__()
        self.functions = functions
        self._room = TYPES_PER_FUNCTION if functions.types < MAX_INLINED_TYPES else 0
        self.fields_per_part = self._room // TYPES_PER_FIELD or 1
        """A record with more fields is split into several functions."""

        self._path: tuple[Any, ...] = ()
        self._paths: list[tuple[Any, ...]] = []
        self._unpaid_steps = 0
        self._deepest = 0

    def line(self, text: str) -> None:
        super().line(text)
        self._paths.append(self._path)

    def name(self, value: Any) -> str:
        """A new global for any object."""
        name = self.fresh("given")
        self.namespace[name] = value
        return name

    def later(self, *call: Any) -> str:
        """A global for a function. The arguments are those of `Functions.get`."""
        name = self.fresh("function")
        self.namespace[name] = partial(self.functions.call_first, self.namespace, name, call)
        return name

    @property
    def depth(self) -> str:
        """An expression for how deeply the current value is nested."""
        return f"depth + {len(self._path)}"

    def has_room_for(self, *types: Type) -> bool:
        """Whether a value's code can stand in this function."""
        parts = max(TYPES_PER_FIELD * len(type_.fields) + len(type_.members) for type_ in types)
        return not parts or (parts <= self._room and len(self._path) < MAX_LEVELS)

    def use_room(self) -> None:
        self._room -= 1
        self.functions.types += 1

    def count_part(self) -> None:
        """A field or an item of the current value costs one step, and is one level deeper."""
        self._unpaid_steps += 1
        self._deepest = max(self._deepest, len(self._path) + 1)

    @contextmanager
    def inside(self, key: Any) -> Iterator[None]:
        """The lines in this block are about a field or an item, which is counted."""
        self.count_part()
        self._path += (key,)
        yield
        self._path = self._path[:-1]

    @contextmanager
    def paying(self, times: str | None = None) -> Iterator[None]:
        """Pay for all steps in this block with one call before it. ``times`` says how often its loop runs."""
        outer = self._unpaid_steps, self._deepest
        self._unpaid_steps = self._deepest = 0
        at = len(self.lines)
        self.line("")
        yield

        if self._unpaid_steps:
            steps = f"{times} * {self._unpaid_steps}" if times else self._unpaid_steps
            self.lines[at] += f"budget.spend({steps}, depth=depth + {self._deepest})"
        self._unpaid_steps, self._deepest = outer

    def compiled(self) -> Callable[..., Any]:
        self.namespace[_PATHS] = self._paths
        # Python adapts a code object to the globals that it runs with, so each function gets a copy.
        return FunctionType(_code("\n".join(self.lines)).replace(), self.namespace)


@lru_cache(MAX_CACHED_SHAPES)
def _code(text: str) -> CodeType:
    module = compile(text, "<avro>", "exec")
    return next(constant for constant in module.co_consts if isinstance(constant, CodeType))


def located(error: Exception) -> Mismatch:
    """Turn one of the `FAULTS` into a mismatch with its path, which is read from the lines of its traceback.

    An error that a user's class has raised is raised again.
    """
    keys = []
    paths = None
    entry = error.__traceback__
    while entry is not None:
        if (paths := entry.tb_frame.f_globals.get(_PATHS)) is not None:
            for key in paths[entry.tb_lineno - 1]:
                keys.append(entry.tb_frame.f_locals[key.name] if type(key) is Variable else key)
        entry = entry.tb_next

    if isinstance(error, Mismatch):
        mismatch = error.with_traceback(None)  # An outer call must not count these lines again.
    elif paths is None:
        raise error
    elif isinstance(error, UnicodeEncodeError):
        mismatch = Mismatch(f"{shown(error.object)} has half of a surrogate pair")
    else:
        mismatch = Mismatch("a string is not UTF-8" if isinstance(error, UnicodeDecodeError) else ENDS_EARLY)

    mismatch.keys += reversed(keys)
    return mismatch
