"""How ``stop_processing`` ends the program's own loops, over a `Consumer` and a `ShareConsumer` alike."""

import logging
from collections.abc import Callable

type IsStopped = Callable[[], bool]

log = logging.getLogger("walrusmq.client")


def never_stopped() -> bool:
    """For a read that no stop ends."""
    return False


class LoopStops:
    """A stop ends all running loops. If it ends neither a loop nor ``process``, it ends the next loop."""

    def __init__(self) -> None:
        self.is_due = False
        """Whether the last stop hasn't ended anything yet."""
        self._count = 0
        self._warned_at_count = 0

    def add(self) -> None:
        """Count a stop."""
        self._count += 1
        self.is_due = True

    def watch(self) -> IsStopped:
        """Call this when a loop begins. The loop must end once the result returns True."""
        earlier_count = self._count - self.is_due
        if self.is_due:
            log.warning("this loop ends at once, because stop_processing() was called before it began")

        def is_stopped() -> bool:
            if self._count == earlier_count:
                return False

            self.is_due = False
            return True

        return is_stopped

    def warn_of_ignoring(self, read: str) -> None:
        """Say once for each due stop that this way to read goes on."""
        if self.is_due and self._warned_at_count != self._count:
            self._warned_at_count = self._count
            log.warning(
                "stop_processing() doesn't end %s: it ends process(), and loops over the consumer or its batches()",
                read,
            )
