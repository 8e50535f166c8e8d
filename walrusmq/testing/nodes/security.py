"""The users, TLS and ACLs of a broker or cluster, and the configuration that each client library needs for them."""

import re
import threading
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from walrusmq.broker.metadata.users import DeleteCredential, setting
from walrusmq.protocol.scram import Credential, ScramMechanism
from walrusmq.testing.arguments import checked_acls, checked_password, checked_users
from walrusmq.testing.nodes.disk import TemporaryFolder
from walrusmq.testing.results import TlsFiles

if TYPE_CHECKING:
    from walrusmq.broker.node import Node
    from walrusmq.certificates import Certificates, KeyPair
    from walrusmq.protocol.acls import Acl

__tracebackhide__ = True

#: The name of the kit's own listener, which lets ``send`` work regardless of the test's users and ACLs.
OWN_LISTENER = "TESTING"
OWN_PRINCIPAL = "User:walrusmq-testing"
MECHANISMS = ("SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN")
LIBRARIES = ("confluent-kafka", "kafka-python", "aiokafka", "walrusmq", "java")
#: Other names of the libraries.
ALIASES = {"confluent": "confluent-kafka", "librdkafka": "confluent-kafka", "kafka": "kafka-python"}


class Security:
    """Has the users, certificates and rules that all nodes of a cluster share."""

    def __init__(
        self, users: Mapping[str, str] | None = None, tls: bool = False, acls: Iterable[Acl | list[Acl]] | None = None
    ) -> None:
        self.passwords = checked_users(users) or {}
        self._first_users = dict(self.passwords)
        self._acls = checked_acls(acls)
        self._has_logins = users is not None
        self._has_tls = tls

        self.is_on = self._has_logins or tls or acls is not None
        transport = "SSL" if tls else "PLAINTEXT"
        self.protocol = f"SASL_{transport}" if self._has_logins else transport

        self._folder: TemporaryFolder | None = None
        self._open_hosts = 0
        self._lock = threading.Lock()

    def open(self) -> None:
        """Keep the certificate files until a matching `close`. Each node's `Host` calls this when it opens."""
        with self._lock:
            self._open_hosts += 1

    def close(self) -> None:
        """Remove the certificates once no host needs them."""
        with self._lock:
            self._open_hosts -= 1
            if not self._open_hosts and self._folder is not None:
                self._folder.remove()
                self._folder = None

    def certificates(self, *clients: str) -> Certificates:
        """Return the certificate files, including one for each of these clients. Missing files are created."""
        from walrusmq.certificates import make_certificates

        if not self._has_tls:
            raise RuntimeError("this broker has no certificates: give it tls=True")
        with self._lock:
            self._folder = self._folder or TemporaryFolder()
            return make_certificates(self._folder.name, clients=clients)

    def settings(self, given: Mapping[str, object]) -> dict[str, object]:
        """Add the security settings to a node's settings. The port in ``listen`` gets TLS and SASL as requested."""
        settings = dict(given)
        if not self.is_on:
            return settings

        listeners = (f"{self.protocol}://{settings.pop('listen')}", f"{OWN_LISTENER}://127.0.0.1:0")
        settings["listeners"] = _joined(",", *listeners, given.get("listeners"))
        protocols = given.get("listener.security.protocol.map")
        settings["listener.security.protocol.map"] = _joined(",", f"{OWN_LISTENER}:PLAINTEXT", protocols)

        if self._first_users:
            settings["first.user"], settings["first.password"] = next(iter(self._first_users.items()))
        if self._acls is not None:
            settings["authorizer"] = "standard"
        if any(name.startswith("authorizer") for name in settings):
            settings["super.users"] = _joined(";", OWN_PRINCIPAL, given.get("super.users"))

        if self._has_tls and str(given["http.listen"]).endswith(":0"):
            # The schema registry uses TLS too, unless the test has configured the HTTP port itself.
            settings.setdefault("http.security.protocol", "SSL")
        return {**self.certificates().settings(), **settings} if self._has_tls else settings

    async def set_up(self, node: Node, *, is_founder: bool) -> None:
        """Prepare a node that has just started.

        The cluster's first node, its founder, also creates the users and ACLs.
        """
        if not self.is_on:
            return

        own_port = next(port for port in node.listener.ports if port.name == OWN_LISTENER)
        own_port.anonymous = OWN_PRINCIPAL
        if not is_founder:
            return

        self.passwords = {}
        for name, password in self._first_users.items():
            await self.set_user(node, name, password)

        if self._acls:
            from walrusmq.broker.security.acl_changes import add_acls

            await add_acls(node.proposer, self._acls)

    async def set_user(self, node: Node, name: str, password: str) -> None:
        """Add a user, or change its password, on all nodes."""
        credentials = [
            Credential.of_password(mechanism, checked_password(name, password)) for mechanism in ScramMechanism
        ]
        await node.proposer.propose(setting(name, credentials))
        await node.proposer.others_have_applied()
        self.passwords[name] = password

    async def delete_user(self, node: Node, name: str) -> None:
        """Remove a user on all nodes. Its password is kept for `client_config`, to test a refused login."""
        if name not in node.image.users.by_name:
            raise LookupError(f"there is no user {name!r}, only {sorted(node.image.users.by_name)}")
        for mechanism in list(node.image.users.by_name[name]):
            await node.proposer.propose(DeleteCredential(name=name, mechanism=mechanism))
        await node.proposer.others_have_applied()

    def client_config(
        self, library: str, servers: str, user: str | None, password: str | None, mechanism: str | None
    ) -> dict[str, Any]:
        """See `Controls.client_config`."""
        name = library.lower().replace("_", "-")
        name = ALIASES.get(name, name)
        if name not in LIBRARIES:
            raise ValueError(f"the library must be one of {', '.join(LIBRARIES)}, not {library!r}")

        login = self._login(user, password, mechanism)
        ca = None
        pair = None
        if self._has_tls:
            # A user without a login is identified by a client certificate.
            clients = [user] if user is not None and login is None else []
            certificates = self.certificates(*clients)
            ca = str(certificates.ca)
            pair = certificates.clients.get(user or "")

        if name == "confluent-kafka":
            config = _for_librdkafka(servers, self.protocol, login, ca, pair)
        elif name == "java":
            config = _for_java(servers, self.protocol, login, ca, pair)
        else:
            config = _for_python(name, servers, self.protocol, login, ca, pair)
        return {key: value for key, value in config.items() if value is not None}

    def _login(self, user: str | None, password: str | None, mechanism: str | None) -> tuple[str, str, str] | None:
        if not self._has_logins:
            if password is not None or mechanism is not None or (user is not None and not self._has_tls):
                raise ValueError("this broker has no logins: give it users={...}")
            return None

        user = next(iter(self.passwords), None) if user is None else user
        password = self.passwords.get(user or "") if password is None else password
        if user is None or password is None:
            raise LookupError(f"there is no user {user!r}, only {sorted(self.passwords)}: to try it, give a password")

        if mechanism not in (None, *MECHANISMS):
            raise ValueError(f"the mechanism must be one of {', '.join(MECHANISMS)}, not {mechanism!r}")
        return mechanism or MECHANISMS[0], user, password


