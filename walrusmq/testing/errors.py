"""The errors for a call that can't reach its broker, and how the kit's messages show values."""

MAX_VALUE_CHARS = 200
"""How much of a value a message shows."""
NOT_RUNNING = "this broker isn't running: use it in a with block, or call start() first"
FORKED = (
    "this broker belongs to the process that started it, not to this forked one: here, connect a client to its "
    "bootstrap_servers, or start another broker"
)


class Unreachable(RuntimeError):
    """The broker will never answer this process, so there is no point in waiting."""


class Forked(Unreachable):
    """Another process has started the broker. This one only has a copy of the object."""

    def __init__(self, message: str = FORKED) -> None:
        super().__init__(message)


class ProcessDied(Unreachable):
    """The child process has ended, and all of its brokers with it."""


def shown(value: object) -> str:
    """A value as a message shows it: its ``repr``, cut if it is long."""
    if isinstance(value, bytes | str) and len(value) > MAX_VALUE_CHARS:
        value = value[:MAX_VALUE_CHARS]
    return cut(repr(value), MAX_VALUE_CHARS)


def cut(text: str, max_chars: int) -> str:
    """The beginning of a text, with dots if there is more."""
    return text if len(text) <= max_chars else f"{text[:max_chars]}..."
