"""When a node starts its coordinators and its registry, and what it does to its ports. The test plays those parts."""

from contextlib import AsyncExitStack
from types import SimpleNamespace

import pytest
from support.nodes.bench import untimed

from walrusmq.broker.assembly import client_ports, cluster_settings
from walrusmq.broker.assembly.client_ports import ClientPorts
from walrusmq.broker.assembly.cluster_settings import SettingsLog
from walrusmq.broker.assembly.coordinators import Coordinators
from walrusmq.broker.assembly.schema_registry import SchemaRegistry
from walrusmq.broker.metadata.commands import NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.topics import OFFSETS_TOPIC, TRANSACTIONS_TOPIC
from walrusmq.broker.settings import SettingError
from walrusmq.metrics.catalogue import REGISTRY_RESPONSES, REGISTRY_SIZE, REGISTRY_VERSIONS
from walrusmq.protocol.errors import CoordinatorNotAvailable
from walrusmq.runtime.network.address import Address
from walrusmq.schemas import formats


def play(bench, monkeypatch, target, **more):
    """Replace a class by one that notes what is done with it."""
    name = target.rpartition(".")[2]

    def build(*arguments, **named):
        bench.note(f"build {name}")
        methods = {"start": bench.noting(f"start {name}"), "stop": bench.noting(f"stop {name}", 0)}
        return SimpleNamespace(arguments=arguments, named=named, **methods | more)

    monkeypatch.setattr(f"walrusmq.broker.{target}", build)


class Cluster:
    def register_handlers(self, handlers):
        self.handlers = handlers

    async def answer(self, name):
        (handler,) = (each for kind, each in self.handlers().items() if kind.__name__ == f"{name}Request")
        return await handler("request", None)


@pytest.fixture
def node(bench, monkeypatch):
    bench.build()
    answers = {name: bench.noting(name, 0) for name in ("change", "void", "describe_ends")}
    play(bench, monkeypatch, "groups.coordinator.GroupCoordinator", append_marker=bench.noting("append"))
    play(bench, monkeypatch, "groups.share_store.ShareStore", tell_leaders=bench.noting("tell"), **answers)
    play(bench, monkeypatch, "shares.deliveries.Deliveries")
    play(bench, monkeypatch, "transactions.coordinator.TransactionCoordinator")
    play(bench, monkeypatch, "transactions.traffic.TransactionPeers", markers=SimpleNamespace(send=None))

    node = SimpleNamespace(led=[], cluster=Cluster(), opened=AsyncExitStack())
    authorizer = SimpleNamespace(access=lambda user, host: SimpleNamespace(sees=lambda topic: topic == user + host))
    node.coordinators = Coordinators(bench.parts, node.led, node.cluster, None, authorizer, node.opened)
    return node


GROUPS = ["build GroupCoordinator", "start GroupCoordinator"]
TRANSACTIONS = ["build TransactionPeers", "build TransactionCoordinator", "start TransactionCoordinator"]


@pytest.mark.parametrize(
    ("topic", "open_counts", "started"),
    [
        ("t", [0, 0], []),
        ("t", [0, 1], TRANSACTIONS[:1]),
        (OFFSETS_TOPIC, [], GROUPS),
        (TRANSACTIONS_TOPIC, [1], TRANSACTIONS),
    ],
)
async def test_only_coordinators_with_work_start_with_the_node(bench, node, topic, open_counts, started):
    bench.create(topic, 1)
    node.led += [SimpleNamespace(log=SimpleNamespace(transactions=SimpleNamespace(open=each))) for each in open_counts]

    node.coordinators.start()
    await node.opened.aclose()

    stopped = [line.replace("build", "stop") for line in reversed(started) if line.startswith("build")]
    assert untimed(bench.diary()) == started + stopped


@pytest.mark.parametrize("how", ["command", "snapshot", "too late"])
async def test_transactions_are_coordinated_as_soon_as_their_topic_exists(bench, node, monkeypatch, how):
    before = bench.image.snapshot()
    bench.create(TRANSACTIONS_TOPIC, 1)
    after = bench.image.snapshot()
    bench.image.load(before)
    node.coordinators.start()
    monkeypatch.setattr(type(bench.lifecycle), "is_shutting_down", how == "too late", raising=False)

    if how == "snapshot":
        bench.image.load(after)
    else:
        bench.create(TRANSACTIONS_TOPIC, 1)

    assert untimed(bench.diary()) == TRANSACTIONS * (how != "too late")


