"""A node says so if it would advertise a port that it has closed."""

import asyncio

import pytest
from support.nodes.embedded import running_node
from support.processes.broker_process import free_address
from support.processes.patient_nodes import patient_cluster

from walrusmq.blocking import Admin
from walrusmq.broker.cluster import closed_ports
from walrusmq.broker.cluster.closed_ports import check_advertised
from walrusmq.broker.cluster.registration import network_key
from walrusmq.broker.metadata.image_parts import NodeImage
from walrusmq.broker.settings import SettingError, Settings

MAPPED = {"CLIENT": ("localhost", 19092), network_key("CLIENT"): ("10.0.0.1", 9092)}
BOTH = MAPPED | {"SSL:SSL": ("10.0.0.1", 9096)}
OLD = {"advertised.listener": "localhost:19092"}


def check(former, port, given, host="0.0.0.0"):
    settings = Settings.load({"listeners": f"SSL://{host}:{port}"} | given)
    check_advertised(settings, NodeImage(1, 1, None, former, "", 10), {"SSL:SSL": (host, port)})


def pass_on(host, port, listening_host):
    check(BOTH | {"CLIENT": (host, port)}, 9096, {"advertised.listener": f"{host}:{port}"}, listening_host)


def test_the_closed_port_itself_is_refused_for_another_listener_on_loopback():
    with pytest.raises(SettingError, match=r"advertised\.listener \(flag .* SSL to localhost:9092, .* port 9092"):
        pass_on("localhost", 9092, "127.0.0.1")


@pytest.mark.parametrize(
    "case", [("localhost", 9092, "0.0.0.0"), ("localhost", 19092, "127.0.0.1"), ("kafka.test", 9092, "127.0.0.1")]
)
def test_a_mapping_or_a_proxy_may_keep_its_address_for_another_listener(case, caplog):
    pass_on(*case)
    assert "unless it leads to port 9096" in caplog.text


@pytest.mark.parametrize(
    ("former", "port", "given", "named"),
    [
        (MAPPED, 9096, OLD, ["advertised.listener"]),
        (BOTH, 9096, {"advertised.listeners": "SSL://localhost:19092"}, ["advertised.listeners"]),
        (BOTH, 9096, {"advertised.listener": "localhost:19096"}, []),
        (BOTH, 9096, {}, []),
        (BOTH, 9092, OLD, []),
        (BOTH, 19092, OLD, []),
        (BOTH, 0, OLD, []),
    ],
)
def test_an_address_that_may_have_been_mapped_anew_gets_at_most_a_warning(former, port, given, named, caplog):
    check(former, port, given)
    assert [line.split()[0] for line in caplog.messages] == named


@pytest.mark.slow
def test_a_member_is_refused_at_each_start_until_it_follows_the_advice(tmp_path):
    old, new = free_address(), free_address()
    with patient_cluster(tmp_path, 2) as nodes:
        protocols = {"listener.security.protocol.map": "NEW:PLAINTEXT", "listen": None, "http.listen": "127.0.0.1:0"}
        nodes.add(protocols | {"listeners": f"PLAINTEXT://{old},NEW://{new}", "advertised.listener": old})
        node = nodes.nodes[3]
        node.stop()

        node.settings |= {"listeners": f"NEW://{new}", "listen": None}
        for _ in range(2):
            with pytest.raises(AssertionError, match=r"give this listener's address in advertised\.listeners"):
                node.start()
            node.kill()

        del node.settings["advertised.listener"]
        node.settings["advertised.listeners"] = f"NEW://{new}"
        node.start()
        with Admin(new) as admin:
            assert [f"{each.host}:{each.port}" for each in admin.describe_cluster().nodes] == [new]


@pytest.mark.parametrize(
    ("former", "given"),
    [(MAPPED, {"advertised.listener": "localhost:9092"}), (BOTH, {"advertised.listeners": "SSL://localhost:9092"})],
)
def test_a_new_listener_and_an_address_given_by_name_get_only_a_warning_on_loopback_too(former, given, caplog):
    check(former | {"CLIENT": ("localhost", 9092)}, 9096, given, "127.0.0.1")
    assert "unless it leads to port 9096" in caplog.text


@pytest.mark.parametrize("is_replayed", [False, True])
async def test_a_registration_that_may_be_outdated_isnt_checked(tmp_path, monkeypatch, is_replayed):
    given = {"listeners": "A://127.0.0.1:0", "listener_security_protocol_map": "A:PLAINTEXT"}
    checks = []
    async with running_node(tmp_path, advertised_listeners="A://localhost:19092", **given) as node:
        with monkeypatch.context() as patch:
            patch.setattr(node.proposer.log, "wait_until", lambda *_: asyncio.sleep(0, is_replayed))
            patch.setattr(closed_ports, "check_advertised", lambda *arguments: checks.append(arguments))
            await closed_ports.check_before_registering(node._parts, {})

    assert bool(checks) == is_replayed
