"""The contexts that a port and a client get from their files, and the files that are refused."""

import ssl
from dataclasses import replace

import pytest
from cryptography.x509.oid import ExtendedKeyUsageOID
from support.nodes.tls import issue, restrict_ca, write_store

from walrusmq.certificates import make_certificates
from walrusmq.runtime.timing import clocks
from walrusmq.runtime.tls import credential_files
from walrusmq.runtime.tls.certificate import read_certificate
from walrusmq.runtime.tls.credential_files import BadCredentials, TlsOptions
from walrusmq.runtime.tls.credentials import client_context, load, own_refusal, with_present_cas

V2, V3 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    return make_certificates(tmp_path_factory.mktemp("tls"), clients=["ann"])


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    return make_certificates(tmp_path_factory.mktemp("other"), clients=["eve"])


def options_of(pair, **more):
    return TlsOptions(str(pair.certificate), str(pair.key), **more)


def der_of(path):
    return ssl.PEM_cert_to_DER_cert(path.read_text())


def admits(loaded, made, pair):
    client = client_context(str(made.ca), str(pair.certificate), str(pair.key), None)
    client.check_hostname = False
    return own_refusal(loaded.accepting, client) is None


@pytest.mark.parametrize(
    ("versions", "bounds"), [(("TLSv1.2",), (V2, V2)), (("TLSv1.3",), (V3, V3)), (("TLSv1.2", "TLSv1.3"), (V2, V3))]
)
def test_both_ends_keep_to_the_versions_and_neither_resumes_nor_renegotiates(made, versions, bounds):
    loaded = load(options_of(made.node, versions=versions))

    for context in (loaded.accepting, loaded.dialing):
        assert (context.minimum_version, context.maximum_version) == bounds
        assert ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_TICKET in context.options
    assert loaded.accepting.num_tickets == 0


def test_only_a_port_for_clients_trusts_its_own_certificate_without_its_ca(made, other):
    options = options_of(made.node, ca=str(other.ca), client_auth="required")
    pairs = (made.node, other.clients["eve"], made.clients["ann"])
    assert [admits(load(options), made, pair) for pair in pairs] == [True, True, False]

    with pytest.raises(BadCredentials, match="other nodes would refuse"):
        load(replace(options, is_for_nodes=True))


def test_a_chain_expires_with_its_first_link_and_the_cas_with_their_last(made, tmp_path):
    short, long = (issue(made, f"for {days} days", days=(-1, days)) for days in (1, 2))
    chain = tmp_path / "chain.pem"
    chain.write_bytes(long.certificate.read_bytes() + short.certificate.read_bytes())
    cas = tmp_path / "cas.pem"
    cas.write_bytes(chain.read_bytes())

    loaded = load(TlsOptions(str(chain), str(long.key), ca=str(cas)))
    ends_s = [read_certificate(der_of(pair.certificate)).not_after_s for pair in (short, long)]
    assert loaded.expiries_s == {str(chain): ends_s[0], str(cas): ends_s[1]}
    assert (loaded.own_certificate, loaded.has_own_ca) == (der_of(long.certificate), False)
    assert load(options_of(long, ca=str(made.ca))).has_own_ca


@pytest.mark.parametrize("check", [load, lambda options: client_context(None, options.certificate, options.key, None)])
def test_a_certificate_is_valid_from_its_first_second_to_its_last(made, monkeypatch, check):
    dates = read_certificate(der_of(made.node.certificate))
    monkeypatch.setattr(ssl.SSLContext, "load_default_certs", lambda _: None)  # hundreds of them

    for edge_s, step_s, reason in ((dates.not_before_s, -1, "isn't valid before"), (dates.not_after_s, 1, "expired")):
        monkeypatch.setattr(clocks, "wall_s", lambda now_s=edge_s: now_s)
        check(options_of(made.node))

        monkeypatch.setattr(clocks, "wall_s", lambda now_s=edge_s + step_s: now_s)
        with pytest.raises(BadCredentials, match=reason):
            check(options_of(made.node))


@pytest.mark.parametrize("is_store", [False, True])
def test_a_removed_ca_loses_its_trust_while_the_nodes_own_files_are_broken(made, other, tmp_path, is_store):
    own = issue(made, f"broken {is_store}", password=None if is_store else b"sesame")
    cas = tmp_path / "cas.pem"
    cas.write_bytes(made.ca.read_bytes() + other.ca.read_bytes())
    files = (
        (write_store(own.certificate, "sesame", pair=own), None) if is_store else (str(own.certificate), str(own.key))
    )
    options = TlsOptions(*files, key_password="sesame", ca=str(cas), client_auth="required")
    before = load(options)

    own.certificate.write_bytes(b"")
    own.key.write_bytes(b"")
    assert with_present_cas(options, before) is before

    cas.write_bytes(other.ca.read_bytes())
    after = with_present_cas(options, before)
    assert [admits(each, made, made.clients["ann"]) for each in (before, after)] == [True, False]
    assert admits(after, made, other.clients["eve"])
    assert after.fingerprint != before.fingerprint
    assert after.dialing is not before.dialing
    assert with_present_cas(options, after) is after

    restrict_ca(made, cas, ExtendedKeyUsageOID.SERVER_AUTH)
    assert with_present_cas(options, after).ca_without_clients == read_certificate(der_of(made.ca)).subject


def test_a_file_may_be_as_large_as_the_limit(made, monkeypatch):
    size_bytes = made.node.certificate.stat().st_size
    monkeypatch.setattr(credential_files, "MAX_FILE_BYTES", size_bytes)
    load(options_of(made.node))

    monkeypatch.setattr(credential_files, "MAX_FILE_BYTES", size_bytes - 1)
    with pytest.raises(BadCredentials, match="is it a PEM file"):
        load(options_of(made.node))


def test_a_clients_files_are_refused_with_the_cure(made, tmp_path):
    certificate, key = str(made.node.certificate), str(made.node.key)
    odd = tmp_path / "odd"

    for content, files, cure in (
        (b"", (None, None, key), "there is a key, but no certificate"),
        (b"", (None, certificate, None), "has no key: set ssl.key.location"),
        (b"", (None, certificate, certificate), "has no private key"),
        (b"\x30\x81\0", (None, certificate, str(odd)), "openssl pkey -inform DER .* node.key"),
        (b"\x30\x82\0", (str(odd), None, None), "openssl x509 -inform DER .* ca.pem"),
        (b"\x30\x80\2\1\3", (None, certificate, str(odd)), "is a keystore, which belongs in"),
        (b"-----BEGIN TRUSTED CERTIFICATE", (None, certificate, str(odd)), "has no private key"),
        (b"text", (str(odd), None, None), "it must be in PEM format"),
        (made.ca.read_bytes() + b"-----BEGIN", (str(odd), None, None), "cut off"),
    ):
        odd.write_bytes(content)
        with pytest.raises(BadCredentials, match=cure):
            client_context(*files, None)


def test_a_client_trusts_whatever_its_file_lists_even_without_a_root(made, other):
    accepting = load(options_of(made.node)).accepting
    clients = [
        client_context(str(path), None, None, None) for path in (made.node.certificate, other.ca, other.ca.parent)
    ]
    for client in clients:
        client.check_hostname = False

    assert [own_refusal(accepting, client) is None for client in clients] == [True, False, False]
