"""The errors that all formats raise, and the problems that their comparisons find."""

from dataclasses import dataclass


class InvalidSchema(ValueError):
    """The text isn't a valid schema of its format, or exceeds a limit. The message says where."""


class DoesNotFit(ValueError):
    """A value, or the bytes of a record, don't fit the schema. The message names the field."""


class AmbiguousMessage(DoesNotFit):
    """A Protobuf record fits two messages, and only its writer knows which one it holds."""


@dataclass(frozen=True, slots=True)
class Problem:
    """One reason why a reader's schema can't read what a writer's schema allows."""

    rule: str
    """The rule's name, such as ``READER_FIELD_MISSING_DEFAULT_VALUE``."""
    field: str
    """Where in the schema, in the user's own names, such as ``Order.customer.email``."""
    reason: str
    way_out: str
