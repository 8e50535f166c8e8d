"""PKCS #12 keystores and truststores, as Kafka's set-ups have them."""

import re
import shutil
import subprocess
import tempfile
import warnings
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import dsa
from cryptography.hazmat.primitives.serialization import pkcs12
from cryptography.utils import CryptographyDeprecationWarning
from support.nodes.tls import issue, trusting, write_store

from walrusmq.broker.node import Node
from walrusmq.broker.server.encryption import Encryption
from walrusmq.broker.settings import Settings
from walrusmq.certificates import make_certificates
from walrusmq.cli.connecting.client_properties import read_client_properties
from walrusmq.cli.connecting.credentials import tls_context_of
from walrusmq.client import Admin
from walrusmq.kafka_images.settings import protection
from walrusmq.runtime.tls import credentials, key_loading, keystores
from walrusmq.runtime.tls.credential_files import BadCredentials, TlsOptions
from walrusmq.runtime.tls.credentials import load, own_refusal, with_present_cas

FROM_FILES = {
    "KAFKA_SSL_KEYSTORE_FILENAME": "keys.jks",
    "KAFKA_SSL_KEYSTORE_CREDENTIALS": "keys",
    "KAFKA_SSL_TRUSTSTORE_FILENAME": "trust.jks",
    "KAFKA_SSL_TRUSTSTORE_CREDENTIALS": "trust",
}
OF_ONE_LISTENER = {
    "KAFKA_LISTENER_NAME_SSL_SSL_KEYSTORE_LOCATION": "keys.jks",
    "KAFKA_LISTENER_NAME_SSL_SSL_KEYSTORE_PASSWORD": "sesame",
    "KAFKA_LISTENER_NAME_SSL_SSL_TRUSTSTORE_LOCATION": "trust.jks",
    "KAFKA_SSL_TRUSTSTORE_PASSWORD": "barley",
}


@pytest.fixture(autouse=True)
def made(tmp_path, monkeypatch):
    made = make_certificates(tmp_path / "tls", clients=["alice"])
    write_store(tmp_path / "keys.jks", "sesame", pair=made.node, cas=[made.ca])
    write_store(tmp_path / "trust.jks", "barley", cas=[made.ca])
    monkeypatch.chdir(tmp_path)
    return made


def admits(loaded, context):
    context.check_hostname = False
    return own_refusal(loaded.accepting, context) is None


@pytest.mark.parametrize("stores", [FROM_FILES, OF_ONE_LISTENER])
async def test_a_node_and_a_command_read_their_stores_whatever_the_names(stores, made, tmp_path, monkeypatch):
    monkeypatch.setattr(protection, "SECRETS_FOLDER", str(tmp_path))
    (tmp_path / "keys").write_text("sesame\n")
    (tmp_path / "trust").write_text("barley\n")
    variables = {
        "WALRUS_KAFKA_VARIABLES": "true",
        "KAFKA_LISTENERS": "SSL://127.0.0.1:0",
        "KAFKA_SSL_CLIENT_AUTH": "required",
    }

    write_store(tmp_path / "alice", "wheat", pair=made.clients["alice"])
    (tmp_path / "client").write_text(
        "ssl.keystore.location=alice\nssl.keystore.password=wheat\n"
        "ssl.truststore.location=trust.jks\nssl.truststore.password=barley\n"
    )
    context = tls_context_of(read_client_properties("client"))

    async with (
        Node(Settings.load({"data.dir": tmp_path / "data"}, variables | stores)) as node,
        Admin(node.bootstrap_servers, ssl_context=context) as admin,
    ):
        assert await admin.list_topics() == []


def test_only_the_cas_that_a_truststore_has_now_are_trusted(made, tmp_path):
    options = TlsOptions("keys.jks", None, "sesame", "trust.jks", "required", ca_password="barley")
    alice = trusting(made, made.clients["alice"])
    loaded = load(options)
    assert admits(loaded, alice)

    write_store(tmp_path / "trust.jks", "barley", pair=made.node, cas=[made.ca])  # the CA is only in a key's chain
    assert not admits(with_present_cas(options, loaded), alice)


