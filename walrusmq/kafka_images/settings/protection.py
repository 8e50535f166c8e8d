"""Translates Kafka's settings for TLS, SASL users and the authorizer.

If a translation would admit clients that Kafka would have refused, startup fails with a SettingError.
"""

import os
import re
from typing import NamedTuple

from walrusmq.broker.settings.listeners import OVERRIDE, PLAINTEXT, PROTOCOL_MAP
from walrusmq.broker.settings.logins import MECHANISMS, TOKEN_MECHANISM, mechanisms_in
from walrusmq.broker.settings.protection import BETWEEN_NODES, CIPHERS, CLIENT_AUTH, FOR_HTTP, maps_to_protection
from walrusmq.broker.settings.sources import KAFKAS_NAMES, OWN_USERS, SettingError, Source, quote_text
from walrusmq.broker.settings.typed_values import ALL_INTERFACES
from walrusmq.kafka_images.settings import jaas
from walrusmq.kafka_images.settings.given import Entry, KafkaSetup, dotted, is_present, secret_in, unreadable
from walrusmq.kafka_images.settings.ports import Port, parse_listeners, ports_in
from walrusmq.runtime.network.address import is_ip_address, is_loopback
from walrusmq.runtime.text.saved_text import UnreadableText, read_text, unquoted

#: Where the images of Apache and Confluent look for the files that ``*_FILENAME`` and ``*_CREDENTIALS`` name.
SECRETS_FOLDER = "/etc/kafka/secrets"
BITNAMI_FOLDERS = ("/bitnami/kafka/config", "/opt/bitnami/kafka/config")
#: Each password is hashed at each start, which takes a few milliseconds.
MAX_USERS = 200
LOGIN_MODULES = ("PlainLoginModule", "ScramLoginModule", "OAuthBearerLoginModule")
#: The mechanisms whose JAAS options list no users.
WITHOUT_USERS = ("scram.sha.256", "scram.sha.512", "oauthbearer", "gssapi")
#: For Java's keystore and truststore: our settings for the file and for its password.
STORES = {
    "keystore": ("ssl.certificate.location", "ssl.key.password"),
    "truststore": ("ssl.ca.location", "ssl.ca.password"),
}
CERTIFICATE_SETTINGS = ("ssl.certificate.location", "ssl.key.location")
CA_SETTINGS = ("ssl.ca.location", "ssl.ca.password")
#: librdkafka's clients have these settings too.
PEM_SETTINGS = CERTIFICATE_SETTINGS + CA_SETTINGS

#: The per-listener overrides that can be ignored without weakening security.
_HARMLESS = re.compile(
    r"(?:(?!ssl\.|sasl\.|reauth|principal).)*|ssl\.(?:endpoint\..*|(?:key|trust)store\.(?:password|type))"
)
#: Kafka's own class for validating signed tokens. Naming it is harmless, since a node validates tokens the same way.
_VALIDATOR = re.compile(
    r"org\.apache\.kafka\.common\.security\.oauthbearer\.(?:secured\.)?OAuthBearerValidatorCallbackHandler"
)
#: The options of OAuthBearerLoginModule that only obtain the broker's own token. Any other option may affect how
#: clients' tokens are validated.
_GETS_TOKENS = re.compile(
    r"clientId|clientSecret|scope|(?:extension_|unsecuredLogin|ssl\.).*|oauth\.(?:client\.(?:id|secret)|token\.endpoint\.uri)"
)

_ANY = re.compile(r"\S")
_CLOSED = re.compile(r"(?i)SSL|SASL|://(?!:[0-9]|0\.0\.0\.0:)")
#: Settings that restrict access, each with a pattern that matches its restrictive values.
RESTRICTING = {
    "listeners": _CLOSED,
    PROTOCOL_MAP: _CLOSED,
    "authorizer": re.compile(r"(?i)standard|authorizer"),
    "authorizer.class.name": _ANY,
    CLIENT_AUTH: re.compile(r"(?i)req"),
    "ssl.principal.mapping.rules": _ANY,
    "principal.builder.class": _ANY,
    MECHANISMS: _ANY,
    "sasl.server.callback.handler.class": _ANY,
    "sasl.oauthbearer.expected.issuer": _ANY,
    "sasl.oauthbearer.expected.audience": _ANY,
    "connections.max.reauth.ms": _ANY,
    "max.connections.per.ip.overrides": re.compile(r":\s*+0\s*+(?:,|\Z)"),
    CIPHERS: _ANY,
    "ssl.enabled.protocols": re.compile(r"(?i)\ATLSv1\.3\Z"),
    BETWEEN_NODES: _CLOSED,
    "http.security.protocol": _CLOSED,
    "gateway.security.protocol": _CLOSED,
}
#: An unknown name counts as a typo if its similarity (0 to 1) to a name in `RESTRICTING` reaches this value. The names
#: of client settings score lower.
MISSPELT_LIKENESS = 0.85


