"""Each call of a test reaches the brokers' process with all its arguments, and brings the result back."""

import copy
import inspect
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from walrusmq.client import Record
from walrusmq.testing import Broker, Cluster
from walrusmq.testing.errors import ProcessDied
from walrusmq.testing.nodes.local_cluster import LocalCluster
from walrusmq.testing.process import handles
from walrusmq.testing.process.messages import Reference
from walrusmq.testing.project import PROJECT
from walrusmq.testing.strict.delays import Choice, Delay


class Child:
    """Stands for the brokers' process. It records calls, and has the results that the test gives it."""

    is_foreign = is_dismissed = False
    exit_reason = None

    def __init__(self):
        self.calls = []
        self.results = {"id_and_addresses": (7, {"listen": "h:1", "internal.listen": "h:2"})}
        self.release = Mock()

    def call(self, verb, target, name, *arguments):
        if verb == "create":
            self.arguments = name
            return Reference(id(self))
        if verb == "call":
            self.calls.append((name, *arguments))
        if verb == "prepare_start":
            return None

        result = self.results.get(name, Reference(id(self) + 1))
        if isinstance(result, Exception):
            raise result
        return result

    def names(self):
        names = [name for name, *_ in self.calls]
        self.calls.clear()
        return names


@pytest.fixture
def child(monkeypatch):
    child = Child()
    child.results["brokers"] = (Reference(id(child) + 2), Reference(id(child) + 3))
    monkeypatch.setattr(handles, "current_child", lambda is_quiet: child)
    monkeypatch.setattr(PROJECT, "brokers", type(PROJECT.brokers)())
    return child


PLAIN = """
    records aborted_records lag summary create_topic set_user delete_user restart kill shut_down lose_disk pause resume
    reset fail delay drop_connection expire_session rebalance redeliver delivery_counts time_out_transaction
    fence_producer lose_commit_response roll_over compact apply_retention wait_until_reading wait_for_copies
"""


def bound(function, arguments, named):
    """All arguments of a call by name, including defaults, and without those that are None."""
    call = inspect.signature(function).bind(None, *arguments, **named)
    call.apply_defaults()
    flat = dict(call.arguments)
    flat |= flat.pop("aim", {}) | flat.pop("configs", {})
    return {name: value for name, value in flat.items() if value is not None}


@pytest.mark.parametrize("name", PLAIN.split())
async def test_a_call_passes_each_argument_on_and_has_the_defaults_of_the_other_side(child, name):
    parameters = list(inspect.signature(getattr(Cluster, name)).parameters.values())[1:]
    values = {each.name: number + 100 for number, each in enumerate(parameters) if each.kind != each.VAR_KEYWORD}
    needed = {each.name: values[each.name] for each in parameters if each.name in values and each.default is each.empty}

    with Cluster() as cluster:
        for given in (values, needed):
            child.calls.clear()
            getattr(cluster, name)(**given)
            if hasattr(cluster, f"{name}_async"):
                await getattr(cluster, f"{name}_async")(**given)

            other_side = getattr(LocalCluster, name)
            arrived = [(called, bound(other_side, arguments, named)) for called, arguments, named in child.calls]
            assert arrived == [(name, bound(other_side, (), given))] * (1 + hasattr(cluster, f"{name}_async"))


def test_records_and_clocks_travel_in_a_form_that_the_other_side_knows(child):
    with Broker() as broker:
        child.calls.clear()
        broker.send("t", {"a": 1}, key="k", headers={"h": "v"}, partition=2, timestamp_ms=3)
        broker.expire_locks("g", Record("t", 1, 2, 3, object(), object()))
        broker.expire_locks("g")
        broker.clock.advance(days=1, hours=2, minutes=3, seconds=4)
        broker.clock.advance()

        assert child.calls == [
            ("send", ("t", '{"a": 1}'), {"key": "k", "headers": (("h", b"v"),), "partition": 2, "timestamp_ms": 3}),
            ("expire_locks", ("g", Record("t", 1, 2, 0, None, None)), {}),
            ("expire_locks", ("g", None), {}),
            ("clock.advance", (), {"days": 1, "hours": 2, "minutes": 3, "seconds": 4}),
            ("clock.advance", (), {"days": 0, "hours": 0, "minutes": 0, "seconds": 0}),
        ]
        assert copy.copy(broker) is copy.deepcopy(broker) is broker


