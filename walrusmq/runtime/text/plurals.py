"""Numbers and lists in messages."""

from collections.abc import Sequence


def counted(number: int, thing: str) -> str:
    """A number with its noun, such as ``1 record`` or ``2,000 records``."""
    return f"{number:,} {thing}{'' if number == 1 else 's'}"


def some_of(names: Sequence[str], total: int) -> str:
    """Join the names, and add "and N more" if there are fewer of them than ``total``."""
    return ", ".join(names) + (f" and {total - len(names):,} more" if total > len(names) else "")


def first_few(names: Sequence[str], limit: int) -> str:
    """Join up to ``limit`` names, and count the others."""
    return some_of(names[:limit], len(names))
