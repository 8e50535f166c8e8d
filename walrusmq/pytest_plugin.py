"""Fixtures for pytest. Each pytest run imports this file, so it imports nothing until a fixture is asked for."""

import sys
from contextlib import suppress
from importlib.machinery import PathFinder
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from argparse import Namespace
    from collections.abc import Generator, Iterator, Mapping, Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType

    from walrusmq.testing import Broker, Cluster


class AsWritten:
    """Loads WalrusMQ's modules without pytest's assertion rewriting.

    pytest would rewrite the asserts in all of them, because they belong to the same distribution as a pytest plugin.
    That takes seconds.
    """

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        """Find a module of this package, and leave all others to the next finder."""
        return PathFinder.find_spec(name, path, target) if name.startswith("walrusmq.") else None


sys.meta_path.insert(0, AsWritten)

#: The options that are both flags and ini entries. Each has its metavar (None for a switch) and its help text.
OPTIONS = {
    "walrus_containers": (None, "let testcontainers start WalrusMQ in place of a container of Kafka or Redpanda"),
    "walrus_port": ("PORT", "serve the whole run with one broker on this port of localhost, such as 9092"),
    "walrus_schema_registry": (None, "with --walrus-port, also serve a schema registry on port 8081"),
    "walrus_schema_registry_port": ("PORT", "with --walrus-port, also serve a schema registry on this port"),
    "walrus_strict": (None, "make every test broker as slow and as strict as Kafka can be"),
}
#: The arguments of a mark that also reach brokers which the test shares with others.
STRICTNESS = frozenset({"strict", "strict_except"})
OWN_BROKERS = frozenset({"walrus", "walrus_cluster"})
#: The attributes of a test's report that the summary is about. With xdist, this process may have no broker.
NEWS = ("walrus_remarks", "walrus_fixtures", "walrus_delays", "walrus_missed_mark")


def pytest_addoption(parser: pytest.Parser) -> None:
    """Declare the flags and the ini options."""
    group = parser.getgroup("walrusmq")
    group.addoption(
        "--walrus-bootstrap",
        metavar="HOST:PORT",
        help="run the tests that use the walrus fixture against this broker, which may be Apache Kafka",
    )
    group.addoption(
        "--walrus-broker-is-mine",
        action="store_true",
        help="with --walrus-bootstrap, delete every topic and group that appears during a test, whoever has created it",
    )

    for name, (value, meaning) in OPTIONS.items():
        flag = f"--{name.replace('_', '-')}"
        if value is None:
            group.addoption(flag, help=meaning, action="store_true")
            parser.addini(name, meaning, type="bool")
        else:
            group.addoption(flag, help=meaning, metavar=value)
            parser.addini(name, meaning)

    parser.addini("walrus_settings", "NAME=VALUE lines for the broker of --walrus-port and walrus_session", "linelist")
    parser.addini("walrus_defaults", "NAME=VALUE lines with settings for all test brokers", "linelist")
    parser.addini("walrus_strict_except", "the names of the delays that strict test brokers leave out", "linelist")
    parser.addini("walrus_remarks", "report what Kafka would refuse or may lose", type="bool", default=True)


@pytest.hookimpl(hookwrapper=True, tryfirst=True)  # a wrapper begins even before the other plugins' tryfirst hooks
def pytest_load_initial_conftests(early_config: pytest.Config) -> Generator[None, Any]:
    """Apply the options before a conftest.py or a plugin loads the application, which may use Kafka right away."""
    _apply_options(early_config, early_config.known_args_namespace)
    yield


def pytest_configure(config: pytest.Config) -> None:
    """Declare the mark, for ``--strict-markers``."""
    config.addinivalue_line(
        "markers", "walrus(**settings): arguments for the fixtures walrus and walrus_cluster, as for Broker and Cluster"
    )
    _ini_value(config, "walrus_remarks")  # a wrong value is refused now, and not after the run
    _apply_options(config, config.option)  # a plugin that a conftest.py loads has missed the earlier hook


