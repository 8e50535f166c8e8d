"""How a dataclass states the size of a decimal."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Digits:
    """The size of a dataclass's decimal, which Avro must know: ``Annotated[Decimal, Digits(12, 2)]``.

    A pydantic model says the same with ``Field(max_digits=12, decimal_places=2)``.

    Args:
        max_digits: How many digits the number may have in all.
        decimal_places: How many of them come after the point.
    """

    max_digits: int
    decimal_places: int
