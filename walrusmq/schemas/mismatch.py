"""The error that a traversal of a value raises inside, and how it becomes a message that names the field."""

from typing import Any

from walrusmq._pickling import PicklableError
from walrusmq.schemas.json_text import step_to


class Mismatch(PicklableError):
    """A value or its bytes don't fit. The path is built as the error propagates, so valid data pays nothing."""

    def __init__(self, reason: str, *keys: Any) -> None:
        super().__init__(reason)
        self.keys = list(keys)
        """The path to the value, innermost key first."""

    def message(self, root: str) -> str:
        end = "." if self.__cause__ is None else ""  # A constructor's own words stay as they are.
        return f"{root}{''.join(map(step_to, reversed(self.keys)))}: {self}{end}"
