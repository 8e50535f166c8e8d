"""A node's TLS files, and TLS on all its ports."""

import asyncio
import json
import re
import shutil
import ssl
import sys
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.serialization import pkcs12
from support.external.namespaces import OWN_ADDRESS, in_own_network
from support.nodes.embedded import Wire, batch_of, create_topic, fetch, produce, running_node
from support.nodes.embedded_clusters import put, roll, three_nodes
from support.nodes.tls import issue, tls_wire, trusting
from support.timing.long_leases import LONG_LEASES
from support.waiting import PATIENCE_S, until
from support.wire.producing import put_batch
from support.wire.reading import found_in, only_partition

from walrusmq import Admin
from walrusmq.broker.cluster import founding
from walrusmq.broker.cluster.errors import JoinRefused
from walrusmq.broker.node import Node
from walrusmq.broker.server import encryption
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.certificates import make_certificates
from walrusmq.protocol.messages.api_versions import ApiVersionsRequest
from walrusmq.protocol.messages.describe_cluster import DescribeClusterRequest
from walrusmq.protocol.messages.find_coordinator import FindCoordinatorRequest
from walrusmq.protocol.messages.metadata import MetadataRequest
from walrusmq.runtime.tls.certificate import read_certificate
from walrusmq.runtime.tls.credential_files import TlsOptions
from walrusmq.runtime.tls.credentials import Credentials
from walrusmq.runtime.tls.handshakes import TlsDialer

ONE_PORT = {"listeners": "SSL://127.0.0.1:0"}
BETWEEN_NODES = {"security_inter_broker_protocol": "SSL", "cluster_secret": "sixteen letters or more"}


@pytest.fixture
def made(tmp_path):
    return make_certificates(tmp_path / "tls", clients=["alice"])


def files(pair):
    return {"ssl.certificate.location": pair.certificate, "ssl.key.location": pair.key}


async def test_bad_files_stop_the_start_with_the_cause_and_the_cure(tmp_path, made):
    def written(name, content):
        (tmp_path / name).write_bytes(content)
        return tmp_path / name

    pem, key = made.node.certificate.read_bytes(), made.node.key.read_bytes()
    locked = issue(made, "locked", password=b"sesame")
    store = pkcs12.serialize_key_and_certificates(
        b"a", serialization.load_pem_private_key(key, None), None, None, serialization.NoEncryption()
    )
    certificate, expired = "ssl.certificate.location", issue(made, "gone", days=(-2, -1)).certificate.read_bytes()
    for given, cause in [
        ({certificate: tmp_path / "missing"}, r"missing \(setting ssl.certificate.location\): No such file"),
        ({certificate: tmp_path}, "isn't a file"),
        ({certificate: made.node.key}, "this is a key"),
        ({certificate: written("half", pem + pem[:300])}, "cut off"),
        ({certificate: written("indented", pem.replace(b"\n", b"\n  "))}, r"indented \(.* a line of its own"),
        ({"ssl.key.location": written("joined", key.replace(b"\n", b" "))}, r"joined \(.* a line of its own"),
        ({certificate: written("a b.jks", b"\xfe\xed\xfe\xed\0")}, "keytool -importkeystore -srckeystore '.*a b.jks'"),
        ({certificate: written("a.p12", store)}, "has its own key: remove ssl.key.location"),
        ({certificate: written("a.der", ssl.PEM_cert_to_DER_cert(pem.decode()))}, "openssl x509 -inform DER"),
        ({"ssl.key.location": made.clients["alice"].key}, "doesn't match"),
        ({"ssl.key.location": written("half.key", key[:100])}, "cut off"),
        ({"ssl.ca.location": written("empty", b"")}, r"ssl.ca.location\) has no certificate: it is empty"),
        (files(issue(made, "old", days=(-2, -1))), "has expired on"),
        (files(issue(made, "early", days=(1, 2))), "isn't valid before"),
        ({certificate: written("root first", made.ca.read_bytes() + pem)}, "put the node's own certificate first"),
        ({certificate: written("chain", pem + expired)}, "has expired on .*: remove it from the file"),
        ({certificate: written("trusted", pem.replace(b" CERT", b" TRUSTED CERT"))}, "openssl x509 -in"),
        (files(locked), "is encrypted: set ssl.key.password"),
        (files(locked) | {"ssl.key.password": "barley"}, "ssl.key.password is wrong"),
        (files(made.clients["alice"]) | BETWEEN_NODES, "other nodes would refuse .*certificate purpose"),
        (files(make_certificates(tmp_path / "other").node) | BETWEEN_NODES, "other nodes would refuse .*issuer"),
        ({"ssl.enabled.protocols": "TLSv1.1"}, "must have TLSv1.2 or TLSv1.3"),
    ]:
        with pytest.raises(SettingError, match=cause) as raised:
            async with running_node(tmp_path / "data", **ONE_PORT, **made.settings() | given):
                pass
        assert "barley" not in str(raised.value)
    assert not (tmp_path / "data").exists()
    both = written("both.pem", locked.key.read_bytes() + locked.certificate.read_bytes())
    async with running_node(tmp_path / "data", **ONE_PORT, ssl_certificate_location=both, ssl_key_password="sesame"):
        pass


