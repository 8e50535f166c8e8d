"""Broker addresses in the forms that people and tools write."""

import ssl

import pytest

from walrusmq.client import Admin, Consumer, Producer
from walrusmq.client.addresses import parse_addresses, plain_addresses


@pytest.mark.parametrize(
    ("given", "meant"),
    [
        ("PLAINTEXT://a:1", [("a", 1)]),
        ("kafka://a/", [("a", 9092)]),
        ("'PLAINTEXT_HOST://a:1'", [("a", 1)]),
        (" a:1 , b:2,\r\n", [("a", 1), ("b", 2)]),
        ("a:1 b:2", [("a", 1), ("b", 2)]),
        (["a:1,", "SSL://b:2"], [("a", 1), ("b", 2)]),
        ("a:65535,[fe80::1%eth0]", [("a", 65535), ("fe80::1%eth0", 9092)]),
        (":1,2", [("127.0.0.1", 1), ("127.0.0.1", 2)]),
        ("::1,[::1],[::1]:1,::1:2", [("::1", 9092), ("::1", 9092), ("::1", 1), ("::1", 2)]),
    ],
)
def test_usual_forms_are_understood(given, meant) -> None:
    assert [(each.host, each.port) for each in parse_addresses(given)] == meant


@pytest.mark.parametrize(
    "given",
    [
        "",
        ",",
        [],
        "a: 1",
        "a b",
        "a:1;b:2",
        "a:1/x",
        "kafka://",
        "a:" + "9" * 5000,
        "a:0",
        "a:65536",
        "a/b://c:1",
        "a=b:1",
    ],
)
def test_other_forms_are_refused(given) -> None:
    with pytest.raises(ValueError, match="isn't an address like"):
        parse_addresses(given)


@pytest.mark.parametrize("given", [None, b"a:1", [("a", 1)], {"bootstrap.servers": "a:1"}])
def test_other_types_are_refused(given) -> None:
    with pytest.raises(TypeError, match="must be an address like"):
        parse_addresses(given)


def test_a_password_in_an_address_is_not_repeated() -> None:
    with pytest.raises(ValueError, match="give only host:port") as raised:
        parse_addresses("kafka://me:secret@a:1")
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize("client", [Admin, Consumer, Producer])
def test_a_scheme_that_asks_for_security_never_connects_without_it(client) -> None:
    with pytest.raises(ValueError, match="needs TLS: pass ssl_context"):
        client("SASL_SSL://a:1", sasl_plain_username="me", sasl_plain_password="secret")
    with pytest.raises(ValueError, match="needs a login"):
        client("SASL_SSL://a:1", ssl_context=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))


def test_a_tool_without_security_takes_only_plain_addresses() -> None:
    assert plain_addresses("PLAINTEXT://[::1]:1, 2") == "[::1]:1,127.0.0.1:2"
    for scheme in ("SSL", "SASL_PLAINTEXT", "kafka+tls"):
        with pytest.raises(ValueError, match="needs TLS or a login") as raised:
            plain_addresses(f"a:1,{scheme}://b")
        assert str(raised.value).startswith(f"{scheme}://b:9092 ")