def test_a_keystores_key_goes_through_no_file(monkeypatch):
    monkeypatch.setattr(key_loading, "IN_MEMORY", "missing")
    monkeypatch.setattr(tempfile, "tempdir", "missing")
    assert load(TlsOptions("keys.jks", key_password="sesame")).own_certificate


def test_a_system_without_paths_for_pipes_refuses_a_keystore(monkeypatch):
    monkeypatch.setattr(key_loading, "DESCRIPTORS", "missing")
    with pytest.raises(BadCredentials, match="openssl pkcs12"):
        load(TlsOptions("keys.jks", key_password="sesame"))


@pytest.mark.parametrize(
    ("options", "cause"),
    [
        (TlsOptions("keys.jks"), "ssl.key.password .* is missing"),
        (TlsOptions("keys.jks", key_password="barley"), "ssl.key.password .* is wrong"),
        (TlsOptions("keys.jks", key_password="a\0"), "NUL"),
        (TlsOptions("trust.jks", key_password="barley"), "is it a truststore"),
        (TlsOptions("keys.jks", key_password="sesame", ca="trust.jks"), "ssl.ca.password .* is missing"),
    ],
)
def test_a_store_that_cannot_be_opened_is_refused_with_the_cause(options, cause):
    with pytest.raises(BadCredentials, match=cause):
        load(options)


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("keytool") is None, reason="needs Java's keytool")
def test_the_advice_on_a_real_jks_file_works_when_followed():
    create = "keytool -genkeypair -keyalg EC -dname CN=node -storetype JKS -keystore old.jks"
    subprocess.run([*create.split(), "-storepass", "sesame", "-keypass", "sesame"], check=True)
    options = TlsOptions("old.jks", key_password="sesame")
    with pytest.raises(BadCredentials, match="JKS") as refusal:
        load(options)

    (command,) = re.findall("`(.*)`", str(refusal.value))
    subprocess.run(command, shell=True, input=b"sesame\n" * 3, check=True)
    Path("store.p12").replace("old.jks")
    assert load(options).own_certificate


@pytest.mark.parametrize(
    ("more", "is_used"),
    [
        ({}, True),
        ({"KAFKA_SSL_TRUSTSTORE_PASSWORD": "wrong"}, False),
        ({"KAFKA_SSL_TRUSTSTORE_CREDENTIALS": "missing"}, False),
        ({"KAFKA_LISTENER_NAME_SSL_SSL_TRUSTSTORE_LOCATION": "missing"}, False),
    ],
)
async def test_without_client_certificates_a_truststore_is_used_if_it_opens(more, is_used):
    variables = {"WALRUS_KAFKA_VARIABLES": "true", "KAFKA_LISTENERS": "SSL://127.0.0.1:0"}
    settings = Settings.load({}, variables | OF_ONE_LISTENER | more)
    encryption = Encryption(settings)
    encryption.start()
    await encryption.stop()

    assert encryption.for_clients["SSL"].loaded.has_own_ca == is_used
    assert any("isn't used" in line for _, line in settings.notes) != is_used


@pytest.mark.slow
@pytest.mark.skipif(not all(map(shutil.which, ("keytool", "openssl"))), reason="needs keytool and openssl")
def test_a_named_ca_beside_a_key_is_trusted_with_a_warning_until_keytool_has_imported_it(made, caplog):
    export = "openssl pkcs12 -export -in tls/node.pem -inkey tls/node.key -certfile tls/ca.pem -name node -caname root"
    subprocess.run([*export.split(), "-out", "both.p12", "-passout", "pass:barley"], check=True)
    options = TlsOptions("keys.jks", None, "sesame", "both.p12", "required", ca_password="barley")
    alice = trusting(made, made.clients["alice"])
    assert admits(load(options), alice)
    assert "Java would trust only" in caplog.text

    caplog.clear()
    trust = "keytool -importcert -noprompt -alias ca -file tls/ca.pem -keystore both.p12 -storepass barley"
    subprocess.run(trust.split(), check=True)
    assert admits(load(options), alice)
    assert not caplog.text