async def test_a_listeners_own_key_takes_the_nodes_password_unless_it_has_its_own(tmp_path, made):
    locked = issue(made, "locked", password=b"sesame")
    given = ONE_PORT | made.settings() | {f"listener.name.ssl.{name}": path for name, path in files(locked).items()}
    for passwords in (
        {"ssl.key.password": "sesame"},
        {"ssl.key.password": "barley", "listener.name.ssl.ssl.key.password": "sesame"},
    ):
        async with (
            running_node(tmp_path / "data", **given, **passwords) as node,
            await tls_wire(node.addresses["SSL"], trusting(made)) as wire,
        ):
            served = wire.writer.get_extra_info("ssl_object").getpeercert(True)
            assert served == ssl.PEM_cert_to_DER_cert(locked.certificate.read_text())


@pytest.mark.medium
@pytest.mark.parametrize(("between_nodes", "protocol"), [(BETWEEN_NODES, "SSL"), ({}, "PLAINTEXT")])
async def test_a_former_leader_forwards_reads_with_tls_if_the_nodes_use_it(tmp_path, made, between_nodes, protocol):
    given = {"listen": None, "listeners": "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0", "fsync": "never"}
    async with (
        three_nodes(tmp_path, auto_leader_rebalance_enable="false", **given, **between_nodes, **made.settings()) as up,
        await tls_wire(up[0].addresses["SSL"], trusting(made)) as wire,
    ):
        await create_topic(wire, "t")
        await until(lambda: all("t" in node.image.topics_by_name for node in up))
        for node_id in (1, 2):
            await roll(up, "t", node_id)
        await put(up, "t", b"secret")
        assert found_in(only_partition(await wire.ask(fetch("t", 0), 11))) == [(0, b"secret")]
        assert [each.port.protocol for each in up[1].listener.connections if each.is_from_gateway] == [protocol]


async def test_changed_files_are_picked_up_and_bad_ones_keep_the_old(tmp_path, made, monkeypatch, caplog):
    async def served():
        async with await tls_wire(node.addresses["SSL"], trusting(made)) as wire:
            return wire.writer.get_extra_info("peercert")["subject"][0][0][1]

    monkeypatch.setattr(encryption, "CHECK_S", 0.01)
    monkeypatch.setattr(encryption, "SETTLE_S", 0.01)
    new = issue(made, "new", subject="CN=new")
    async with (
        running_node(tmp_path / "data", **ONE_PORT, **made.settings()) as node,
        await tls_wire(node.addresses["SSL"], trusting(made)) as earlier,
    ):
        for content, cause in (
            (new.certificate.read_bytes()[:200], "cut off"),
            (new.certificate.read_bytes(), "match"),
        ):
            made.node.certificate.write_bytes(content)
            await until(lambda cause=cause: re.search(f"keeping the TLS files .*{cause}", caplog.text))
            assert await served() == "walrusmq-node"
        assert node.encryption.has_bad_files
        shutil.copy(new.key, made.node.key)
        await until(lambda: "is only valid until" in caplog.text)
        assert await served() == "new"
        assert not node.encryption.has_bad_files
        assert caplog.text.count("doesn't match") == 1
        assert (await earlier.ask(MetadataRequest(topics=[]), 12)).brokers


