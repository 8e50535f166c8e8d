"""What a project has chosen for all the test brokers of this process. pytest's options set it."""

from dataclasses import dataclass, field
from typing import Any, Protocol
from weakref import WeakSet

from walrusmq.testing.strict.delays import Choice, Delay, chosen_delays, in_order


class StartedBroker(Protocol):
    """A broker or a cluster."""

    def _follow_mark(self) -> None: ...
    def _wait_for_notes(self) -> None: ...


@dataclass(slots=True)
class Project:
    """A broker's own arguments win over these, and so do a container's variables."""

    choice: Choice = field(default_factory=Choice)
    mark: Choice = field(default_factory=Choice)
    """What the present test's mark says. It wins over `choice`, also in brokers that are already running."""
    settings: dict[str, str] = field(default_factory=dict)
    """By their dotted names."""
    brokers: WeakSet[StartedBroker] = field(default_factory=WeakSet)
    """The brokers and clusters that have been started."""

    def arguments(self, own: Choice) -> dict[str, Any]:
        """The arguments that every `LocalBroker` and `LocalCluster` gets. They leave the mark out, since it passes."""
        delays = chosen_delays(own, self.choice)
        exceptions = in_order(set(Delay) - delays)
        return {"strict": bool(delays), "strict_except": exceptions, "defaults": dict(self.settings)}

    def follow(self, mark: Choice) -> None:
        """Apply a test's mark, or with an empty choice take it back."""
        if mark != self.mark:
            self.mark = mark
            for broker in list(self.brokers):
                broker._follow_mark()


PROJECT = Project()