def _apply_options(config: pytest.Config, flags: Namespace) -> None:
    if flags.help or flags.version:
        return
    options = {name: getattr(flags, name, None) or _ini_value(config, name) for name in OPTIONS}
    options |= {name: getattr(flags, name, None) for name in ("walrus_bootstrap", "walrus_broker_is_mine")}
    if any(options.values()) or _ini_value(config, "walrus_defaults") or _ini_value(config, "walrus_strict_except"):
        from walrusmq.testing.whole_run import apply_options

        apply_options(config, options, only_collects=flags.collectonly)


def _ini_value(config: pytest.Config, name: str) -> object:
    try:
        return config.getini(name)
    except (TypeError, ValueError) as error:
        raise pytest.UsageError(f"{name}: {error}") from None


@pytest.fixture(scope="session")
def walrus_session(pytestconfig: pytest.Config) -> Iterator[Broker]:
    """One broker for the whole test run, which fixtures of any scope can use. ``walrus_session.reset()`` empties it."""
    from walrusmq.testing.whole_run import session_broker

    with session_broker(pytestconfig) as broker:
        yield broker


@pytest.fixture
def walrus(request: pytest.FixtureRequest) -> Iterator[Broker]:
    """A Kafka-compatible broker, new for this test: ``walrus.bootstrap_servers``, ``walrus.records("topic")``."""
    settings = _settings(request.node)
    if "walrus_cluster" not in request.fixturenames and "nodes" in settings:
        pytest.fail("the fixture walrus is a single broker: for nodes=, use walrus_cluster", pytrace=False)
    settings = {name: value for name, value in settings.items() if name not in ("nodes", "ports")}
    existing = request.config.getoption("--walrus-bootstrap")
    if existing is None:
        from walrusmq.testing import Broker

        with Broker(**settings) as broker:
            yield broker
        return
    if settings.keys() - STRICTNESS:
        pytest.skip(f"needs a broker with settings of its own, not the one at {existing}")
    from walrusmq.testing.whole_run import existing_broker

    with existing_broker(request.config, existing) as broker:
        yield broker


@pytest.fixture
def walrus_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Three Kafka-compatible brokers, new for this test: ``walrus_cluster.leader("topic").kill()``."""
    settings = _settings(request.node)
    if (existing := request.config.getoption("--walrus-bootstrap")) is not None:
        pytest.skip(f"needs a cluster of its own, not the one at {existing}")
    from walrusmq.testing import Cluster

    with Cluster(**settings) as cluster:
        yield cluster


def _settings(node: pytest.Item) -> Mapping[str, Any]:
    """The arguments of the marks on the test, its class and its module. For the same name, the nearest mark wins."""
    nearest_first = list(node.iter_markers("walrus"))
    return {name: value for mark in reversed(nearest_first) for name, value in mark.kwargs.items()}


def pytest_collection_finish(session: pytest.Session) -> None:
    """Import the kit before any fixture can patch the process: pyfakefs forgets the modules that a test imports."""
    if any(name.startswith("walrus") for item in session.items for name in getattr(item, "fixturenames", ())):
        import walrusmq.testing.strict.report  # noqa: F401


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Let a mark change the strictness of all brokers. Refuse other settings for the broker that tests share."""
    settings = _settings(item)
    fixtures = getattr(item, "fixturenames", ())
    has_own_broker = not OWN_BROKERS.isdisjoint(fixtures)
    if "walrus_session" in fixtures and not has_own_broker and settings.keys() - STRICTNESS:
        pytest.fail(
            "the mark walrus can't change walrus_session, which all tests share: "
            "use the ini option walrus_settings, or the fixture walrus",
            pytrace=False,
        )

    if settings.keys() & STRICTNESS:
        from walrusmq.testing.project import PROJECT
        from walrusmq.testing.strict.delays import Choice
        from walrusmq.testing.whole_run import misses_port

        mark = Choice.checked(settings.get("strict"), settings.get("strict_except"))
        if mark.is_strict and has_own_broker:  # it asks only for that broker to be strict
            return
        PROJECT.follow(mark)
        item.walrus_misses_port = misses_port(item.config, mark) and not has_own_broker  # type: ignore[attr-defined]