async def test_each_answer_names_the_nodes_by_the_listener_that_the_client_came_in_on(tmp_path, made):
    given = {
        "listeners": "SSL://127.0.0.1:0,INSIDE://127.0.0.1:0",
        "listener_security_protocol_map": "INSIDE:PLAINTEXT",
        **LONG_LEASES,  # a node without a lease names no leader
        "offsets_topic_num_partitions": 1,
    }
    async with three_nodes(
        tmp_path, fsync="never", advertised_listeners="INSIDE://inside:7", **given, **made.settings()
    ) as nodes:
        async with Admin(nodes[0].bootstrap_servers) as admin:
            await admin.create_topic("t", partitions=1)
        topic = nodes[0].image.topics_by_name["t"]
        leader = topic.partitions[0].open.leader
        asked = next(node for node in nodes if node.node_id != leader)
        for name in ("listen", "SSL", "INSIDE", "listen"):
            expected = {node.node_id: ("inside", 7) if name == "INSIDE" else node.addresses[name] for node in nodes}
            address = asked.addresses[name]
            opening = tls_wire(address, trusting(made)) if name == "SSL" else plain_wire(address)
            async with await opening as wire:
                brokers = (await wire.ask(MetadataRequest(topics=None), 12)).brokers
                assert {each.node_id: (each.host, each.port) for each in brokers} == expected
                brokers = (await wire.ask(DescribeClusterRequest(), 1)).brokers
                assert {each.broker_id: (each.host, each.port) for each in brokers} == expected
                found = await wire.ask(FindCoordinatorRequest(key="g"), 3)
                assert (found.host, found.port) == expected[found.node_id]
                (hint,) = (await wire.ask(produce("t", batch_of(b"x")), 10)).node_endpoints
                assert (hint.host, hint.port) == expected[leader]
                request = fetch("t", 0)
                request.topics[0].topic_id = topic.id
                (hint,) = (await wire.ask(request, 16)).node_endpoints
                assert (hint.host, hint.port) == expected[leader]


async def plain_wire(address):
    return Wire(*await asyncio.open_connection(*address))


@pytest.mark.medium
async def test_a_cluster_without_any_plaintext_port_copies_forwards_and_reports(tmp_path, made):
    def node_in(name, **more):
        given = made.settings() | ONE_PORT | {"data.dir": tmp_path / name, "gateway.listen": 0, "fsync": "never"}
        given |= {"ssl.client.auth": "required", "http.security.protocol": "SSL", "default.replication.factor": 2}
        return Node(
            Settings.load(given | {key.replace("_", "."): value for key, value in (BETWEEN_NODES | more).items()})
        )

    alice, value = trusting(made, made.clients["alice"]), bytes(range(256)) * 3000
    async with node_in("1") as one, node_in("2", join="{}:{}".format(*one.internal_address)) as two:
        assert list(one.addresses) == ["SSL"]
        async with Admin(f"localhost:{one.listen_address[1]}", ssl_context=alice) as admin:
            await admin.create_topic("t", partitions=2)
        async with await tls_wire(one.gateway_address, alice) as wire:
            for index in range(2):
                await put_batch(wire, batch_of(value), partition=index)
                assert found_in(only_partition(await wire.ask(fetch("t", 0, partition=index), 12))) == [(0, value)]
        assert set(one.gateway.upstreams.by_id) == {1, 2}
        assert two.cluster.counters.bytes_received > len(value)

        async with await tls_wire(one.http_address, alice) as page:
            page.writer.write(b"GET /metrics HTTP/1.0\r\n\r\n")
            assert f'expiry_timestamp_seconds{{file="{made.ca}"}}' in (await page.reader.read()).decode()
        await until(lambda: not one.monitoring.readiness.reasons())
        for variable in ("WALRUS_HTTP_LISTEN", "KAFKA_HTTP_LISTEN"):
            assert await health_check_of_image(one, variable) == b"ready\n"


