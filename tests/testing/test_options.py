"""What pytest's options set up, and what its report gets. `test_whole_run` and `test_report` run pytest itself."""

import errno
import os
import sys
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import SimpleNamespace as Part
from unittest.mock import MagicMock, Mock

import pytest

from walrusmq import pytest_plugin as plugin
from walrusmq.client import ConnectError
from walrusmq.testing import existing, whole_run
from walrusmq.testing.project import PROJECT
from walrusmq.testing.strict import report as strict_report
from walrusmq.testing.strict.delays import REMEDIES, Choice, Delay
from walrusmq.testing.strict.notes import ADVICE, HEADING, MAX_NOTES, NOTES, Note, Notes, explain
from walrusmq.testing.without_docker import COUNTS
from walrusmq.testing.without_docker.summary import WHY_NONE, Summary


class Config:
    """Stands for pytest's. Flags and ini options have the same names."""

    def __init__(self, cleanup, ini=None, **flags):
        self.option = Part(**{"help": False, "version": False, "collectonly": False} | flags)
        self.ini = ini or {}
        self.inipath = None
        self.stash = pytest.Stash()
        self.invocation_params = Part(args=("not the program's",))
        self.pluginmanager = Mock()
        self.addinivalue_line = Mock()
        self.add_cleanup = cleanup.callback

    def getoption(self, flag):
        return getattr(self.option, flag.lstrip("-").replace("-", "_"), None)

    def getini(self, name):
        return self.ini.get(name, name == "walrus_remarks" or "")

    def plugins(self):
        return [type(call.args[0]).__name__ for call in self.pluginmanager.register.call_args_list]


@pytest.fixture
def brokers(monkeypatch):
    """Stands for each way to get a broker."""
    brokers = MagicMock()
    for module, names in [(whole_run, "Broker stand_in"), (existing, "ExistingBroker SharedBroker has_topics")]:
        for name in names.split():
            getattr(brokers, name).return_value.__exit__.return_value = False
            monkeypatch.setattr(module, name, getattr(brokers, name))

    monkeypatch.setattr("walrusmq.runtime.network.sockets.bound_socket", brokers.bound_socket)
    monkeypatch.delenv(whole_run.SERVED_PORT_VARIABLE, raising=False)
    return brokers


@pytest.fixture
def configure(brokers):
    def configure(ini=None, **flags):
        config = Config(cleanup, ini, **flags)
        for _ in range(2):
            plugin.pytest_configure(config)
        return config

    with ExitStack() as cleanup:
        configure.end = cleanup.close
        yield configure


@pytest.mark.parametrize(
    ("ini", "flags", "message"),
    [
        *(({}, {"walrus_port": port}, "--walrus-port must be a port") for port in ("0", "65536", "x", "9" * 5000)),
        ({"walrus_schema_registry_port": "-1"}, {}, "--walrus-schema-registry-port must be a port"),
        ({"walrus_schema_registry": True}, {}, "needs --walrus-port"),
        ({"walrus_defaults": ["tls=true", "data_dir=x"]}, {}, "can't have data.dir"),
        ({"walrus_defaults": ["num.partitions"]}, {}, "each line of walrus_defaults must be NAME=VALUE"),
        ({"walrus_defaults": ["num.partition=1"]}, {}, "of pytest, option walrus_defaults"),
        ({"walrus_strict_except": ["typo"]}, {}, "walrus_strict_except: a strict broker has no delay 'typo'"),
        ({"walrus_settings": ["tls=1"]}, {"walrus_port": "1"}, "walrus_settings: tls must be true or false"),
    ],
)
def test_a_wrong_option_ends_the_run_unless_it_only_asks_for_help(configure, ini, flags, message):
    configure(ini, help=True, **flags)
    configure(ini, version=True, **flags)
    with pytest.raises(pytest.UsageError, match=message):
        configure(ini, **flags)


def test_a_projects_choices_last_for_its_run(configure):
    configure({"walrus_defaults": [" num_partitions = 3"], "walrus_strict_except": ["limits"]}, walrus_strict=True)
    assert PROJECT.arguments(Choice()) == {
        "strict": True,
        "strict_except": ["limits"],
        "defaults": {"num.partitions": "3"},
    }

    configure.end()
    assert (PROJECT.choice, PROJECT.settings) == (Choice(), {})


