"""Passes FastStream's options on to our clients, or refuses them."""

from collections.abc import Iterable, Mapping
from typing import Any

from faststream.exceptions import SetupError


def pick(options: Mapping[str, Any], names: Iterable[str]) -> dict[str, Any]:
    """The options with these names that have a value."""
    return {name: options[name] for name in names if options.get(name) is not None}


def refuse(feature: str, is_wanted: object) -> None:
    """Raise SetupError if a feature is wanted."""
    if is_wanted:
        raise SetupError(f"WalrusBroker doesn't support {feature}: use faststream.kafka.KafkaBroker for that")