async def test_parts_start_each_other_when_they_are_first_needed(bench, node):
    coordinators = node.coordinators
    coordinators.transaction_peers().named["append_to_offsets"]("partition", "marker", "done")
    groups = coordinators.groups().named
    groups["tell_leaders"]("g", "states")
    queues = coordinators.share_store().named["queues"]
    assert (queues(), coordinators.deliveries()) == (None, queues())
    assert [groups["may_see"](("a", "b"), topic) for topic in ("ab", "c")] == [True, False]

    for name in ("ChangeShareStates", "VoidShareStates", "DescribeEnds"):
        await node.cluster.answer(name)
    bench.lifecycle.is_serving = False
    with pytest.raises(CoordinatorNotAvailable, match="the node is starting or stopping"):
        await node.cluster.answer("DescribeEnds")
    await node.opened.aclose()

    assert untimed(bench.diary()) == [
        *("build TransactionPeers", *GROUPS, "append partition marker done"),
        *("build ShareStore", "tell g states", "build Deliveries"),
        *("change request", "void request", "describe_ends request"),
        *("stop Deliveries", "stop ShareStore", "stop GroupCoordinator", "stop TransactionPeers"),
    ]


async def test_the_registry_starts_for_a_peer_or_for_its_port_and_only_once(bench, monkeypatch):
    shards = SimpleNamespace(loaded=[SimpleNamespace(version_count=3, size_bytes=40)])
    play(
        bench,
        monkeypatch,
        "registry.coordinator.Registry",
        shards=shards,
        answer=bench.noting("answer", 0),
        read="read",
    )
    play(
        bench, monkeypatch, "registry.port.RegistryPort", start=bench.noting("listen", 0), url="url", responses={200: 5}
    )
    provided, opened = {}, AsyncExitStack()
    parts = bench.build().parts._replace(metrics=SimpleNamespace(provide=provided.__setitem__))
    services = SimpleNamespace(cluster=Cluster(), led=SimpleNamespace(reserve_schemas=bench.noting("reserve")))
    registry = SchemaRegistry(parts, services, opened)

    def metrics():
        return [provided[metric]() for metric in (REGISTRY_VERSIONS, REGISTRY_SIZE, REGISTRY_RESPONSES)]

    bench.lifecycle.is_serving = False
    with pytest.raises(CoordinatorNotAvailable):
        await services.cluster.answer("AskRegistry")
    assert (metrics(), bench.diary()) == ([0, 0, {}], [])

    bench.lifecycle.is_serving = True
    await services.cluster.answer("AskRegistry")
    port = await registry.open("address")
    assert (await registry.open("other"), port.arguments[2:]) == (port, (registry.coordinator(), "address"))
    assert (metrics(), tuple(services.registry)) == ([3, 40, {("200",): 5}], ("url", "read"))

    await opened.aclose()
    assert untimed(bench.diary()) == [
        *("reserve", "build Registry", "start Registry", "answer request", "build RegistryPort", "listen"),
        *("stop RegistryPort", "stop Registry"),
    ]


@pytest.mark.parametrize("is_on", [True, False])
async def test_a_registry_without_its_libraries_stops_the_start(bench, monkeypatch, is_on):
    def require():
        raise formats.MissingExtra("it is missing")

    monkeypatch.setattr(formats, "require", require)
    registry = SchemaRegistry(bench.build(schema_registry=is_on).parts, SimpleNamespace(cluster=Cluster()), None)
    if not is_on:
        registry.check_extra()
        return

    with pytest.raises(SettingError, match=r"^schema\.registry is on \(.+\), but it is missing$"):
        registry.check_extra()


class Port:
    """A listener that binds nothing."""

    def __init__(self, bench, name):
        self.bench, self.name, self.connections = bench, name, []
        self.ports = [SimpleNamespace(key=None)]
        self.change_limits = lambda limits: bench.note(f"{name} admits {limits.connections}")
        self.stop_accepting = bench.noting(f"{name} stops accepting")
        self.handling = SimpleNamespace(forget_routes=bench.noting(f"{name} forgets routes"))

    def bind(self, port, address, twin):
        self.bench.note(f"{port} on {address} and {twin}")
        return address.host, address.port or 7


def ports_of(bench, monkeypatch, **settings):
    monkeypatch.setattr(client_ports, "Dispatcher", lambda **_: Port(bench, "dispatcher").handling)
    monkeypatch.setattr(client_ports, "Listener", lambda **_: Port(bench, "listener"))
    monkeypatch.setattr("walrusmq.broker.gateway.listener.Gateway", lambda *_: Port(bench, "gateway"))
    services = SimpleNamespace(**bench.build(**settings).parts._asdict(), logins=None, refused_clients=None)
    return ClientPorts(services, SimpleNamespace(port=lambda name, *_: name), None)