@pytest.mark.parametrize(
    ("program", "arguments", "lasts"),
    [
        ("bin/pytest", [], True),
        ("pytest/__main__.py", [], True),
        ("py.test", [], True),
        ("own.py", [], False),
        ("pytest", ["-x"], False),
    ],
)
def test_only_pytests_own_process_keeps_the_set_up_until_its_exit(configure, monkeypatch, program, arguments, lasts):
    hooks = []
    monkeypatch.setattr("atexit.register", hooks.append)
    monkeypatch.setattr(sys, "argv", [program, "not the program's", *arguments])
    configure(walrus_strict=True)
    configure.end()

    assert (len(hooks), PROJECT.choice.is_strict) == ((1, True) if lasts else (0, None))
    for hook in hooks:
        hook()


@pytest.mark.parametrize(
    ("flags", "registry_port"),
    [
        ({}, None),
        ({"walrus_schema_registry": True}, 8081),
        ({"walrus_schema_registry": True, "walrus_schema_registry_port": "65535"}, 65535),
    ],
)
def test_the_first_process_serves_the_port_and_its_workers_share_that_broker(configure, brokers, flags, registry_port):
    ini = {"walrus_port": " 1 ", "walrus_settings": ["num.partitions=2", "strict=true"]}
    main, worker = (configure(ini, **flags) for _ in range(2))

    listen = {"schema_registry_listen": f"127.0.0.1:{registry_port}"} if registry_port else {}
    brokers.stand_in.assert_called_once_with(port=1, num_partitions="2", strict=True, **listen)
    assert [call.args for call in brokers.bound_socket.call_args_list] == [
        ("::1", port) for port in (1, registry_port) if port
    ]
    assert (main.plugins(), worker.plugins()) == (["WorkersNotes"], [])

    with whole_run.session_broker(main) as own, whole_run.session_broker(worker) as shared:
        assert (own, shared) == tuple(
            each.return_value.__enter__() for each in (brokers.stand_in, brokers.SharedBroker)
        )
    brokers.SharedBroker.assert_called_once_with(1, registry_port, is_strict=True)

    marks = [Choice(False), Choice(True), Choice(None, frozenset({Delay.LIMITS}))]
    missed = [[whole_run.misses_port(config, mark) for mark in marks] for config in (main, worker, configure())]
    assert missed == [[False] * 3, [True, False, True], [False] * 3]

    configure.end()
    assert whole_run.SERVED_PORT_VARIABLE not in os.environ
    brokers.stand_in.return_value.__exit__.assert_called_once()


@pytest.mark.parametrize(
    ("failing", "code", "only_collects", "message"),
    [
        ("stand_in", errno.EADDRINUSE, False, "the broker can't start: .*why"),
        ("stand_in", errno.EADDRINUSE, True, None),
        ("stand_in", errno.EACCES, True, "the broker can't start: .*why"),
        ("bound_socket", errno.EADDRINUSE, False, "localhost:1 is already in use"),
        ("bound_socket", errno.EAFNOSUPPORT, False, None),
    ],
)
def test_a_taken_port_ends_a_run_that_would_use_it(configure, brokers, failing, code, only_collects, message):
    getattr(brokers, failing).side_effect = OSError(code, "why")
    if message is None:
        configure(walrus_port="1", collectonly=only_collects)
    else:
        with pytest.raises(pytest.UsageError, match=message):
            configure(walrus_port="1", collectonly=only_collects)


@pytest.mark.parametrize(
    ("flags", "answers", "has_other_users"),
    [
        ({}, [False], False),
        ({}, [True], True),
        ({}, [ConnectError("refused", "", "not yet"), True], True),
        ({"collectonly": True}, [True], True),
        ({"walrus_broker_is_mine": True}, [], False),
    ],
)
def test_an_existing_broker_is_asked_once_whether_it_has_other_users(
    configure, brokers, flags, answers, has_other_users
):
    brokers.has_topics.side_effect = answers
    config = configure(walrus_bootstrap="h:1", **flags)
    assert [call.kwargs for call in brokers.has_topics.call_args_list] == [{"request_timeout_ms": 3000}] * (not flags)

    for _ in range(2):
        with whole_run.session_broker(config):
            brokers.ExistingBroker.assert_called_with("h:1", has_other_users=has_other_users)
    assert brokers.has_topics.call_count == len(answers)


