"""What a project has chosen for all the test brokers of this process. pytest's options set it."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any


@dataclass(slots=True)
class Project:
    """A broker's own arguments win over these, and so do a container's variables."""

    is_strict: bool = False
    settings: dict[str, str] = field(default_factory=dict)
    """By their dotted names."""

    def arguments(self, strict: bool | None) -> dict[str, Any]:
        """The arguments that every `LocalBroker` and `LocalCluster` gets. Raises TypeError."""
        if not isinstance(strict, bool | None):
            raise TypeError(f"strict must be True or False, not {strict!r}")
        return {"strict": self.is_strict if strict is None else strict, "defaults": dict(self.settings)}


PROJECT = Project()