class Section(NamedTuple):
    """A list of JAAS login modules. ``named`` is their location, for error messages."""

    named: str
    modules: list[jaas.Module]


def refuse_misspelt_protection(setup: KafkaSetup, unknown: dict[str, Entry]) -> None:
    """Raise SettingError if an unknown name looks like a misspelt security setting."""
    import difflib

    missing = [name for name in RESTRICTING if not setup.has(name) and not setup.has(KAFKAS_NAMES.get(name, name))]
    for name, entry in unknown.items():
        meant = difflib.get_close_matches(name, missing, n=1, cutoff=MISSPELT_LIKENESS)
        if name.endswith("security.protocol"):  # this is probably a client's setting
            continue
        if not meant and name.count(".") > CLIENT_AUTH.count("."):  # it may be a per-listener override
            ending = ".".join(name.split(".")[-3:])
            meant = difflib.get_close_matches(ending, [CLIENT_AUTH], cutoff=MISSPELT_LIKENESS)

        is_mapped = meant == ["listeners"] and maps_to_protection(setup.in_force(PROTOCOL_MAP))
        text = unquoted(entry.text)
        is_open = meant == ["listeners"] and _admits_everybody(text)
        is_restrictive = meant and RESTRICTING[meant[0]].search(text) and not is_open
        if not is_mapped and not is_restrictive:
            continue

        raise setup.refusal(entry, f"would be ignored, and let more clients in: did you mean {meant[0]}?")


def _admits_everybody(listeners: str) -> bool:
    """Whether a plain listener for clients is on all interfaces, and the others name no more than their service."""
    hosts = {address.host for name, address in parse_listeners(listeners) if name != "CONTROLLER"}
    named = hosts - {ALL_INTERFACES, "::"}
    is_narrow = any(is_loopback(host) or is_ip_address(host) or "." in host for host in named)
    return named != hosts and not is_narrow and not re.search(r"(?i)SSL|SASL", listeners)


def translate_protection(setup: KafkaSetup, *, is_cluster: bool) -> dict[str, str]:
    """Translate ACLs, TLS and SASL, and return the listed users with their passwords. Raises SettingError."""
    # As in Kafka, an empty class name means no authorizer. It never replaces one that another source names.
    if (blank := setup.blanks.get("authorizer.class.name")) and not setup.has("authorizer.class.name"):
        setup.imply("authorizer", "none", blank)

    ports = [port for port in ports_in(setup) if not port.is_for_controllers]
    is_tls_between_nodes = _translate_between_nodes(setup, is_cluster=is_cluster)
    users = _translate_logins(setup, [port for port in ports if port.protocol.startswith("SASL")])

    with_tls = [port for port in ports if port.protocol.endswith("SSL")]
    if with_tls or is_tls_between_nodes:
        _translate_tls(setup, with_tls, is_tls_between_nodes=is_tls_between_nodes)
    else:
        setup.drop(*(name for name in list(setup.entries) if re.match(r"ssl\.(?:key|trust)store\.", name)))

    _fill_in_tls_files(setup, with_tls)
    _check_overrides(setup)
    return users