def _for_librdkafka(
    servers: str, protocol: str, login: tuple[str, str, str] | None, ca: str | None, pair: KeyPair | None
) -> dict[str, Any]:
    config = {"bootstrap.servers": servers, "security.protocol": protocol}
    if login is not None:
        mechanism, user, password = login
        config |= {"sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": password}

    if ca is not None:
        config["ssl.ca.location"] = ca
    if pair is not None:
        config["ssl.certificate.location"] = str(pair.certificate)
        config["ssl.key.location"] = str(pair.key)
    return config


def _for_java(
    servers: str, protocol: str, login: tuple[str, str, str] | None, ca: str | None, pair: KeyPair | None
) -> dict[str, Any]:
    config = {"bootstrap.servers": servers, "security.protocol": protocol}
    if login is not None:
        mechanism, user, password = (re.sub(r'["\\]', r"\\\g<0>", text) for text in login)
        module = "plain.PlainLoginModule" if mechanism == "PLAIN" else "scram.ScramLoginModule"
        jaas = f'org.apache.kafka.common.security.{module} required username="{user}" password="{password}";'
        config |= {"sasl.mechanism": mechanism, "sasl.jaas.config": jaas}

    if ca is not None:
        config |= {"ssl.truststore.type": "PEM", "ssl.truststore.location": ca}
    if pair is not None:
        config["ssl.keystore.certificate.chain"] = pair.certificate.read_text().replace("\n", " ")
        config["ssl.keystore.key"] = pair.key.read_text().replace("\n", " ")
        config["ssl.keystore.type"] = "PEM"
    return config


def _for_python(
    library: str, servers: str, protocol: str, login: tuple[str, str, str] | None, ca: str | None, pair: KeyPair | None
) -> dict[str, Any]:
    config: dict[str, Any] = {"bootstrap_servers": servers}
    if library != "walrusmq":
        config["security_protocol"] = protocol

    if login is not None:
        mechanism, user, password = login
        config |= {"sasl_mechanism": mechanism, "sasl_plain_username": user, "sasl_plain_password": password}

    if ca is not None:
        certificate_and_key = (str(pair.certificate), str(pair.key)) if pair else None
        config["ssl_context"] = TlsFiles(ca, certificate_and_key)
    return config


def _joined(separator: str, *parts: object) -> str:
    items: list[object] = []
    for part in parts:
        if isinstance(part, list | tuple):
            items.extend(part)
        elif part:
            items.append(part)
    return separator.join(map(str, items))
