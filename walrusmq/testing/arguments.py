"""Checks the arguments that a test passes to the kit, and makes them picklable for the brokers' child process."""

import math
import operator
from collections.abc import Iterable, Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from walrusmq.protocol.acls import Acl

__tracebackhide__ = True


def checked_users(users: Mapping[str, str] | None) -> dict[str, str] | None:
    """The passwords by name. Raises TypeError and ValueError."""
    if users is not None and not isinstance(users, Mapping):
        raise TypeError('users maps names to passwords: users={"alice": "secret"}')
    return None if users is None else {name: checked_password(name, password) for name, password in users.items()}


def arguments_from_text(settings: Mapping[str, str]) -> dict[str, Any]:
    """A broker's arguments from an ini file or a command line, where all values are text. Raises ValueError."""
    arguments: dict[str, Any] = dict(settings)
    if "users" in settings:
        logins = [login.strip().partition(":") for login in settings["users"].split(",")]
        if not all(name and password and name[0] != "{" for name, _, password in logins):
            raise ValueError("users lists names with their passwords: users=alice:secret,bob:other")
        arguments["users"] = {name: password for name, _, password in logins}

    for name in {"tls", "strict"} & settings.keys():
        if settings[name].lower() not in ("true", "false"):
            raise ValueError(f"{name} must be true or false, not {settings[name]!r}")
        arguments[name] = settings[name].lower() == "true"

    if "acls" in settings:
        raise ValueError("acls can't be given as text: set authorizer=standard and super.users, and add rules later")
    return arguments


def checked_password(name: object, password: object) -> str:
    """A user's password. Raises ValueError."""
    if not (isinstance(name, str) and isinstance(password, str) and name and password):
        raise ValueError(f"the name and the password of the user {name!r} must be text that isn't empty")
    return password


def check_seconds(name: str, seconds: object) -> None:
    """Raise ValueError unless an argument is a usable duration."""
    if not isinstance(seconds, int | float) or not 0 < seconds < math.inf:
        raise ValueError(f"{name} must be a positive number of seconds, not {seconds!r}")


def checked_acls(rules: Iterable[Any] | None) -> list[Acl] | None:
    """Check and flatten a list of rules. It may contain lists, as ``Acl.producer`` and ``Acl.consumer`` return."""
    if rules is None:
        return None
    from walrusmq.protocol.acls import Acl

    flat = []
    for item in rules:
        flat += item if isinstance(item, list) else [item]

    if not all(isinstance(rule, Acl) for rule in flat):
        raise TypeError('acls is a list of rules: acls=[Acl.allow("alice", "read", topic="orders")]')
    return flat


def portable(value: Any) -> Any:
    """Convert instances of the test's own classes, such as enums, to built-in types. The child can't import them."""
    kind = type(value)
    if value is None or kind in (str, bytes, bool, int):
        return value
    if kind.__module__.startswith("walrusmq."):
        return kind(*map(portable, value)) if isinstance(value, tuple) else value

    match value:
        case str():
            return str.__str__(value)
        case bytes() | bytearray() | memoryview():
            return bytes(value)
        case float():
            return float(value)
        case timedelta():
            return timedelta(value.days, value.seconds, value.microseconds)
        case Mapping():
            return {portable(key): portable(item) for key, item in value.items()}
        case list():
            return [portable(item) for item in value]
        case tuple():
            return tuple(map(portable, value))

    if hasattr(kind, "__index__"):
        return operator.index(value)
    return value.__fspath__() if hasattr(kind, "__fspath__") else Unusable(kind.__name__, repr(value))


class Unusable:
    """Replaces an invalid argument. It keeps the type's name and the repr, so that the child's error can show them."""

    def __init__(self, type_name: str, text: str) -> None:
        self._shown = type_name, text

    def __reduce__(self) -> tuple[Any, ...]:
        return _imitation, self._shown


def _imitation(type_name: str, text: str) -> object:
    return type(type_name, (), {"__repr__": lambda _: text})()