def test_without_options_the_session_gets_a_new_broker_with_the_files_settings(configure, brokers):
    with whole_run.session_broker(configure({"walrus_settings": ["users=a:b"]})) as broker:
        brokers.Broker.assert_called_once_with(users={"a": "b"})
        assert [name for name, *_ in broker.mock_calls] == ["_share_among_tests", "__enter__"]


def item(config, fixtures, *marks):
    """A test. Its nearest mark comes first."""
    found = [Part(kwargs=mark) for mark in marks]
    test = Part(config=config, fixturenames=fixtures, iter_markers=lambda _: found, add_report_section=Mock())
    test.node = test
    return test


@pytest.mark.parametrize(
    ("fixtures", "marks", "address", "expected"),
    [
        (["walrus"], [{"a": 1}, {"a": 2, "b": 3}], None, ("Broker", {"a": 1, "b": 3})),
        (["walrus", "walrus_cluster"], [{"nodes": 1, "ports": [1], "a": 1}], None, ("Broker", {"a": 1})),
        (["walrus_cluster"], [{"nodes": 1}], None, ("Cluster", {"nodes": 1})),
        (["walrus"], [{"strict": True}], "h:1", ("ExistingBroker", {"has_other_users": False})),
        (["walrus"], [{"nodes": 1}], None, pytest.fail.Exception),
        (["walrus"], [{"a": 1}], "h:1", pytest.skip.Exception),
        (["walrus_cluster"], [], "h:1", pytest.skip.Exception),
    ],
)
def test_a_fixture_gives_the_broker_that_marks_and_options_allow(
    configure, brokers, monkeypatch, fixtures, marks, address, expected
):
    for name in ("Broker", "Cluster"):
        monkeypatch.setattr(f"walrusmq.testing.{name}", getattr(brokers, name))
    request = item(configure(walrus_bootstrap=address, walrus_broker_is_mine=True), fixtures, *marks)
    fixture = contextmanager(getattr(plugin, fixtures[0]).__wrapped__)(request)

    if isinstance(expected, tuple):
        with fixture:
            assert [(name, named) for name, _, named in brokers.method_calls] == [expected]
    else:
        with pytest.raises((pytest.fail.Exception, pytest.skip.Exception)) as raised, fixture:
            pass
        assert raised.type is expected


@pytest.mark.parametrize(
    ("fixtures", "mark", "expected"),
    [
        (["walrus_session"], {"strict": True}, Choice(True)),
        ([], {"strict_except": "limits", "a": 1}, Choice(None, frozenset({Delay.LIMITS}))),
        (["walrus"], {"strict": False}, Choice(False)),
        (["walrus_cluster"], {"strict": True}, Choice()),
        (["walrus_session", "walrus"], {"a": 1}, Choice()),
        (["walrus_session"], {"a": 1}, None),
    ],
)
def test_a_mark_changes_shared_brokers_only_in_their_strictness_and_only_for_its_test(
    configure, monkeypatch, fixtures, mark, expected
):
    monkeypatch.setattr(whole_run, "misses_port", lambda config, mark: True)
    test = item(configure(), fixtures, mark)
    if expected is None:
        with pytest.raises(pytest.fail.Exception, match="can't change walrus_session"):
            plugin.pytest_runtest_setup(test)
        return

    plugin.pytest_runtest_setup(test)
    followed = PROJECT.mark
    plugin.pytest_runtest_logfinish()
    assert (followed, PROJECT.mark) == (expected, Choice())
    assert getattr(test, "walrus_misses_port", False) == (fixtures in ([], ["walrus_session"]))


def reported(test, name, when="call", *, failed=False, notes=()):
    """The report of one phase of a test, during which the brokers make these notes."""
    for note in notes:
        NOTES.add(note)

    report = Part(nodeid=name, when=when, failed=failed, duration=2, sections=[])
    hook = plugin.pytest_runtest_makereport(test, Part(when=when))
    next(hook)
    with pytest.raises(StopIteration):
        hook.send(Part(get_result=lambda: report))
    return report