def _translate_between_nodes(setup: KafkaSetup, *, is_cluster: bool) -> bool:
    """Decide whether nodes connect to each other with TLS.

    Our internal port replaces both Kafka's controller listener and its inter-broker listener, so it uses TLS if either
    of them does.
    """
    named = setup.text("inter.broker.listener.name").upper()
    protocols = [port.protocol for port in ports_in(setup) if port.is_for_controllers or port.name == named]
    protocols.append(setup.text(BETWEEN_NODES).upper())

    may_have_peers = is_cluster or setup.has("internal.listen")
    needs_tls = may_have_peers and any(protocol.endswith("SSL") for protocol in protocols)

    cause = setup.entries.get(BETWEEN_NODES) or setup.entries.get("listeners")
    if needs_tls or setup.text(BETWEEN_NODES).upper() != PLAINTEXT or _has_tls_by_default(setup):
        setup.drop(BETWEEN_NODES)
    if needs_tls and cause is not None:
        setup.imply(BETWEEN_NODES, "SSL", cause)
    return needs_tls


def _has_tls_by_default(setup: KafkaSetup) -> bool:
    """Whether the listeners give the internal port TLS. Kafka's choice of a listener then doesn't take it away."""
    ports = [port for port in ports_in(setup) if not port.is_for_controllers]
    in_clear = [port for port in ports if not port.protocol.endswith("SSL")]
    return len(in_clear) < len(ports) and all(is_loopback(port.address.host) for port in in_clear)


def _translate_tls(setup: KafkaSetup, ports: list[Port], *, is_tls_between_nodes: bool) -> None:
    if setup.is_bitnami:
        _translate_bitnami_tls(setup, ports)
    for store in STORES:
        if entry := setup.consume(f"ssl.{store}.filename"):
            setup.imply(f"ssl.{store}.location", os.path.join(SECRETS_FOLDER, unquoted(entry.text)), entry)

    prefixes = ["", *(_prefix(port) for port in ports)]
    asked = {setup.text(f"{prefix}ssl.client.auth").lower() for prefix in prefixes}
    needs_ca = is_tls_between_nodes or not asked <= {"", "none"} or "ssl.client.auth" in setup.own

    if "ssl.certificate.location" in setup.own:  # the password is for the keystore, which this certificate replaces
        setup.drop("ssl.key.password", "ssl.key.credentials")
    else:
        _read_credentials(setup, "key")

    for prefix in prefixes:
        _translate_store(setup, prefix, "keystore", is_needed=True)
        _translate_store(setup, prefix, "truststore", is_needed=needs_ca)


def _fill_in_tls_files(setup: KafkaSetup, ports: list[Port]) -> None:
    """Take the variables of `PEM_SETTINGS` only for files that the node needs and lacks. They may be a client's."""
    has_node_tls = setup.in_force(BETWEEN_NODES).upper() == "SSL"
    has_other_tls = any(
        setup.in_force(name).upper().endswith("SSL") for name in (FOR_HTTP, "gateway.security.protocol")
    )
    checking = [port for port in ports if _checks_clients(setup, port)]

    for names, needing, is_needed_anyway in (
        (CERTIFICATE_SETTINGS, ports, has_node_tls or has_other_tls),
        (CA_SETTINGS, checking, has_node_tls),
    ):
        location = names[0]
        is_needed = is_needed_anyway or not all(setup.has(_prefix(port) + location) for port in needing)
        if is_needed and location in setup.of_others and not setup.has(location):
            for name in setup.of_others.keys() & names:
                setup.imply(name, setup.of_others[name].text, setup.of_others[name])


def _checks_clients(setup: KafkaSetup, port: Port) -> bool:
    name = _prefix(port) + CLIENT_AUTH
    if not setup.has(name) and port.protocol == "SSL":
        name = CLIENT_AUTH
    return setup.in_force(name).lower() not in ("", "none")


def _read_credentials(setup: KafkaSetup, what: str) -> None:
    """Read the password of a key or a store from the file that ``KAFKA_SSL_*_CREDENTIALS`` names."""
    if entry := setup.consume(f"ssl.{what}.credentials"):
        path = os.path.join(SECRETS_FOLDER, unquoted(entry.text))
        setup.imply(f"ssl.{what}.password", secret_in(path, entry), entry)