@pytest.mark.slow
@pytest.mark.filterwarnings("error")
@pytest.mark.skipif(shutil.which("keytool") is None, reason="needs Java's keytool")
def test_a_dsa_key_is_not_blamed_on_the_password_and_the_advice_works():
    def load_new(algorithm):
        create = f"keytool -genkeypair -keyalg {algorithm} -dname CN=node -keystore {algorithm}.p12 -storepass sesame"
        subprocess.run(create.split(), check=True)
        return load(TlsOptions(f"{algorithm}.p12", key_password="sesame"))

    with pytest.raises(BadCredentials, match=r"DSA.* -keyalg RSA"):
        load_new("DSA")
    assert load_new("RSA").own_certificate


def certificate_in(path):
    return x509.load_pem_x509_certificate(path.read_bytes())


def test_a_file_of_cas_lasts_until_its_last_one_expires(made):
    expired = issue(made, "expired", days=(-9, -1)).certificate
    future = issue(made, "future", days=(1, 9)).certificate
    with pytest.raises(BadCredentials, match="expired"):
        credentials.check_authorities(str(expired), None)

    Path("both.pem").write_bytes(expired.read_bytes() + future.read_bytes())
    credentials.check_authorities("both.pem", None)
    loaded = load(TlsOptions("keys.jks", None, "sesame", "both.pem"))
    assert loaded.expiries_s["both.pem"] == certificate_in(future).not_valid_after_utc.timestamp()


@pytest.mark.parametrize(
    ("alias", "password", "is_trusted", "is_warned"),
    [
        (b"root", "pw", True, True),
        (b"root", None, True, False),
        (b"CN=root", "pw", False, False),
        (None, "pw", False, False),
    ],
)
def test_a_ca_beside_a_key_is_trusted_only_under_an_alias(made, caplog, alias, password, is_trusted, is_warned):
    key = serialization.load_pem_private_key(made.node.key.read_bytes(), None)
    own = certificate_in(made.node.certificate)
    ca = certificate_in(made.ca)
    lock = serialization.BestAvailableEncryption(password.encode()) if password else serialization.NoEncryption()
    store = pkcs12.serialize_key_and_certificates(b"own", key, own, [pkcs12.PKCS12Certificate(ca, alias)], lock)

    trusted = x509.load_pem_x509_certificates(keystores.trusted_certificates("both.p12", store, password))
    assert trusted == ([own, ca] if is_trusted else [own])
    assert ("the named CAs in both.p12 are trusted" in caplog.text) == is_warned


def test_only_a_store_with_encrypted_certificates_before_its_key_counts_as_openssls():
    certificates, key = keystores._ENCRYPTED_DATA, keystores._KEY_BAG
    stores = [certificates + key, key + certificates, key, certificates]
    assert list(map(keystores._is_from_openssl, stores)) == [True, False, False, False]


@pytest.mark.filterwarnings("ignore:DSA is deprecated")
def test_a_readable_dsa_key_is_refused_with_advice(made):
    key = dsa.generate_private_key(1024)
    model = certificate_in(made.node.certificate)
    dates = model.not_valid_before_utc, model.not_valid_after_utc
    own = x509.CertificateBuilder(model.subject, model.subject, key.public_key(), 1, *dates).sign(key, hashes.SHA256())
    store = pkcs12.serialize_key_and_certificates(b"own", key, own, None, serialization.NoEncryption())

    with pytest.raises(keystores.BadStore, match=r"has a DSA key.* -keyalg RSA"):
        keystores.key_and_chain(store, None, "new")


@pytest.mark.filterwarnings("error")
def test_an_odd_certificate_causes_no_warning_and_is_not_blamed_on_the_password(monkeypatch):
    def complain(*_):
        warnings.warn("Parsed a serial number which wasn't positive", CryptographyDeprecationWarning, stacklevel=1)
        raise ValueError('error parsing asn1 value: ParseError { location: ["Certificate::tbs_cert"] }')

    monkeypatch.setattr(pkcs12, "load_pkcs12", complain)
    with pytest.raises(BadCredentials, match="has a certificate that can't be read"):
        credentials.check_authorities("trust.jks", "barley")
