"""Sets up the plugin's options that last for a whole pytest run."""

import atexit
import errno
import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, cast

import pytest

from walrusmq.runtime.network.address import MAX_PORT, REGISTRY_PORT
from walrusmq.testing.arguments import arguments_from_text
from walrusmq.testing.broker import Broker, stand_in
from walrusmq.testing.project import PROJECT
from walrusmq.testing.strict.delays import Choice, Delay, chosen_delays, delays_named
from walrusmq.testing.strict.report import WorkersNotes

#: Tells child processes, such as xdist's workers, that their parent already serves this port.
SERVED_PORT_VARIABLE = "_WALRUS_PYTEST_PORT"

#: What only the arguments of a single broker can give.
ONE_BROKERS = frozenset(
    {"users", "tls", "acls", "strict", "strict.except", "nodes", "port", "ports", "listen", "data.dir"}
)

#: How long a run's start waits for the broker of ``--walrus-bootstrap``, which a fixture may have yet to start.
FIRST_LOOK_MS = 3000

_HAS_OTHER_USERS = pytest.StashKey[bool]()
_IS_APPLIED = pytest.StashKey[bool]()
_PORTS = pytest.StashKey[tuple[int, int | None]]()
_BROKER = pytest.StashKey[Broker]()


def apply_options(config: pytest.Config, options: Mapping[str, object], *, only_collects: bool) -> None:
    """Start what the plugin's options ask for, until the run ends. A second call does nothing. Raises UsageError."""
    if _IS_APPLIED in config.stash:
        return
    config.stash[_IS_APPLIED] = True

    cleanup = ExitStack()
    # The user's threads and exit handlers may outlast pytest. But a program that has called pytest goes on without it.
    if _is_the_program(config):
        atexit.register(cleanup.close)
    else:
        config.add_cleanup(cleanup.close)

    _set_up_project(config, cleanup, is_strict=bool(options["walrus_strict"]))

    port = _port(options, "walrus_port")
    registry_port = _port(options, "walrus_schema_registry_port")
    if registry_port is None and options["walrus_schema_registry"]:
        registry_port = REGISTRY_PORT
    if registry_port is not None and port is None:
        raise pytest.UsageError("a schema registry on a fixed port needs --walrus-port, such as --walrus-port 9092")

    if options["walrus_bootstrap"] and not (options["walrus_broker_is_mine"] or only_collects):
        _look_for_other_users(config, str(options["walrus_bootstrap"]))

    if options["walrus_containers"]:
        _replace_docker(config, cleanup)

    if port is not None:
        config.stash[_PORTS] = port, registry_port
        if os.environ.get(SERVED_PORT_VARIABLE) != str(port):
            try:
                config.stash[_BROKER] = _serve(port, registry_port, _settings(config), cleanup)
                config.pluginmanager.register(WorkersNotes())
            except Exception as error:  # pytest would show any other type as an internal error, with a traceback
                # An editor looks for tests while they run. Whoever has the port then serves the imports.
                if not (only_collects and getattr(error, "errno", None) == errno.EADDRINUSE):
                    raise pytest.UsageError(f"--walrus-port {port}: the broker can't start: {error}") from error


@contextmanager
def session_broker(config: pytest.Config) -> Iterator[Broker]:
    """The broker of ``--walrus-bootstrap`` or ``--walrus-port``, or else a new one."""
    existing = config.getoption("--walrus-bootstrap")
    if existing is not None:
        with existing_broker(config, existing) as broker:
            yield broker
    elif _BROKER in config.stash:
        yield config.stash[_BROKER]
        config.stash[_BROKER]._check_faults(has_failed=False)
    elif _PORTS not in config.stash:
        broker = Broker(**_settings(config))
        broker._share_among_tests()
        with broker:
            yield broker
    else:
        from walrusmq.testing.existing import SharedBroker

        with SharedBroker(*config.stash[_PORTS], is_strict=bool(_delays_of_port(config, Choice()))) as other:
            yield cast(Broker, other)


@contextmanager
def existing_broker(config: pytest.Config, address: str) -> Iterator[Broker]:
    """The broker of ``--walrus-bootstrap``, for one fixture."""
    from walrusmq.testing.existing import ExistingBroker, has_topics

    if _HAS_OTHER_USERS not in config.stash:
        config.stash[_HAS_OTHER_USERS] = not config.getoption("--walrus-broker-is-mine") and has_topics(address)

    with ExistingBroker(address, has_other_users=config.stash[_HAS_OTHER_USERS]) as broker:
        yield cast(Broker, broker)


def misses_port(config: pytest.Config, mark: Choice) -> bool:
    """Whether a mark would change the broker of ``--walrus-port``, but another process serves that."""
    is_elsewhere = _PORTS in config.stash and _BROKER not in config.stash
    return is_elsewhere and _delays_of_port(config, mark) != _delays_of_port(config, Choice())


