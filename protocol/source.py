"""Builds Python source code. The codecs of messages and those of Avro schemas are generated with it."""

import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any


class Source:
    """Python source code under construction, and the objects that it uses."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.namespace: dict[str, Any] = {}
        self._depth = 0
        self._names: dict[str, int] = {}

    def line(self, text: str) -> None:
        """Add a line at the current indentation."""
        self.lines.append("    " * self._depth + text)

    @contextmanager
    def block(self, head: str) -> Iterator[None]:
        """Add ``head``, and indent what is added inside the ``with`` block."""
        self.line(head)
        self._depth += 1
        yield
        self._depth -= 1

    def fresh(self, hint: str) -> str:
        """A variable that no other code uses."""
        self._names[hint] = self._names.get(hint, 0) + 1
        return f"{hint}{self._names[hint]}"

    def constant(self, hint: str, value: Any) -> str:
        """A name for an object: a literal if it is short, else a new global."""
        if value is None or type(value) in (bool, int) or value in ("", b"", []):
            return repr(value)
        for name, known in self.namespace.items():
            if known is value:
                return name
        name = hint if hint not in self.namespace else self.fresh(hint + "_")
        self.namespace[name] = value
        return name

    def struct_method(self, method: str, format: str) -> str:
        """A name for ``pack`` or ``unpack_from`` of a precompiled big-endian struct."""
        name = f"{method}_{format}".replace("?", "bool")
        if name not in self.namespace:
            self.namespace[name] = getattr(struct.Struct(">" + format), method)
        return name

    def function(self, name: str, label: str) -> Callable[..., Any]:
        """Run the source, and return the function with this name."""
        exec(compile("\n".join(self.lines), f"<{label}>", "exec"), self.namespace)
        function: Callable[..., Any] = self.namespace[name]
        return function
