"""The errors that the test kit raises when a call can't reach its broker."""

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