def _translate_store(setup: KafkaSetup, prefix: str, store: str, *, is_needed: bool) -> None:
    """The node tells a store's format by its content. The type only says whether it has a password of its own."""
    name = f"{prefix}ssl.{store}.location"
    our_location, our_password = STORES[store]

    # A listener's own truststore decides which clients it admits, so the node-wide CAs can't replace it.
    is_replaced = setup.has(prefix + our_location) or (store == "keystore" and our_location in setup.own)
    if is_replaced or not (is_needed or _can_open_truststore(setup, prefix)):
        setup.drop(name)
    entry = setup.consume(name)
    if entry is None:
        return
    setup.imply(prefix + our_location, entry.text, entry)

    if (password := _store_password(setup, prefix, store)) is not None:
        setup.add(prefix + our_password, password)


def _store_password(setup: KafkaSetup, prefix: str, store: str) -> Entry | None:
    kind = setup.text(f"{prefix}ssl.{store}.type") or setup.text(f"ssl.{store}.type")
    if kind.upper() == "PEM":
        return None

    _read_credentials(setup, store)
    return setup.entries.get(f"{prefix}ssl.{store}.password") or setup.entries.get(f"ssl.{store}.password")


def _can_open_truststore(setup: KafkaSetup, prefix: str) -> bool:
    """Nodes check each other's client ports with it. They can do without, so a bad one gets only a warning."""
    from walrusmq.runtime.tls.credential_files import BadCredentials
    from walrusmq.runtime.tls.credentials import check_authorities

    entry = setup.entries.get(f"{prefix}ssl.truststore.location")
    if entry is None:
        return False

    try:
        password = _store_password(setup, prefix, "truststore")
        check_authorities(unquoted(entry.text), None if password is None else password.text)
    except (BadCredentials, SettingError) as error:
        setup.warnings.append(f"{entry.named} isn't used, so this node trusts only nodes with its own key: {error}")
        return False
    return True


def _translate_bitnami_tls(setup: KafkaSetup, ports: list[Port]) -> None:
    """Translate Bitnami's TLS variables. Its files have fixed names, and it requires client certificates by default."""
    cause = _listeners(setup)
    auth = setup.consume("tls.client.auth") or cause._replace(text="required")
    if any(port.protocol == "SSL" for port in ports):
        setup.imply("ssl.client.auth", auth.text, auth)
    for port in ports:
        if entry := setup.consume(f"tls.{dotted(port.name)}.client.auth"):
            setup.imply(f"{_prefix(port)}ssl.client.auth", entry.text, entry)

    if entry := setup.consume("certificate.password"):
        for what in ("key", *STORES):
            setup.imply(f"ssl.{what}.password", entry.text, entry)
    _find_bitnami_stores(setup, cause)


def _find_bitnami_stores(setup: KafkaSetup, cause: Entry) -> None:
    store_type = setup.consume("tls.type")
    suffix = "pem" if store_type is not None and unquoted(store_type.text).upper() == "PEM" else "jks"
    truststore = setup.consume("tls.truststore.file")

    for store in STORES:
        path = _bitnami_file(setup, f"certs/kafka.{store}.{suffix}")
        if store == "truststore" and truststore is not None:
            path = truststore.text
        if path is not None and not setup.has(f"ssl.{store}.location"):
            setup.imply(f"ssl.{store}.location", path, store_type or cause)
            setup.imply(f"ssl.{store}.type", suffix.upper(), store_type or cause)

    key = _bitnami_file(setup, "certs/kafka.keystore.key")
    if store_type and suffix == "pem" and key and not setup.has("ssl.certificate.location"):
        setup.imply("ssl.key.location", key, store_type)


def _listeners(setup: KafkaSetup) -> Entry:
    """The entry to name as the cause of a setting that the listeners imply."""
    return setup.entries.get("listeners") or Entry("", "listeners", "implied by listeners", Source.KAFKAS_VARIABLE)


def _bitnami_file(setup: KafkaSetup, name: str) -> str | None:
    for folder in filter(None, (setup.text("mounted.conf.dir"), *BITNAMI_FOLDERS)):
        path = os.path.join(folder, name)
        if is_present(path):
            return path
    return None


