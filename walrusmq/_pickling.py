"""Lets errors survive `pickle` and `copy`, so that they can cross from one process to another.

Python copies an exception by calling its class with its ``args``. That fails, or garbles the message, if the
constructor builds the message from other arguments. So every error with a constructor of its own inherits from
`PicklableError`.
"""

from typing import Any, cast


class PicklableError(Exception):
    """An error that is copied from its ``args`` and its attributes, without running its constructor again."""

    def __reduce__(self) -> tuple[Any, ...]:
        kind, arguments, *attributes = cast("tuple[Any, ...]", super().__reduce__())
        return _rebuild, (kind, arguments), *attributes


def _rebuild(kind: type[PicklableError], arguments: tuple[object, ...]) -> PicklableError:
    error = kind.__new__(kind, *arguments)
    super(PicklableError, error).__init__(*arguments)
    return error