def summary(config, *reports):
    lines = []
    terminal = Part(config=config, stats={"passed": reports})
    terminal.section = lambda title: lines.append(f"# {title}")
    terminal.line = terminal.write_line = lambda text, yellow=False: lines.extend(text.splitlines())
    plugin.pytest_terminal_summary(terminal)
    return lines


@pytest.fixture
def no_notes():
    NOTES.take()


LIMIT = Note("limits", "refused")
TOPIC = Note("new-topics", "hid")


@pytest.mark.usefixtures("no_notes")
@pytest.mark.parametrize(
    ("file", "line"),
    [(None, "new-topics segments limits"), (Path("pyproject.toml"), '["new-topics", "segments", "limits"]')],
)
def test_a_failure_shows_its_own_tests_delays_and_the_end_shows_how_to_turn_them_off(
    configure, monkeypatch, file, line
):
    late = Mock(_wait_for_notes=lambda: NOTES.add(LIMIT))
    monkeypatch.setattr(PROJECT, "brokers", [late])
    config = configure({"walrus_strict_except": ["segments"]})
    config.inipath = file
    test = item(config, [])

    reports = [
        reported(test, "passes", "setup", notes=[Note("heartbeats", "waited")]),
        reported(test, "a", "setup", notes=[TOPIC]),
        reported(test, "a", failed=True),
        reported(test, "a", "teardown", failed=True),
        reported(test, "b", "setup", failed=True),
    ]
    both, one = ([("walrus strict", explain(notes))] for notes in ([TOPIC, LIMIT], [LIMIT]))
    assert [report.sections for report in reports] == [[], [], both, both, one]

    assert summary(config, *reports) == [
        "# walrus strict",
        "These delays have touched tests that failed: new-topics (1 test), limits (2 tests). Each failure above has "
        "the remedies.",
        "To turn them off until the code is mended, put this among pytest's options in "
        f"{file or 'a file pytest.ini, below [pytest]'}:",
        f"walrus_strict_except = {line}",
    ]


@pytest.mark.usefixtures("no_notes")
@pytest.mark.parametrize("are_shown", [True, False])
def test_the_end_has_a_remark_of_each_kind_each_missed_mark_and_each_crash_test(configure, are_shown):
    from walrusmq.testing.crashes.progress import report_pass

    config = configure({"walrus_remarks": are_shown})
    test = item(config, [])
    reports = [
        reported(test, name, notes=[Note(kind, f"{kind} in {name}", is_remark=True) for kind in kinds])
        for name, kinds in [("c", "x"), ("a", "x"), ("b", "xy")]
    ]

    report_pass("no input was lost")
    test.walrus_misses_port = True
    reports += [reported(test, "crash"), reported(test, "marked", "setup", failed=True)]
    assert [report.sections for report in reports[-2:]] == [[], [("walrus strict", strict_report.WHY_MISSED)]]

    NOTES.add(Note("z", "late", is_remark=True))
    NOTES.add(LIMIT)
    remarks = ["a (and 2 other tests): x in a", "b: y in b", "some test: late", strict_report.SWITCH]
    assert summary(config, *reports) == [
        "# walrus strict",
        f"crash (and 1 other test): {strict_report.WHY_MISSED}",
        *["# WalrusMQ is kinder than Kafka", *remarks] * are_shown,
        "# crash tests",
        "crash: no input was lost",
    ]


@pytest.mark.usefixtures("no_notes")
@pytest.mark.parametrize(
    ("fixtures", "ini", "flags", "is_told"),
    [
        (["walrus"], {}, {}, True),
        (["walrus_cluster"], {}, {}, True),
        (["tmp_path"], {}, {}, False),
        (["walrus", "walrus_session"], {}, {}, False),
        (["walrus"], {"walrus_port": "1"}, {}, False),
        (["walrus"], {}, {"walrus_port": "1"}, False),
        (["walrus"], {"walrus_settings": []}, {}, False),
    ],
)
def test_settings_that_no_broker_has_got_are_reported(configure, fixtures, ini, flags, is_told):
    config = configure({"walrus_settings": ["a=1"]} | ini, **flags)
    assert summary(config, reported(item(config, fixtures), "a")) == [strict_report.UNUSED_SETTINGS] * is_told