@pytest.mark.parametrize(
    ("settings", "twins"),
    [
        ({"listen": "127.0.0.1:1"}, ["::1"]),
        ({"listen": "0.0.0.0:1"}, ["::1"]),
        ({"listen": ":1"}, ["::"]),
        ({"listen": None, "listeners": "PLAINTEXT://0.0.0.0:1"}, ["::"]),
        ({"listen": None, "listeners": "PLAINTEXT://127.0.0.1:1"}, ["::1"]),
        (
            {
                "listen": None,
                "listeners": "A://127.0.0.1:1,B://[::1]:1",
                "listener_security_protocol_map": "A:PLAINTEXT,B:PLAINTEXT",
            },
            ["None", "None"],
        ),
        ({"listen": "127.0.0.1:0", "listeners": "PLAINTEXT://[::1]:0"}, ["::1", "::1"]),
    ],
)
async def test_the_ipv6_twin_of_each_port(bench, monkeypatch, settings, twins):
    addresses = ports_of(bench, monkeypatch, **settings).bind()

    assert [line.rpartition(" and ")[2] for line in bench.diary()] == twins
    assert bench.parts.settings.real_ports == {name: port for name, (_, port) in addresses.items()}
    assert len(addresses) == len(twins)


async def test_changes_of_limits_and_rules_reach_each_port_and_connection(bench, monkeypatch):
    forwarding = {"change_limits": Port(bench, "reader").change_limits}
    play(bench, monkeypatch, "forwarding.read_forwarder.ReadForwarder", **forwarding)
    ports = ports_of(bench, monkeypatch, max_connections=50)
    ports.follow_settings()
    await ports.stop_forwarding()
    assert untimed(bench.diary()) == ["listener admits 50"]

    assert ports.bind_gateway(Address("127.0.0.1", 0)) == ("127.0.0.1", 7)
    ports.reads()
    connections = [
        SimpleNamespace(login=login, fast_path="fast", unmute=bench.noting("unmute"), abort=bench.noting("abort"))
        for login in (None, SimpleNamespace(has_logged_in=False), SimpleNamespace(has_logged_in=True))
    ]
    ports.listener.connections, ports.gateway.connections = connections[:2], connections[2:]
    assert untimed(bench.diary())[1:] == ["build ReadForwarder", "start ReadForwarder"]

    ports.follow_settings()
    ports.follow_rules(has_new_quotas=False)
    assert [connection.fast_path for connection in connections] == [None, "fast", None]
    ports.follow_rules(has_new_quotas=True)
    await ports.stop_forwarding()
    ports.abort()

    forget = ["dispatcher forgets routes", "gateway forgets routes"]
    assert untimed(bench.diary()) == [
        *(f"{name} admits 50" for name in ("listener", "gateway", "reader")),
        *(*forget, *forget, "unmute", "unmute", "unmute", "stop ReadForwarder"),
        *("listener stops accepting", "abort", "abort", "gateway stops accepting", "abort"),
    ]


async def test_each_change_of_a_value_is_logged_with_its_cause_but_not_those_of_earlier_runs(bench, monkeypatch):
    def find_changes(before, after):
        return [SimpleNamespace(is_stricter=after["is_stricter"], describe=lambda: "it")]

    texts = {"is_stricter": False}
    monkeypatch.setattr(cluster_settings, "texts_in_effect", lambda *_: texts)
    monkeypatch.setattr(cluster_settings, "find_changes", find_changes)
    log = SettingsLog(bench.build().parts)
    log.follow()
    bench.register(2)
    bench.register(1, run_id=b"1" * 16)
    bench.register(3)
    bench.register(1, run_id=b"1" * 16)
    log.update()
    assert bench.diary() == []

    log.start()
    assert bench.diary() == [f"0 INFO the start of node {node_id} changes it" for node_id in (1, 3, 1)]

    texts["is_stricter"] = True
    bench.create("t", 1)
    for kind, name in [(ResourceType.TOPIC, "t"), (ResourceType.BROKER, "1")]:
        bench.apply(SetConfigs(resource_type=kind, name=name, configs=[NamedValue(name="x", value=None)]))
    bench.kill(2)
    bench.remove(2)
    bench.image.load(bench.image.snapshot())
    causes = ["a setting at run time", "the removal of node 2", "metadata that this node had missed"]
    assert bench.diary() == [f"0 WARNING {cause} changes it" for cause in causes]


async def test_a_difference_is_logged_once_each_time_that_it_arises(bench, monkeypatch):
    found = []
    monkeypatch.setattr(cluster_settings.differences, "of_node", lambda *_: found[:1])
    monkeypatch.setattr(cluster_settings.differences, "unstated_values", lambda *_: found[1:])
    log = SettingsLog(bench.build().parts)
    log.start()

    logged = []
    for names in ("ab", "ab", "b", "ab"):
        found[:] = [SimpleNamespace(what=name, advice="mend it") for name in names]
        log.update()
        logged.append(untimed(bench.diary()))

    assert logged == [["WARNING a: mend it", "WARNING b: mend it"], [], [], ["WARNING a: mend it"]]