async def health_check_of_image(node, variable="WALRUS_HTTP_LISTEN"):
    dockerfile = (Path(__file__).parents[2] / "Dockerfile").read_text().replace("\\\n", "")
    _, *words = json.loads(re.search(r"^HEALTHCHECK .*? CMD (.*)", dockerfile, re.MULTILINE)[1])
    environment = {variable: f"0.0.0.0:{node.http_address[1]}"}
    check = await asyncio.create_subprocess_exec(sys.executable, *words, env=environment, stdout=-1)
    output, _ = await check.communicate()
    assert check.returncode == 0
    return output


@pytest.mark.parametrize(
    ("mistake", "cause"),
    [
        ("other CA", "its certificate isn't accepted"),
        ("plaintext", "doesn't use TLS between nodes: set the same security.inter.broker.protocol"),
    ],
)
async def test_a_node_without_the_right_certificate_cant_join_and_is_told_why(tmp_path, made, caplog, mistake, cause):
    given = {
        "other CA": make_certificates(tmp_path / "other").settings(),
        "plaintext": {
            "security_inter_broker_protocol": "PLAINTEXT",
            "listeners": "PLAINTEXT://127.0.0.1:0",
            "listen": None,
        },
    }[mistake]

    async def join(address):
        async with running_node(tmp_path / "2", join=address, **made.settings() | BETWEEN_NODES | given):
            pass

    async with running_node(tmp_path / "1", **made.settings(), **BETWEEN_NODES) as one:
        joining = asyncio.create_task(join("{}:{}".format(*one.internal_address)))
        await until(lambda: re.search(cause, caplog.text) and one.cluster.counters.connections_refused["tls"])
        joining.cancel()
        await asyncio.wait([joining])
        assert list(one.image.nodes) == [1]


