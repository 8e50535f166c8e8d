"""What a node says about who gets in at each of its ports. No port is opened here."""

import pytest

from walrusmq.broker.assembly.port_security import HTTP, INTERNAL, REGISTRY, describe_ports, report_open_ports
from walrusmq.broker.settings import Settings
from walrusmq.protocol.messages.describe_cluster import Exposure

ANYWHERE = "0.0.0.0:9"
LOGINS = {"listeners": f"SASL_PLAINTEXT://{ANYWHERE}"}
CERTIFICATES = {"listeners": f"SSL://{ANYWHERE}", "ssl.client.auth": "required"}
BOTH = {"listeners": f"SASL_SSL://{ANYWHERE}", "listener.name.sasl_ssl.ssl.client.auth": "required"}
ACLS = {"authorizer": "standard"}
HTTPS = {"http.security.protocol": "SSL"}
OPEN_HTTP = {HTTP: "0.0.0.0:8"}
PLAIN_HTTP = {"http.security.protocol": "PLAINTEXT"}
OPEN_INTERNAL = {INTERNAL: "0.0.0.0:7"}
NODES_TLS = {"security.inter.broker.protocol": "SSL"}
ANONYMOUS = "anybody who reaches it, with the rights of User:ANONYMOUS"
NOBODY = "nobody, since certificates need http.security.protocol=SSL"
NONE, MACHINE, TRAFFIC, NETWORK = Exposure.NONE, Exposure.MACHINE, Exposure.TRAFFIC, Exposure.NETWORK


def ports(given, *, needs_secret=True):
    bound = {REGISTRY: ("0.0.0.0", 6), HTTP: ("127.0.0.1", 1234)}
    settings = Settings.load(given, environ={})
    needs_node_tls = settings.has_node_tls and not settings.allow_plaintext_nodes
    return describe_ports(settings, bound, needs_secret=needs_secret, needs_node_tls=needs_node_tls)


@pytest.mark.parametrize(
    ("given", "name", "who", "exposure", "has_advice"),
    [
        ({}, "listen", "any user of its machine", MACHINE, False),
        ({"listen": ANYWHERE} | ACLS, "listen", ANONYMOUS, NETWORK, True),
        (LOGINS, "SASL_PLAINTEXT", "whoever has a login, without TLS", TRAFFIC, True),
        ({"listeners": f"SASL_SSL://{ANYWHERE}"}, "SASL_SSL", "whoever has a login", NONE, False),
        (CERTIFICATES, "SSL", "whoever has a certificate", NONE, False),
        ({}, HTTP, "any user of its machine, to names and metrics, and on its machine to records", MACHINE, False),
        (ACLS | OPEN_HTTP, HTTP, ANONYMOUS, NETWORK, False),
        (LOGINS | OPEN_HTTP, HTTP, "whoever has a login, without TLS", TRAFFIC, True),
        (LOGINS | OPEN_HTTP | HTTPS, HTTP, "whoever has a login", NONE, False),
        (CERTIFICATES, HTTP, NOBODY, NONE, False),
        (
            CERTIFICATES | OPEN_HTTP | HTTPS, HTTP,
            "anybody who reaches it, to the node's own metrics; to all else whoever has a certificate", NETWORK, True,
        ),
        (CERTIFICATES | OPEN_HTTP | BOTH | PLAIN_HTTP, HTTP, NOBODY, NONE, False),
        (CERTIFICATES | OPEN_HTTP | BOTH | HTTPS, HTTP, "whoever has a certificate and a login", NONE, False),
        (LOGINS, HTTP, "whoever has a login", NONE, False),
        (LOGINS | {"gateway.listen": "127.0.0.1:5"}, "gateway.listen", "whoever has a login", NONE, False),
        (ACLS, REGISTRY, ANONYMOUS, NETWORK, False),
        (LOGINS, REGISTRY, "whoever has a login, without TLS", TRAFFIC, True),
        (LOGINS | HTTPS, REGISTRY, "whoever has a login", NONE, False),
        (CERTIFICATES | PLAIN_HTTP, REGISTRY, NOBODY, NONE, False),
        (CERTIFICATES | HTTPS, REGISTRY, "whoever has a certificate", NONE, False),
    ],
)  # fmt: skip
def test_each_port_says_whom_it_lets_in(given, name, who, exposure, has_advice):
    (port,) = (port for port in ports(given) if port.name == name)
    assert (port.who, port.exposure, bool(port.advice)) == (who, exposure, has_advice)


@pytest.mark.parametrize(
    ("given", "needs_secret", "who", "has_advice"),
    [
        ({}, False, "anybody who reaches it, as a node", False),
        (LOGINS, False, "anybody who reaches it, as a node", True),
        (LOGINS, True, "whoever has the file cluster.secret in the data folder, without TLS", True),
        (LOGINS | NODES_TLS, False, "whoever has a certificate", False),
        (LOGINS | NODES_TLS | {"allow.plaintext.nodes": "true"}, False, "anybody who reaches it, as a node", True),
    ],
)
def test_the_port_for_nodes_gets_advice_only_on_a_protected_node(given, needs_secret, who, has_advice):
    (port,) = (port for port in ports(given | OPEN_INTERNAL, needs_secret=needs_secret) if port.name == INTERNAL)
    assert (port.who, bool(port.advice)) == (who, has_advice)


def test_the_log_names_a_page_that_is_open_beside_certificates_by_its_real_address(caplog):
    report_open_ports(ports(CERTIFICATES | OPEN_HTTP, needs_secret=False))
    assert [line.partition(" lets in")[0] for line in caplog.messages] == ["http.listen (127.0.0.1:1234)"]


def test_ports_that_need_a_login_get_no_warning_in_the_log_even_without_tls(caplog):
    report_open_ports(ports(LOGINS | OPEN_HTTP))
    assert caplog.messages == []