def test_a_cluster_names_its_nodes_by_their_objects(child):
    with Cluster(2, ports=[1, 2]) as cluster:
        first, second = cluster.brokers
        references = child.results["brokers"]
        child.results |= dict.fromkeys(["leader", "coordinator", "controller"], references[1])
        assert [cluster.leader("t"), cluster.coordinator("g"), cluster.controller()] == [second] * 3
        assert (repr(cluster), first.port, first.internal_address) == ("<Cluster h:1,h:1>", 1, "h:2")

        with cluster.cut_link(first, second), cluster.isolate(second):
            cluster.heal(first)
        assert [call[:2] for call in child.calls[1:]] == [
            ("leader", ("t", 0)),
            ("coordinator", ("g",)),
            ("controller", ()),
            ("cut_link", references),
            ("isolate", references[1:]),
            ("heal", references[:1]),
            *[("__exit__", ())] * 2,
        ]

        child.results["id_and_addresses"] = (8, {"listen": "h:3"})
        first.lose_disk()
        child.results["id_and_addresses"] = (8, {"listen": "h:4", "internal.listen": "h:5"})
        assert cluster.bootstrap_servers == "h:4,h:1"

    assert (repr(cluster), repr(first)) == ("<Cluster that is not running>", "<Broker that is not running>")
    assert (child.arguments["nodes"], child.arguments["ports"]) == (2, (1, 2))


@pytest.mark.parametrize(
    ("nodes", "ports", "is_valid"), [(0, [], False), (9, [], True), (10, [], False), (2, [1], False)]
)
def test_a_cluster_has_up_to_nine_nodes_and_a_port_for_each_or_none(nodes, ports, is_valid):
    with nullcontext() if is_valid else pytest.raises(ValueError, match="nodes"):
        Cluster(nodes, ports=ports)


@pytest.mark.parametrize("has_failed", [False, True])
def test_the_end_of_a_block_stops_and_checks_the_faults(child, has_failed):
    with pytest.raises(KeyError) if has_failed else nullcontext(), Broker() as broker:
        with pytest.raises(RuntimeError, match="this broker is already running"):
            broker.start()
        if has_failed:
            raise KeyError

    broker.stop()
    assert child.calls == [("start", (), {}), ("stop", (), {}), ("check_faults", (), {"has_failed": has_failed})]


def test_a_start_that_fails_stops_the_broker_and_keeps_its_own_error(child):
    child.results |= {"start": OSError("the port is taken"), "stop": ProcessDied()}
    with pytest.raises(OSError, match="taken"):
        Broker().start()
    assert child.names() == ["start", "stop"]


def test_a_mark_reaches_each_running_broker_that_has_not_chosen_for_itself(child):
    strict = Choice(True, frozenset(set(Delay) - {Delay.LIMITS}))
    with Cluster() as cluster, Broker(strict=False):
        child.calls.clear()
        for mark, timeouts_s in [(strict, [9, 20]), (Choice(), [9, 10])]:
            PROJECT.follow(mark)
            for timeout_s in (9, 10):
                cluster.brokers[0].wait_until_reading("g", timeout=timeout_s)

            delays = ["limits"] if mark.is_strict else []
            waits = [("wait_until_reading", ("g",), {"timeout": timeout_s}) for timeout_s in timeouts_s]
            assert child.calls == [("choose_delays", (delays,), {}), *waits]
            child.calls.clear()


@pytest.mark.parametrize(
    ("variables", "host"),
    [
        ({}, "127.0.0.1"),
        ({"NO_PROXY": "a, localhost"}, "localhost"),
        ({"no_proxy": "localhost"}, "localhost"),
        ({"no_proxy": "localhost,127.0.0.1"}, "127.0.0.1"),
    ],
)
def test_the_registrys_url_gets_past_the_proxy(child, monkeypatch, variables, host):
    monkeypatch.setattr("walrusmq.testing.controls.os", SimpleNamespace(environ=variables))
    child.results["schema_registry_url"] = "http://127.0.0.1:1"
    assert Broker().schema_registry_url == f"http://{host}:1"