@pytest.mark.usefixtures("no_notes")
def test_only_a_failed_call_shows_the_state_of_its_brokers(configure):
    test = item(configure(), [])
    test.funcargs = {
        "walrus": Part(summary=lambda: "state"),
        "walrus_session": Mock(summary=Mock(side_effect=OSError("down"))),
    }
    phases = [("setup", True), ("call", False), ("call", True)]
    assert [reported(test, "a", when, failed=failed).sections for when, failed in phases] == [
        [],
        [],
        [("walrus", "state"), ("walrus_session", f"can't inspect {test.funcargs['walrus_session']!r}: down")],
    ]


@pytest.mark.usefixtures("no_notes")
def test_a_workers_failure_gets_the_notes_of_its_own_time(configure):
    for text, times_ms in {
        "before": [9],
        "at the start": [5, 10],
        "around": [1, 30],
        "at the end": [20],
        "after": [21],
    }.items():
        for at_ms in times_ms:
            NOTES.add(Note("limits", text, at_ms=at_ms))
    NOTES.add(Note("kind", "remark", is_remark=True, at_ms=15))

    notes = strict_report.WorkersNotes()
    local, remote = (Part(failed=True, sections=[], walrus_span=[10, 20], **more) for more in ({}, {"node": 1}))
    for report in (local, remote):
        notes.pytest_runtest_logreport(report)

    during = [Note("limits", text) for text in ("at the start", "around", "at the end")]
    assert (local.sections, remote.sections) == ([], [("walrus strict", explain(during, strict_report.SHARED_HEADING))])
    assert ["some test: remark" in summary(configure()) for _ in range(2)] == [True, False]


def test_an_explanation_shares_its_lines_among_the_delays_and_links_to_each_librarys_example():
    topics = [
        Note("new-topics", f"hid {number}", library=library) for number in range(11) for library in ("kgo-1", "other")
    ]
    limits = [Note("limits", f"refused {number}") for number in range(10)]
    assert explain(limits + topics).splitlines() == [
        HEADING,
        *(f"- hid {number}" for number in range(10)),
        "- and 1 more of that kind",
        *(f"- refused {number}" for number in range(10)),
        ADVICE,
        f"- new-topics: {REMEDIES[Delay.NEW_TOPICS].advice}",
        "  See docs/guides/green-tests.md#wait-for-topics",
        "  See docs/guides/green-tests.md#wait-for-topics-in-go",
        f"- limits: {REMEDIES[Delay.LIMITS].advice}",
        "  See docs/guides/green-tests.md#keep-to-the-limits",
    ]


def test_only_the_newest_notes_wait_for_a_report():
    notes = Notes()
    for number in range(MAX_NOTES + 1):
        notes.add(Note("limits", str(number)))
    assert ([note.text for note in notes.take()], notes.take()) == ([str(each + 1) for each in range(MAX_NOTES)], [])


@pytest.mark.parametrize(
    ("own", "of_worker", "skipped", "line"),
    [
        ({}, {}, 0, "served no broker"),
        (
            {},
            {"left": 1},
            2,
            f"served no broker, and left 1 container with another set-up to Docker, and pytest skipped 2 tests. "
            f"{WHY_NONE}",
        ),
        ({"served": 1}, {"served": 2}, 2, "served 3 brokers"),
    ],
)
def test_the_end_counts_the_brokers_that_have_replaced_containers(
    configure, monkeypatch, own, of_worker, skipped, line
):
    def count(counts):
        for name, number in counts.items():
            monkeypatch.setitem(COUNTS, name, COUNTS[name] + number)

    count({"served": 5})
    worker, node = Summary(), Part(workeroutput={})
    count(of_worker)
    worker.pytest_sessionfinish(Part(config=node))

    main = Summary()
    count(own)
    for each in (node, Part()):
        main.pytest_testnodedown(each)

    terminal = Mock(stats={"skipped": [None] * skipped})
    for only_collects in (True, False):
        main.pytest_terminal_summary(terminal, configure(collectonly=only_collects))
    terminal.write_line.assert_called_once_with(f"--walrus-containers {line}", yellow=not own)
