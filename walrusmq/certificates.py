"""Makes a CA, and certificates for the nodes and clients of a small cluster. Needs the ``certificates`` extra."""

import ipaddress
import os
import re
import tempfile
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any

from walrusmq._extras import the_extra
from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.timing import clocks

if TYPE_CHECKING:
    from cryptography import x509

__all__ = ["CertificateError", "Certificates", "KeyPair", "make_certificates"]

LOCAL_HOSTS = ("localhost", "127.0.0.1", "::1")
#: The longest validity that Apple's systems accept.
DEFAULT_DAYS = 825
MAX_DAYS = 36_500
CA_DAYS = 3650
#: Certificates become valid this long before they are issued, because another machine's clock may be behind.
BACKDATED = timedelta(hours=1)
NODE_NAME = "walrusmq-node"

#: A client's name becomes part of its file names. X.509 limits a name to 64 characters.
_CLIENT = re.compile(r"\w[\w.@-]{0,63}")
_HOST = re.compile(r"(\*\.)?[A-Za-z0-9_-]{1,63}(\.[A-Za-z0-9_-]{1,63})*")


class CertificateError(ValueError):
    """The certificates can't be made. The message says why."""


@dataclass(frozen=True, slots=True)
class KeyPair:
    """The PEM files of a certificate and of its key.

    Args:
        certificate: The certificate's path.
        key: The private key's path.
    """

    certificate: Path
    key: Path


@dataclass(frozen=True, slots=True)
class Certificates:
    """The files that `make_certificates` has made or kept.

    Args:
        ca: The certificate that nodes and clients must trust.
        node: The certificate and key that all nodes use.
        clients: Each client's certificate and key, by its name. The principal of ``alice`` is ``User:CN=alice``.
        written: The files that this call has created or replaced.
    """

    ca: Path
    node: KeyPair
    clients: dict[str, KeyPair]
    written: tuple[Path, ...]

    def settings(self) -> dict[str, str]:
        """The settings that give a node these files."""
        return {
            "ssl.certificate.location": str(self.node.certificate),
            "ssl.key.location": str(self.node.key),
            "ssl.ca.location": str(self.ca),
        }


def make_certificates(
    folder: str | os.PathLike[str],
    hosts: Iterable[str] | None = None,
    clients: Iterable[str] = (),
    *,
    days: int = DEFAULT_DAYS,
    renew: bool = False,
) -> Certificates:
    """Write what the folder lacks: a CA, one certificate for all nodes, and one for each client.

    An existing CA and existing keys are never replaced. Only the files' owner can read the keys.

    Raises CertificateError or OSError, and ImportError if the ``certificates`` extra isn't installed.

    Args:
        folder: Where the files are stored. It is created if it is missing.
        hosts: The names and IP addresses at which clients reach the nodes. The default is this machine's loopback. If
            the nodes' certificate lacks one of them, it is reissued for both the old and the new hosts.
        clients: The names of the clients that need a certificate.
        days: How long new certificates are valid.
        renew: Whether to reissue the certificates of the nodes and of ``clients`` even if they exist.
    """
    try:
        from cryptography import x509
    except ImportError as error:
        raise ImportError(f"making certificates needs {the_extra('certificates')}") from error

    if isinstance(hosts, str) or isinstance(clients, str):
        raise CertificateError("hosts and clients must be lists of names")
    if not 1 <= days <= MAX_DAYS:
        raise CertificateError(f"a certificate can be valid for 1 to {MAX_DAYS} days, not {days}")

    wanted = [_host_name(host) for host in hosts or ()]
    home = Path(folder).absolute()
    ca = _pair(home, "ca")
    node = _pair(home, "node")
    pairs = {name: _pair(home, f"client-{_client_name(name)}") for name in clients}

    home.mkdir(parents=True, exist_ok=True)
    issuer = _Issuer(ca, days, has_issued=node.certificate.exists())

    present = _hosts_of(node.certificate) if node.certificate.exists() else []
    names = list(dict.fromkeys(present + wanted)) or [_host_name(host) for host in LOCAL_HOSTS]
    if renew or names != present or not node.key.exists():
        issuer.issue(node, NODE_NAME, x509.SubjectAlternativeName(names))

    for name, pair in pairs.items():
        if renew or not (pair.certificate.exists() and pair.key.exists()):
            issuer.issue(pair, name, None)

    return Certificates(ca.certificate, node, pairs, tuple(issuer.written))