def _translate_logins(setup: KafkaSetup, ports: list[Port]) -> dict[str, str]:
    """Translate SASL, and return the users with their passwords.

    Kafka has users and mechanisms for each listener. Ours apply to the whole node, so all listeners must agree.
    """
    setup.drop("sasl.jaas.config")  # Kafka uses it only to authenticate to other brokers
    if not ports or _VALIDATOR.fullmatch(setup.text("sasl.server.callback.handler.class")):
        setup.drop("sasl.server.callback.handler.class")
    if not ports:
        return {}

    mechanisms = _common_mechanisms(setup, ports)
    from_variables = _bitnami_users(setup)
    all_users = _common_users(setup, ports, from_variables)

    # The users in JAAS settings can log in only with PLAIN.
    if mechanisms is None or "PLAIN" in mechanisms:
        return all_users
    return from_variables


def _common_mechanisms(setup: KafkaSetup, ports: list[Port]) -> frozenset[str] | None:
    """Make the listeners' SASL mechanisms the node's, and return them. None if none are given."""
    for_all = setup.entries.get(MECHANISMS)
    entries = [setup.consume(_prefix(port) + MECHANISMS) or for_all for port in ports]
    given = [entry for entry in entries if entry is not None]
    if not given:
        return None

    choices = {frozenset(mechanisms_in(unquoted(entry.text)) if entry else ()) for entry in entries}
    if len(choices) > 1:
        odd = next(entry for entry in given if entry is not for_all)
        raise setup.refusal(odd, f"applies to one listener, but here all have the same {MECHANISMS}")

    setup.entries[MECHANISMS] = given[0]
    return choices.pop()


def _common_users(setup: KafkaSetup, ports: list[Port], from_variables: dict[str, str]) -> dict[str, str]:
    sections = _jaas_file(setup)
    users, *others = [from_variables | _jaas_users(setup, port, sections) for port in ports]

    if any(other != users for other in others):
        names = " and ".join(port.name for port in ports)
        raise SettingError(f"the listeners {names} have different users, but here each user can log in at all of them")
    if re.search(r"[\0\ud800-\udfff\ufffd]", "".join([*users, *users.values()])):
        raise SettingError("a user's name or password in Kafka's settings isn't text in UTF-8")
    if len(users) > MAX_USERS:
        raise SettingError(f"Kafka's settings list more than {MAX_USERS} users: use `walrusmq users add NAME`")
    return users


def _bitnami_users(setup: KafkaSetup) -> dict[str, str]:
    users = setup.consume("client.users")
    passwords = setup.consume("client.passwords")
    cause = users or passwords
    if cause is None:
        return {}
    try:
        return jaas.read_user_lists(users.text if users else "user", passwords.text if passwords else "")
    except UnreadableText as error:
        raise setup.refusal(cause, str(error)) from None


def _jaas_file(setup: KafkaSetup) -> dict[str, Section]:
    """The sections of the JAAS file that the JVM would be given, by dotted name."""
    paths = re.findall(r"""-Djava\.security\.auth\.login\.config==?["']?([^\s"']+)""", setup.text("opts"))
    path = paths[-1] if paths else _bitnami_file(setup, "kafka_jaas.conf")  # as in the JVM, the last one wins
    cause = setup.consume("opts") if paths else _listeners(setup)
    if path is None or cause is None:
        return {}

    named = f"the JAAS file {quote_text(path)} ({cause.where})"
    try:
        text = read_text(path)
    except (OSError, UnreadableText) as error:
        raise unreadable(named, error) from None

    try:
        return {dotted(name): Section(named, modules) for name, modules in jaas.read_sections(text).items()}
    except UnreadableText as error:
        raise SettingError(f"{named} {error}") from None


def _jaas_users(setup: KafkaSetup, port: Port, sections: dict[str, Section]) -> dict[str, str]:
    """The options ``user_NAME="PASSWORD"`` that apply to a listener."""
    in_file = sections.get(f"{dotted(port.name)}.kafkaserver") or sections.get("kafkaserver")
    inline = setup.consume(f"{_prefix(port)}plain.sasl.jaas.config")

    # The other mechanisms list no users, but may have modules or options that must be refused.
    names = [f"{_prefix(port)}{mechanism}.sasl.jaas.config" for mechanism in WITHOUT_USERS]
    others = [name for name in names if name in setup.entries]
    for name in others:
        _plain_users(setup, _inline(setup, setup.entries[name]))
    if in_file is not None and f"{_prefix(port)}oauthbearer.sasl.jaas.config" not in others:
        _refuse_token_checks(setup, in_file)
    setup.drop(*others)

    section = in_file if inline is None else _inline(setup, inline)
    return {} if section is None else _plain_users(setup, section)


