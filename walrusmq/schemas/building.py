"""Builds dataclasses and pydantic models from decoded values, as their annotations say."""

from collections.abc import Mapping
from functools import cached_property
from typing import Any, TypeVar

from walrusmq.schemas.conversions import ClassMismatch, Conversions
from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.hints import branches_of, fields_of, origin_of, signature_of
from walrusmq.schemas.limits import Budget, LimitExceeded
from walrusmq.schemas.objects import is_model


class Builder:
    """Builds instances of one dataclass or pydantic model."""

    def __init__(self, kind: type) -> None:
        self.kind = kind
        self.conversion = Conversions().to(kind)
        signature = signature_of(kind)
        self._parameters = signature.parameters
        self.may_wrap = True
        """Whether `wraps` can be true."""
        try:
            signature.bind(None)
        except TypeError:
            self.may_wrap = False

    @cached_property
    def may_wrap_dicts(self) -> bool:
        """Whether `wraps` can be true for a dict."""
        return self.wraps({})

    def wraps(self, value: Any) -> bool:
        """Whether the class takes this whole value as its one argument, as a function that converts it would."""
        if not self.may_wrap:
            return False
        if not isinstance(value, dict):
            return self._takes_as_it_is(value)
        first = next(iter(self._parameters))
        return not (first in value and value.keys() <= self._parameters.keys()) and self._takes_as_it_is(value)

    def is_own_record(self, value: Any, name: str | None) -> bool:
        """Whether a record has the class's name and its field, so that the rest are fields of a newer version."""
        is_named = name is not None and name.rpartition(".")[2] == self.kind.__name__
        return is_named and isinstance(value, dict) and next(iter(self._parameters)) in value

    def _takes_as_it_is(self, value: Any) -> bool:
        """Whether the first parameter's annotation allows the value."""
        first = next(iter(self._parameters))
        try:
            field = fields_of(self.kind).get(first)
        except DoesNotFit:
            return not isinstance(value, dict) or first not in value
        if field is None or not isinstance(value, dict):
            return field is None or not is_model(self.kind)

        return any(
            origin in (Any, object)
            or isinstance(origin, TypeVar)
            or (isinstance(origin, type) and issubclass(origin, Mapping))
            for origin in map(origin_of, branches_of(field.hint))
        )

    def build(self, value: Any) -> Any:
        """Turn a decoded value into an instance of the class. Raises ``DoesNotFit``."""
        try:
            return self.conversion.convert(value, Budget())
        except ClassMismatch as mismatch:
            raise DoesNotFit(mismatch.message(self.kind.__name__)) from mismatch.__cause__
        except LimitExceeded as error:
            raise DoesNotFit(f"{self.kind.__name__}: {error}.") from None
