"""Beyond loopback, a node's other ports use TLS if its listeners do. The nodes run in a network of their own."""

import asyncio
import inspect
import ssl
import urllib.error
import urllib.request
from base64 import b64encode
from contextlib import AsyncExitStack
from functools import wraps

import pytest
from cryptography.x509 import ExtendedKeyUsageOID
from support.external.namespaces import OWN_ADDRESS, in_own_network
from support.nodes.tls import issue, trusting
from support.timing.long_leases import LONG_LEASES
from support.waiting import until

from walrusmq.broker.node import Node
from walrusmq.broker.settings import Settings
from walrusmq.certificates import make_certificates

pytestmark = pytest.mark.medium


def beyond_loopback(test):
    @wraps(test)
    def run(**fixtures):
        in_own_network(lambda: asyncio.run(test(**fixtures)))

    del run.__wrapped__  # or pytest would take it for a coroutine
    run.__signature__ = inspect.signature(test)
    return run


@pytest.fixture
def made(tmp_path):
    return make_certificates(tmp_path / "certs", hosts=[OWN_ADDRESS, "127.0.0.1"])


def node_with_tls(made, number=1, **given):
    """Node 1 has the ports 1092 to 1094."""
    usual = {
        "data.dir": made.ca.parents[1] / str(number),
        "listeners": f"SASL_SSL://{OWN_ADDRESS}:{number}092",
        "internal.listen": f"{OWN_ADDRESS}:{number}093",
        "cluster.secret": "the secret of this test",
        "first.user": "ada",
        "first.password": "secret",
        "fsync": "never",
        **({"join": f"{OWN_ADDRESS}:1093"} if number > 1 else {}),
        **made.settings(),
    }
    named = usual | {name.replace("_", "."): value for name, value in (LONG_LEASES | given).items()}
    return Node(Settings.load({name: value for name, value in named.items() if value is not None}))


async def working_schemes(made, address, path):
    def works(scheme):
        login = {"Authorization": f"Basic {b64encode(b'ada:secret').decode()}"}
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=trusting(made))
        request = urllib.request.Request(f"{scheme}://{address}{path}", headers=login)
        try:
            with urllib.request.build_opener(*handlers).open(request, timeout=20):
                return True
        except urllib.error.HTTPError as error:
            error.close()
        except urllib.error.URLError as error:
            if not isinstance(error.reason, ssl.SSLError | ConnectionError):
                raise
        return False

    return [scheme for scheme in ("http", "https") if await asyncio.to_thread(works, scheme)]


def links_without_tls(node):
    transport = node.cluster._multi_node.peers.transport
    return [each for each in (*transport._dialed, *transport._acceptor.connections) if each.is_plaintext]


@pytest.mark.parametrize(
    ("given", "of_page", "of_registry"),
    [
        ({}, ["http"], ["https"]),
        ({"http_listen": f"{OWN_ADDRESS}:1094"}, ["https"], ["https"]),
        ({"http_listen": f"{OWN_ADDRESS}:1094", "http_security_protocol": "PLAINTEXT"}, ["http"], ["http"]),
        ({"listeners": f"SASL_SSL://{OWN_ADDRESS}:1092,PLAINTEXT://127.0.0.1:1099"}, ["http"], ["https"]),
        ({"listeners": f"SASL_SSL://{OWN_ADDRESS}:1092,PLAINTEXT://{OWN_ADDRESS}:1099"}, ["http"], []),
        ({"listeners": f"SASL_PLAINTEXT://{OWN_ADDRESS}:1092"}, ["http"], ["http"]),
    ],
)
@beyond_loopback
async def test_a_password_crosses_the_network_in_clear_text_only_if_a_setting_says_so(
    made, given, of_page, of_registry
):
    async with node_with_tls(made, schema_registry=True, **given) as node:
        assert await working_schemes(made, node.settings.http_listen, "/metrics") == of_page
        assert await working_schemes(made, node.registry.port.address, "/subjects") == of_registry
        assert node.registry.port.url.startswith("https") == (of_registry == ["https"])


@beyond_loopback
async def test_nodes_use_tls_with_any_certificates_and_admit_only_those_with_tls_and_the_secret(made, caplog):
    def own_files(number):
        pair = issue(made, f"own-{number}", usage=ExtendedKeyUsageOID.SERVER_AUTH)
        files = {"ssl.certificate.location": pair.certificate, "ssl.key.location": pair.key}
        return dict.fromkeys(made.settings()) | {f"listener.name.sasl-ssl.{name}": path for name, path in files.items()}

    async with node_with_tls(made, **own_files(1)) as one, node_with_tls(made, 2, **own_files(2)) as two:
        assert not links_without_tls(one) + links_without_tls(two)

        with pytest.raises(Exception, match=r"cluster\.secret"):
            await node_with_tls(made, 3, cluster_secret="the secret of a stranger").start()

        joining = asyncio.create_task(node_with_tls(made, 4, security_inter_broker_protocol="PLAINTEXT").start())
        await until(lambda: "it doesn't speak TLS" in caplog.text)
        joining.cancel()
        await asyncio.gather(joining, return_exceptions=True)
        assert list(one.image.nodes) == [1, 2]


@pytest.mark.parametrize("held", [None, 10])
@beyond_loopback
async def test_a_cluster_changes_over_one_node_at_a_time_and_then_insists_unless_it_may_be_rolled_back(made, held):
    async with AsyncExitStack() as stack:
        nodes = [
            await stack.enter_async_context(
                node_with_tls(made, number, security_inter_broker_protocol="PLAINTEXT", feature_level_max=held)
            )
            for number in (1, 2, 3)
        ]
        await until(lambda: all(len(node.log.configuration.voters) == 3 for node in nodes))
        assert all(map(links_without_tls, nodes))

        for index in range(3):
            await nodes[index].stop()
            nodes[index] = await stack.enter_async_context(node_with_tls(made, index + 1, feature_level_max=held))

        await until(lambda: not any(map(links_without_tls, nodes)))
        await until(lambda: all(node.image.applied_index == nodes[2].image.applied_index for node in nodes))
        await until(lambda: {node.encryption.between_nodes.allows_plaintext for node in nodes} == {bool(held)})
        assert [bool(port.advice) for port in nodes[0]._describe_ports()] == [False, False, bool(held)]
        await asyncio.gather(*(node.kill() for node in nodes))