def _inline(setup: KafkaSetup, entry: Entry) -> Section:
    try:
        return Section(entry.named, jaas.read_modules(unquoted(entry.text)))
    except UnreadableText as error:
        raise setup.refusal(entry, str(error)) from None


def _plain_users(setup: KafkaSetup, section: Section) -> dict[str, str]:
    if any(module.name not in LOGIN_MODULES for module in section.modules):
        raise SettingError(f"{section.named} has a login module that can't run here: {OWN_USERS}")
    _refuse_token_checks(setup, section)

    listed = [
        (name.removeprefix("user_"), password)
        for module in section.modules
        for name, password in module.options.items()
        if module.name == "PlainLoginModule" and name.startswith("user_")
    ]
    if not all(name and password for name, password in listed):
        raise SettingError(f"{section.named} {jaas.OPTIONS_ADVICE}")
    if any("${" in password for _, password in listed):
        raise SettingError(f"{section.named} has a placeholder for a password: give the password itself")

    try:
        return jaas.unique_pairs(listed)
    except UnreadableText as error:
        raise SettingError(f"{section.named} {error}") from None


def _refuse_token_checks(setup: KafkaSetup, section: Section) -> None:
    options = (name for module in section.modules if module.name == "OAuthBearerLoginModule" for name in module.options)
    if TOKEN_MECHANISM in mechanisms_in(setup.in_force(MECHANISMS)) and not all(map(_GETS_TOKENS.fullmatch, options)):
        raise SettingError(
            f"{section.named} has options of OAuthBearerLoginModule that may check tokens, and can't apply here: use "
            "the settings sasl.oauthbearer.* instead"
        )


def _check_overrides(setup: KafkaSetup) -> None:
    """Refuse any untranslated ``listener.name.*`` entry that affects the security of a client listener."""
    ports = ports_in(setup)
    overrides = [name for name in setup.entries if name.startswith("listener.name.")]

    for name in overrides:
        port = _port_of(setup, name, ports)
        if port is None:
            if name.endswith(".ssl.client.auth") and setup.text(name).lower() == "required" and _has_open_tls(setup):
                raise setup.refusal(setup.entries[name], "asks for certificates, but no listener has that name")
        elif not port.is_for_controllers:
            if OVERRIDE.fullmatch(name):  # the node supports it
                continue
            _refuse_unless_harmless(setup, name, port)
        setup.drop(name)


def _refuse_unless_harmless(setup: KafkaSetup, name: str, port: Port) -> None:
    setting = name.removeprefix(_prefix(port))
    is_harmless = port.protocol == PLAINTEXT or _HARMLESS.fullmatch(setting) or _VALIDATOR.fullmatch(setup.text(name))
    closes_listener = setting == "max.connections" and setup.text(name) == "0"

    if closes_listener or not is_harmless:
        advice = "remove it, or set it for all listeners, without listener.name.NAME"
        raise setup.refusal(
            setup.entries[name], f"decides who gets in, but can't be set for one listener here: {advice}"
        )


def _has_open_tls(setup: KafkaSetup) -> bool:
    """Whether a TLS listener has no ``ssl.client.auth`` of its own.

    An override with a misspelt listener name may have been meant for that listener.
    """
    ports = (port for port in ports_in(setup) if port.protocol.endswith("SSL") and not port.is_for_controllers)
    return not all(setup.has(f"{_prefix(port)}ssl.client.auth") for port in ports)


def _port_of(setup: KafkaSetup, name: str, ports: list[Port]) -> Port | None:
    """Find the listener that an override belongs to.

    One listener's name may be a prefix of another's: ``a.ssl.client.auth`` belongs to A, even if there is an A_SSL.
    """
    fitting = [port for port in ports if name.startswith(_prefix(port))]
    return max(fitting, key=lambda port: (setup.is_known(name[len(_prefix(port)) :]), len(port.name)), default=None)


def _prefix(port: Port) -> str:
    return f"listener.name.{dotted(port.name)}."