@asynccontextmanager
async def decrypting_relay(made, address):
    """The address of somebody with another certificate of the same CA, who passes everything on."""

    async def copy(reader, writer):
        try:
            while data := await reader.read(4096):
                writer.write(data)
        finally:
            writer.close()

    async def relay(reader, writer):
        async with await tls_wire(address, trusting(made, between)) as onward:
            await asyncio.gather(copy(reader, onward.writer), copy(onward.reader, writer), return_exceptions=True)

    between, serving = issue(made, "between"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(between.certificate, between.key)
    async with await asyncio.start_server(relay, "127.0.0.1", 0, ssl=serving) as server:
        yield server.sockets[0].getsockname()


@pytest.mark.medium
def test_the_secret_cant_be_relayed_if_nodes_have_tls_only_by_default(tmp_path, made):
    given = made.settings() | {"listen": None, "listeners": "SSL://127.0.0.1:0", "internal_listen": f"{OWN_ADDRESS}:0"}
    given["cluster_secret"] = BETWEEN_NODES["cluster_secret"]

    async def join_through_relay():
        async with (
            running_node(tmp_path / "1", **given) as one,
            decrypting_relay(made, one.internal_address) as relay,
            asyncio.timeout(10),
            running_node(tmp_path / "2", join="{}:{}".format(*relay), **given),
        ):
            pass

    with pytest.raises(JoinRefused, match=r"cluster\.secret .* doesn't match"):
        in_own_network(lambda: asyncio.run(join_through_relay()))


async def test_the_secret_cant_be_relayed_by_somebody_with_a_certificate_of_the_same_ca(tmp_path, made):
    given = made.settings() | BETWEEN_NODES
    async with running_node(tmp_path / "1", **given) as one, decrypting_relay(made, one.internal_address) as address:
        with pytest.raises(JoinRefused, match=r"cluster\.secret .* doesn't match"):
            async with asyncio.timeout(10), running_node(tmp_path / "2", join="{}:{}".format(*address), **given):
                pass


async def test_nor_can_a_link_of_the_gateway(tmp_path, made, caplog):
    given = (
        made.settings() | ONE_PORT | {"gateway_listen": 0, "authorizer": "standard", "super_users": "User:ANONYMOUS"}
    )
    async with running_node(tmp_path / "1", **given) as node, decrypting_relay(made, node.addresses["SSL"]) as address:
        async with await tls_wire(node.gateway_address, trusting(made)) as wire:
            await create_topic(wire, "t")
            await put_batch(wire, batch_of(b"x"))
            assert found_in(only_partition(await wire.ask(fetch("t", 0), 11))) == [(0, b"x")]
        node.gateway.upstreams._own_addresses["SSL:SSL"] = address
        async with await tls_wire(node.gateway_address, trusting(made)) as wire:
            assert only_partition(await wire.ask(fetch("t", 0), 11)).error_code != 0
        assert "doesn't confirm that this is a link from its gateway" in caplog.text


@pytest.mark.slow
async def test_a_founder_that_has_lost_its_folder_hears_of_its_cluster_through_tls(tmp_path, made, monkeypatch):
    given = made.settings() | BETWEEN_NODES | {"fsync": "never"}
    del given["cluster_secret"]
    async with three_nodes(tmp_path, **given) as (one, two, _):
        await one.stop()
        monkeypatch.setattr(founding, "TLS_WAIT_S", PATIENCE_S)  # the wait ends with the first call
        address = "{}:{}".format(*one.internal_address)
        async with running_node(tmp_path / "empty", internal_listen=address, **given) as new:
            assert new.cluster_id == two.cluster_id


@pytest.mark.parametrize("protocol", ["SSL", "SASL_SSL"])
async def test_a_gateway_asks_for_a_certificate_if_the_listener_that_it_follows_does(tmp_path, made, protocol):
    given = made.settings() | ONE_PORT | {"listeners": f"{protocol}://127.0.0.1:0", "gateway_listen": 0}
    own = f"listener.name.{protocol.lower()}.ssl"
    given |= {f"{own}.client.auth": "required", f"{own}.ca.location": given.pop("ssl.ca.location")}

    async def gets_in(node, pair=None):
        try:
            async with await tls_wire(node.gateway_address, trusting(made, pair)) as wire:
                return bool((await wire.ask(ApiVersionsRequest(), 0)).api_keys)
        except OSError, asyncio.IncompleteReadError:
            return False

    async with running_node(tmp_path / "data", **given) as node:
        assert (await gets_in(node), await gets_in(node, made.clients["alice"])) == (False, True)
    for choice in ({"listener.name.gateway.ssl.client.auth": "none"}, {"gateway.security.protocol": protocol}):
        async with running_node(tmp_path / "data", **given | choice) as node:
            assert await gets_in(node)


async def test_without_a_ca_a_node_trusts_a_renewed_certificate_but_no_other_key(tmp_path, made, monkeypatch):
    dialer = TlsDialer(Credentials(TlsOptions(str(made.node.certificate), str(made.node.key))))
    before = made.node.certificate.read_bytes()
    make_certificates(tmp_path / "tls", renew=True)
    assert made.node.certificate.read_bytes() != before

    class HangUp(asyncio.Protocol):
        def connection_made(self, transport):
            transport.abort()

    async with running_node(tmp_path / "renewed", **ONE_PORT, **files(made.node)) as node:
        await dialer.connect(HangUp(), *node.addresses["SSL"])

        expired = SimpleNamespace(not_after_s=1)  # no node would start with such a certificate
        monkeypatch.setattr("walrusmq.runtime.tls.handshakes.read_certificate", lambda _: expired)
        with pytest.raises(OSError, match="it has expired"):
            await dialer.connect(HangUp(), *node.addresses["SSL"])

        monkeypatch.setattr("walrusmq.runtime.tls.handshakes.read_certificate", lambda der: read_certificate(der[:9]))
        with pytest.raises(OSError, match="it can't be read"):
            await dialer.connect(HangUp(), *node.addresses["SSL"])

    async with running_node(tmp_path / "other", **ONE_PORT, **files(issue(made, "other"))) as node:
        with pytest.raises(OSError, match="it has another key"):
            await dialer.connect(HangUp(), *node.addresses["SSL"])
