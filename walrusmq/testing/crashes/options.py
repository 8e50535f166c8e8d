"""Checks the arguments of a crash test, and what the test's functions return."""

import inspect
import os
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass
from typing import Any

from walrusmq.client.records import HeadersLike, encode_headers
from walrusmq.runtime.network.address import BOOTSTRAP_VARIABLES
from walrusmq.runtime.system.piped_process import working_folder
from walrusmq.testing.arguments import check_seconds
from walrusmq.testing.crashes.status import Command
from walrusmq.testing.errors import shown
from walrusmq.testing.values import Serialize, encode_value

__tracebackhide__ = True

REGISTRY_VARIABLE = "SCHEMA_REGISTRY_URL"
MAX_KILLS = 10_000
"""That takes hours, and the inputs of all kills stay in memory."""

type PathLike = str | os.PathLike[str]


@dataclass(frozen=True, slots=True)
class Options:
    """The arguments of ``assert_survives_crashes``. Raises TypeError and ValueError."""

    group: str | None
    topic: str
    record: Callable[[int], object]
    serialize: Serialize | None
    """Encodes a value with the test's schema."""
    key: Callable[[int], bytes | str | None] | None
    headers: Callable[[int], HeadersLike] | None
    results: Callable[[], Iterable[object]]
    stall: Callable[[], AbstractContextManager[object]] | None
    allows_duplicates: bool
    stall_s: float
    grace_s: float
    timeout_s: float
    stop_timeout_s: float
    random_kills: int
    seed: int

    def __post_init__(self) -> None:
        if not isinstance(self.group, str | None):
            raise TypeError(f"group must be a name, not {self.group!r}")
        if not isinstance(self.topic, str):
            raise TypeError(f"topic must be a name, not {self.topic!r}")

        _check_function("record", self.record)
        _check_function("results", self.results)
        for name, function in (("key", self.key), ("headers", self.headers), ("stall", self.stall)):
            if function is not None:
                _check_function(name, function)

        if inspect.isgeneratorfunction(self.stall):
            raise TypeError("stall must return a context manager: decorate it with @contextlib.contextmanager")

        check_seconds("stall_for", self.stall_s)
        check_seconds("grace", self.grace_s)
        check_seconds("timeout", self.timeout_s)
        check_seconds("stop_timeout", self.stop_timeout_s)

        if type(self.random_kills) is not int or not 1 <= self.random_kills <= MAX_KILLS:
            raise ValueError(f"kills must be a whole number from 1 to {MAX_KILLS}, not {shown(self.random_kills)}")
        if type(self.seed) is not int:
            raise TypeError(f"seed must be a whole number, not {shown(self.seed)}")

    def read_results(self) -> list[object]:
        """Call ``results``, which may raise anything."""
        results = self.results()
        if results is None or isinstance(results, str | bytes | int):
            raise TypeError(f"results must return a list of numbers, not {shown(results)}")
        if not self.allows_duplicates and isinstance(results, Set | Mapping):
            raise TypeError("results must return a list with duplicates=False, because a set or a dict hides them")
        return list(results)

    def build_input(self, number: int, partition: int) -> dict[str, Any]:
        """The producer's arguments for an input. It goes to ``partition`` unless it has a key, which then chooses."""
        key = self.key(number) if self.key else None
        return {
            "value": encode_value(self.record(number), self.serialize, demand="record must return"),
            "key": key,
            "headers": encode_headers(self.headers(number)) if self.headers else None,
            "partition": partition if key is None else None,
        }


def checked_command(
    command: Sequence[PathLike],
    *,
    cwd: PathLike | None,
    env: Mapping[str, str] | None,
    bootstrap_servers: str,
    registry_url: str | None,
) -> Command:
    """How the brokers' process, which has another folder and environment, starts the service."""
    if isinstance(command, str | bytes | os.PathLike) or not command:
        raise TypeError(f"command must be a list, such as [sys.executable, 'billing.py'], not {command!r}")
    words = [os.fspath(word) for word in command]

    environment = dict(os.environ)
    environment.update(dict.fromkeys(BOOTSTRAP_VARIABLES, bootstrap_servers))
    if registry_url is not None:
        environment[REGISTRY_VARIABLE] = registry_url
    if os.path.basename(words[0]).startswith("python"):
        environment["PYTHONUNBUFFERED"] = "1"  # or a kill would discard what it has printed

    for name, value in (env or {}).items():
        if not isinstance(value, str | os.PathLike):
            raise TypeError(f"env[{name!r}] must be text, not {value!r}")
        # A copy of os.environ must not bring back the address of a real cluster.
        if value != os.environ.get(name):
            environment[name] = os.fspath(value)

    return Command(words, cwd=os.path.join(working_folder() or "", cwd or ""), environment=environment)


def input_number(result: Any) -> int:
    """The input that a result names. Raises TypeError."""
    with suppress(TypeError, ValueError):
        return int(result)
    raise TypeError(f"results must return the number n of each result's input, but one item is {shown(result)}")


def _check_function(name: str, function: object) -> None:
    # What a @contextmanager function returns is callable too.
    is_function = callable(function) and not isinstance(function, AbstractContextManager)
    if not is_function or inspect.iscoroutinefunction(function):
        raise TypeError(f"{name} must be a plain function, such as a lambda, not {shown(function)}")
