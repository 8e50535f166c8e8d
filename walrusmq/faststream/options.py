"""Passes FastStream's options on to our clients, or refuses them."""

from collections.abc import Iterable, Mapping
from typing import Any

from faststream import AckPolicy
from faststream.exceptions import SetupError

IS_STATED = "is_ack_policy_stated"


def pick(options: Mapping[str, Any], names: Iterable[str]) -> dict[str, Any]:
    """The options with these names that have a value."""
    return {name: options[name] for name in names if options.get(name) is not None}


def note_stated_policy(subscriber: Any) -> None:
    """FastStream forgets whether a subscriber's ACK_FIRST was stated, or is the default."""
    subscriber._connection_args[IS_STATED] = True


def has_stated_policy(subscriber: Any) -> bool:
    """Whether the user has chosen how to acknowledge: for the subscriber, for its router or for the broker."""
    if subscriber.ack_policy is not AckPolicy.ACK_FIRST:
        return True
    return IS_STATED in subscriber._connection_args or subscriber._outer_config.ack_policy is AckPolicy.ACK_FIRST


def refuse(feature: str, is_wanted: object) -> None:
    """Raise SetupError if a feature is wanted."""
    if is_wanted:
        raise SetupError(f"WalrusBroker doesn't support {feature}: use faststream.kafka.KafkaBroker for that")