def pytest_runtest_logfinish() -> None:
    """Take a test's mark back."""
    if (project := sys.modules.get("walrusmq.testing.project")) is not None:
        project.PROJECT.follow(project.Choice())


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_call(item: pytest.Item) -> None:
    """Make ``caplog`` wait for the broker's log records, which can arrive later than the broker's responses."""
    fixtures = getattr(item, "funcargs", {})
    if "caplog" not in fixtures or (controls := sys.modules.get("walrusmq.testing.controls")) is None:
        return
    broker = next((value for value in fixtures.values() if issubclass(type(value), controls.Controls)), None)
    original = type(fixtures["caplog"])
    if broker is not None and isinstance(getattr(original, "handler", None), property):

        def handler(caplog: object) -> object:  # caplog's text, records and messages all come from this property
            broker._handle.wait_for_log()
            return original.handler.fget(caplog)

        fixtures["caplog"].__class__ = type(original.__name__, (original,), {"handler": property(handler)})


@pytest.hookimpl(hookwrapper=True)  # the newer kind of wrapper would break every run of an older pytest
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]) -> Generator[None, Any]:
    """Show the broker's log, topics and groups when a test fails. Note the crash tests that it has passed."""
    if (log := getattr(sys.modules.get("walrusmq.testing.process.child"), "LOG", None)) is not None:
        item.add_report_section(call.when, "walrus log", log.unreported())
    report = (yield).get_result()
    if (progress := sys.modules.get("walrusmq.testing.crashes.progress")) is not None and progress.PASSES:
        report.walrus_crash_tests = list(progress.PASSES)  # xdist sends a report's attributes along
        progress.PASSES.clear()
    if (spared := sys.modules.get("walrusmq.testing.spared")) is not None:
        spared.add_spared(report)

    for fixture in ("walrus", "walrus_cluster", "walrus_session"):
        broker = getattr(item, "funcargs", {}).get(fixture)
        if broker is not None and report.when == "call" and report.failed:
            try:
                report.sections.append((fixture, broker.summary()))
            except Exception as error:
                report.sections.append((fixture, f"can't inspect {broker!r}: {error}"))

        if broker is not None and hasattr(type(broker), "_check_faults") and not report.passed:
            # The test has ended before its faults could happen. The log reports a broker that is dead or stuck.
            with suppress(RuntimeError, TimeoutError):
                broker._check_faults(has_failed=True)

    if sys.modules.get("walrusmq.testing"):
        from walrusmq.testing.strict.report import add_notes

        add_notes(report, has_missed_mark=getattr(item, "walrus_misses_port", False))
        if report.when == "call" and item.config.getini("walrus_settings"):
            report.walrus_fixtures = [name for name in getattr(item, "fixturenames", ()) if name.startswith("walrus")]


def pytest_terminal_summary(terminalreporter: Any) -> None:
    """Say what each crash test that has passed has tried, and where the brokers have differed from Kafka."""
    reports = [report for some in terminalreporter.stats.values() for report in some]
    has_news = any(hasattr(report, name) for report in reports for name in NEWS)
    if has_news or sys.modules.get("walrusmq.testing"):
        from walrusmq.testing.strict.report import write_summary

        write_summary(terminalreporter, reports)

    if terminalreporter.config.getoption("--walrus-bootstrap"):
        from walrusmq.testing.spared import write_spared

        write_spared(terminalreporter, reports)

    lines = [
        f"{report.nodeid}: {text}"
        for report in terminalreporter.stats.get("passed", ())
        for text in getattr(report, "walrus_crash_tests", ())
    ]
    if lines:
        terminalreporter.section("crash tests")
        terminalreporter.line("\n".join(lines))