class _Issuer:
    """The CA of a folder."""

    def __init__(self, files: KeyPair, days: int, *, has_issued: bool) -> None:
        self.written: list[Path] = []
        self._files = files
        self._days = days
        if not files.certificate.exists():
            if has_issued:
                raise CertificateError(f"{files.certificate} is missing: put it back, or use an empty folder")
            self._found()

    def _found(self) -> None:
        from cryptography import x509

        key = self._key(self._files.key)
        name = _name(f"WalrusMQ CA {os.urandom(4).hex()}")
        builder = _builder(
            name, name, key, clocks.wall_datetime() + timedelta(days=max(CA_DAYS, self._days)), is_ca=True
        )
        identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key())
        self._sign(builder.add_extension(identifier, critical=False), key, self._files.certificate)

    def issue(self, pair: KeyPair, name: str, hosts: x509.SubjectAlternativeName | None) -> None:
        """Issue a client certificate. With ``hosts``, it is also a server certificate, because a node needs both."""
        from cryptography import x509
        from cryptography.x509.oid import ExtendedKeyUsageOID as Usage

        if not self._files.key.exists():
            raise CertificateError(f"{self._files.key} is missing: only the CA's key can sign a certificate")

        ca = _read_certificate(self._files.certificate)
        ca_key = self._key(self._files.key)
        if ca.public_key() != ca_key.public_key():
            raise CertificateError(f"{self._files.key} isn't the key of {self._files.certificate}")
        if ca.not_valid_after_utc < clocks.wall_datetime():
            raise CertificateError(f"the CA {self._files.certificate} has expired: make a new one in an empty folder")
        until = min(clocks.wall_datetime() + timedelta(days=self._days), ca.not_valid_after_utc)
        builder = _builder(_name(name), ca.subject, self._key(pair.key), until, is_ca=False)
        usages = [Usage.CLIENT_AUTH] if hosts is None else [Usage.SERVER_AUTH, Usage.CLIENT_AUTH]
        identifier = x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key())
        for extension in (x509.ExtendedKeyUsage(usages), identifier, hosts):
            if extension is not None:
                builder = builder.add_extension(extension, critical=False)
        self._sign(builder, ca_key, pair.certificate)

    def _key(self, path: Path) -> Any:
        """Load the key from this file. If the file is missing, generate a key first."""
        from cryptography.hazmat.primitives import serialization
        from cryptography.hazmat.primitives.asymmetric import ec

        if not path.exists():
            key = ec.generate_private_key(ec.SECP256R1())
            form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
            self._write(path, key.private_bytes(*form), 0o600)
        try:
            return serialization.load_pem_private_key(shared_files.read_bytes(path), None)
        except TypeError, ValueError:
            raise CertificateError(f"{path} isn't a private key in PEM format without a password") from None

    def _sign(self, builder: x509.CertificateBuilder, key: Any, path: Path) -> None:
        from cryptography.hazmat.primitives import hashes, serialization

        self._write(path, builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM), 0o644)

    def _write(self, path: Path, content: bytes, mode: int) -> None:
        """Write a file atomically. Only the owner can read it until it is complete and has its mode."""
        descriptor, aside = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
        try:
            with open(descriptor, "wb") as file:
                file.write(content)
                file.flush()
                os.chmod(aside, mode)
                os.fsync(descriptor)
            shared_files.replace(aside, path)
        except BaseException:
            shared_files.remove(aside)
            raise
        self.written.append(path)


def _builder(
    subject: x509.Name, issuer: x509.Name, key: Any, until: datetime, *, is_ca: bool
) -> x509.CertificateBuilder:
    from cryptography import x509

    usage = x509.KeyUsage(
        digital_signature=not is_ca, key_cert_sign=is_ca, crl_sign=is_ca, content_commitment=False,
        key_encipherment=False, data_encipherment=False, key_agreement=False, encipher_only=False, decipher_only=False,
    )  # fmt: skip
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(clocks.wall_datetime() - BACKDATED)
        .not_valid_after(until)
        .add_extension(x509.BasicConstraints(ca=is_ca, path_length=0 if is_ca else None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _pair(folder: Path, stem: str) -> KeyPair:
    return KeyPair(folder / f"{stem}.pem", folder / f"{stem}.key")


def _name(common_name: str) -> x509.Name:
    from cryptography import x509

    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, common_name)])


def _client_name(name: str) -> str:
    if not _CLIENT.fullmatch(name) or len(name.encode()) > 64 or name == NODE_NAME:
        raise CertificateError(f"{name[:80]!r} can't be a client's name: use up to 64 letters, digits and . _ - @")
    return name


def _host_name(host: str) -> x509.GeneralName:
    from cryptography import x509

    try:
        address = ipaddress.ip_address(host.removeprefix("[").removesuffix("]"))
    except ValueError:
        if len(host) > 253 or not _HOST.fullmatch(host):
            raise CertificateError(f"{host[:80]!r} isn't a host name or an IP address (without a port)") from None
        return x509.DNSName(host.lower())
    if address.is_unspecified:
        raise CertificateError(f"no client connects to {host}: name the addresses that clients use")
    return x509.IPAddress(address)


def _read_certificate(path: Path) -> x509.Certificate:
    from cryptography import x509

    try:
        return x509.load_pem_x509_certificate(shared_files.read_bytes(path))
    except ValueError:
        raise CertificateError(f"{path} isn't a certificate in PEM format: remove it, or use another folder") from None


def _hosts_of(path: Path) -> list[x509.GeneralName]:
    from cryptography import x509

    values = (extension.value for extension in _read_certificate(path).extensions)
    return [name for value in values if isinstance(value, x509.SubjectAlternativeName) for name in value]
