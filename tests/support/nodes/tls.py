"""Certificates that `make_certificates` would never make, and clients for ports with TLS."""

import asyncio
import ssl
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import pkcs12
from support.nodes.embedded import Wire

from walrusmq.certificates import KeyPair

PEM = serialization.Encoding.PEM


def issue(made, stem, *, subject="CN=odd", days=(-1, 1), password=None, usage=None):
    """A certificate of the same CA for localhost, valid between these days from now."""
    ca = x509.load_pem_x509_certificate(made.ca.read_bytes())
    ca_key = serialization.load_pem_private_key(made.ca.with_suffix(".key").read_bytes(), None)
    key, (start, end) = ec.generate_private_key(ec.SECP256R1()), (datetime.now(UTC) + timedelta(each) for each in days)
    name = x509.Name.from_rfc4514_string(subject) if isinstance(subject, str) else subject
    builder = x509.CertificateBuilder(ca.subject, name, key.public_key(), x509.random_serial_number(), start, end)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), False)
    builder = builder.add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(ca.public_key()), False)
    if usage is not None:
        builder = builder.add_extension(x509.ExtendedKeyUsage([usage]), False)
    pair = KeyPair(made.ca.with_name(f"{stem}.pem"), made.ca.with_name(f"{stem}.key"))
    pair.certificate.write_bytes(builder.sign(ca_key, hashes.SHA256()).public_bytes(PEM))
    lock = serialization.BestAvailableEncryption(password) if password else serialization.NoEncryption()
    pair.key.write_bytes(key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, lock))
    return pair


def restrict_ca(made, path, usage):
    """Write the same CA again, with an extended key usage."""
    ca = x509.load_pem_x509_certificate(made.ca.read_bytes())
    key = serialization.load_pem_private_key(made.ca.with_suffix(".key").read_bytes(), None)
    builder = x509.CertificateBuilder(
        ca.issuer, ca.subject, key.public_key(), ca.serial_number, ca.not_valid_before_utc, ca.not_valid_after_utc
    )
    for extension in ca.extensions:
        builder = builder.add_extension(extension.value, extension.critical)
    builder = builder.add_extension(x509.ExtendedKeyUsage([usage]), False)
    path.write_bytes(builder.sign(key, hashes.SHA256()).public_bytes(PEM))
    return path


def trusting(made, pair=None, version=None):
    """A client's context, with a certificate and for one version of TLS if these are given."""
    context = ssl.create_default_context(cafile=made.ca)
    if pair is not None:
        context.load_cert_chain(pair.certificate, pair.key)
    if version is not None:
        context.minimum_version = context.maximum_version = version
    return context


async def tls_wire(address, context):
    return Wire(*await asyncio.open_connection(*address, ssl=context, server_hostname="localhost", limit=1 << 27))


def write_store(path, password, *, pair=None, cas=()):
    """A PKCS #12 store with a key and its certificate, if they are given, and with the certificates of CAs."""
    key = pair and serialization.load_pem_private_key(pair.key.read_bytes(), None)
    own = pair and x509.load_pem_x509_certificate(pair.certificate.read_bytes())
    others = [x509.load_pem_x509_certificate(ca.read_bytes()) for ca in cas]

    lock = serialization.BestAvailableEncryption(password.encode())
    path.write_bytes(pkcs12.serialize_key_and_certificates(b"own", key, own, others, lock))
    return str(path)