def _delays_of_port(config: pytest.Config, mark: Choice) -> frozenset[Delay]:
    settings = _settings(config)
    return chosen_delays(mark, Choice.checked(settings.get("strict"), settings.get("strict_except")), PROJECT.choice)


def _look_for_other_users(config: pytest.Config, address: str) -> None:
    """Look before the suite can create topics. If that fails, the first fixture looks again, and reports its error."""
    from walrusmq.client import ClientError
    from walrusmq.testing.existing import has_topics

    with suppress(ClientError, ValueError):
        config.stash[_HAS_OTHER_USERS] = has_topics(address, request_timeout_ms=FIRST_LOOK_MS)


def _is_the_program(config: pytest.Config) -> bool:
    """Whether this process was started as ``pytest`` or ``python -m pytest``, for this very run."""
    program = Path(sys.argv[0])
    is_pytest = "pytest" in (program.stem, program.parent.stem) or program.name == "py.test"
    return is_pytest and config.invocation_params.args == tuple(sys.argv[1:])


def _set_up_project(config: pytest.Config, cleanup: ExitStack, *, is_strict: bool) -> None:
    settings = {name.replace("_", "."): value for name, value in _read_lines(config, "walrus_defaults").items()}
    if arguments := sorted(settings.keys() & ONE_BROKERS):
        raise pytest.UsageError(
            f"walrus_defaults can't have {arguments[0]}, which isn't a setting that all brokers can share: "
            "use the mark walrus, or walrus_settings"
        )

    if settings:
        _check_defaults(config, settings)

    patch = cleanup.enter_context(pytest.MonkeyPatch.context())
    patch.setattr(PROJECT, "choice", Choice(is_strict, _exceptions(config)))
    patch.setattr(PROJECT, "settings", settings)


def _exceptions(config: pytest.Config) -> frozenset[Delay]:
    try:
        return delays_named(config.getini("walrus_strict_except"))
    except (TypeError, ValueError) as error:
        raise pytest.UsageError(f"walrus_strict_except: {error}") from None


def _check_defaults(config: pytest.Config, settings: Mapping[str, str]) -> None:
    """Refuse a typo once, and not in each test."""
    from walrusmq.broker.settings import SettingError, Settings

    try:
        Settings.check_each(settings, f"{config.inipath or 'of pytest'}, option walrus_defaults")
    except SettingError as error:
        raise pytest.UsageError(str(error)) from None


def _replace_docker(config: pytest.Config, cleanup: ExitStack) -> None:
    try:
        from walrusmq.testing.without_docker.library import replacing_docker

        cleanup.enter_context(replacing_docker())
    except ImportError as error:
        raise pytest.UsageError(
            f"--walrus-containers needs the package testcontainers, and can't import it: {error}"
        ) from None
    from walrusmq.testing.without_docker.summary import Summary

    config.pluginmanager.register(Summary())


def _serve(port: int, registry_port: int | None, settings: dict[str, Any], cleanup: ExitStack) -> Broker:
    if registry_port is not None:
        settings = {**settings, "schema_registry_listen": f"127.0.0.1:{registry_port}"}
    for number in filter(None, (port, registry_port)):
        _check_is_free_in_ipv6(number)

    broker = cleanup.enter_context(stand_in(port=port, **settings))
    cleanup.enter_context(pytest.MonkeyPatch.context()).setenv(SERVED_PORT_VARIABLE, str(port))
    return broker


def _check_is_free_in_ipv6(port: int) -> None:
    """Raise if another server has the port on ::1, where tests that connect to ``localhost`` would reach it."""
    from walrusmq.runtime.network.sockets import IPV6_LOOPBACK, bound_socket

    try:
        bound_socket(IPV6_LOOPBACK, port).close()
    except OSError as error:
        if error.errno == errno.EADDRINUSE:  # any other error means no IPv6, or the broker reports it too
            advice = "stop the server that listens there"
            raise OSError(error.errno, f"localhost:{port} is already in use: {advice}") from None


def _port(options: Mapping[str, object], name: str) -> int | None:
    text = str(options[name]).strip()
    if not text:
        return None
    if not (text.isdecimal() and len(text) <= len(str(MAX_PORT)) and 1 <= int(text) <= MAX_PORT):
        raise pytest.UsageError(f"--{name.replace('_', '-')} must be a port from 1 to {MAX_PORT}, not {text!r}")
    return int(text)


def _read_lines(config: pytest.Config, option: str) -> dict[str, str]:
    settings = {}
    for line in config.getini(option):
        name, has_value, value = line.partition("=")
        if not has_value:
            raise pytest.UsageError(f"each line of {option} must be NAME=VALUE, but one is {line!r}")
        settings[name.strip()] = value.strip()
    return settings


def _settings(config: pytest.Config) -> dict[str, Any]:
    settings = {name.replace(".", "_"): value for name, value in _read_lines(config, "walrus_settings").items()}
    try:
        return arguments_from_text(settings)
    except ValueError as error:
        raise pytest.UsageError(f"walrus_settings: {error}") from None
