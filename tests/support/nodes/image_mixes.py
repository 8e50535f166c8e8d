"""Seeded mixes of settings for different images of Kafka. This module must also run with the release 0.8.0."""

import random
import sys
from pathlib import Path

from walrusmq.broker.settings import SettingError, Settings
from walrusmq.kafka_images.settings import image, redpanda_start, start_line

MAP = "listener.security.protocol.map"
OPEN = {"listeners": "PLAINTEXT://:9092"}
LOGINS = {"listeners": "SASL_PLAINTEXT://:9092"}
ACLS = {"authorizer.class.name": "kafka.security.authorizer.AclAuthorizer"}
CERTIFICATES = {"listeners": "SSL://:9092", "ssl.client.auth": "required"}
JAAS = "listener.name.sasl_plaintext.plain.sasl.jaas.config"
PREFIXES = ("KAFKA_", "KAFKA_CFG_")
FILES = ("apache", "bitnami", "named", "start")


def has_logins(settings):
    return all(port.needs_login for port in settings.protection.ports)


def has_certificates(settings):
    return all(port.needs_certificate for port in settings.protection.ports)


def has_tls(settings):
    return all("SSL" in port.protocol for port in settings.client_listeners)


def has_listeners(settings):
    """A map without any listeners shows that they were forgotten."""
    return bool(settings.listeners)


def is_local(settings):
    return all(
        at.host in ("127.0.0.1", "::1")
        for at in (settings.http_listen, *(port.address for port in settings.protection.ports))
    )


#: What a source may say, and whether a node has what that asks for.
WISHES = [
    (LOGINS, has_logins),
    (
        {"listeners": "PLAINTEXT://:9092", MAP: "PLAINTEXT:SASL_SSL"},
        lambda settings: has_logins(settings) and has_tls(settings),
    ),
    ({"listeners": "SSL://:9092"}, has_tls),
    (CERTIFICATES, has_certificates),
    ({"listeners": "SSL://:9093", "listener.name.ssl.ssl.client.auth": "required"}, has_certificates),
    ({"listeners": "PLAINTEXT://[::1]:9092"}, is_local),
    ({"listeners": "PLAINTEXT://:1,SASL_PLAINTEXT://:9092"}, lambda settings: settings.has_logins),
    (ACLS, lambda settings: settings.protection.has_acls),
]
LEFT_OVERS = [
    OPEN,
    {"num.partitions": "2"},
    {"ssl.client.auth": "none"},
    {"listener.name.ssl.ssl.client.auth": "none", "num.partitions": "2"},
    {"advertised.listeners": "PLAINTEXT://localhost:9092"},
    {MAP: "PLAINTEXT:PLAINTEXT,SSL:PLAINTEXT,SASL_PLAINTEXT:PLAINTEXT"},
]
#: These protect only a listener that uses them.
DECLARATIONS = [
    {MAP: "PLAINTEXT:PLAINTEXT,UNUSED:SASL_SSL"},
    {MAP: "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL"},
    {"ssl.client.auth": "required"},
    {"tls.client.auth": "required"},
    {JAAS: 'PlainLoginModule required user_ann="a";'},
    {"client.users": "ann", "client.passwords": "a"},
    {"opts": "-Djava.security.auth.login.config=/zookeeper.conf", "sasl.enabled.mechanisms": "PLAIN"},
]
REDPANDAS = [
    ({"redpanda": {"enable_sasl": "true"}}, has_logins),
    ({"RP_BOOTSTRAP_USER": "ann:secret"}, has_logins),
    ({"REDPANDA_KAFKA_ADDRESS": "127.0.0.1:9092"}, is_local),
    ({redpanda_start.VARIABLE: "--kafka-addr 0.0.0.0:9092"}, None),
    ({"redpanda": {"rack": "a"}}, None),
]


def load(sources, root, patch):
    """Load the settings of a service, with its files in a new folder. A source that is None can't be read."""
    root.mkdir()
    paths = {name: str(root / name / "server.properties") for name in (*FILES, "redpanda")}
    patch(image, "KAFKA_FILES", (paths["apache"], paths["bitnami"]))
    patch(redpanda_start, "FILES", (paths["redpanda"],))

    environ = {"WALRUS_IN_IMAGE": "true", "KAFKA_MOUNTED_CONF_DIR": str(root / "named")}
    if "start" in sources:
        environ[start_line.VARIABLE] = f"'{paths['start']}'"
    for source, given in sources.items():
        if given is None:
            (root / source).symlink_to(source)
        elif source in paths:
            (root / source).mkdir()
            Path(paths[source]).write_text("".join(f"{name}: {text}\n" for name, text in given.items()))
        elif source in PREFIXES:
            environ |= {source + name.upper().replace(".", "_"): text for name, text in given.items()}
        else:
            environ[source] = given
    return Settings.load({}, environ)


def made_up(chance, *, has_overrides=True):
    """Sources, and the checks that a node must pass if it starts with them."""
    choices = WISHES + [(given, None) for given in LEFT_OVERS]
    choices += [(given, has_listeners) for given in DECLARATIONS[:2]]

    sources = {}
    checks = {}
    for source in chance.sample([*PREFIXES, *FILES], chance.randint(1, 3)):
        sources[source], checks[source] = chance.choice(choices)
    if has_overrides and "KAFKA_" in sources:
        checks.pop("apache", None)  # that override is certain
        if any(name.startswith("listener.") for name in sources.get("apache", ())):
            del checks["KAFKA_"]  # as in Kafka, the file says what the variables' listeners mean

    if chance.random() < 0.3:
        more, checks["redpanda"] = chance.choice(REDPANDAS)
        sources |= more
    if chance.random() < 0.1:
        sources[chance.choice([*FILES, "redpanda"])] = None
    return sources, list(filter(None, checks.values()))


def outcomes(seed, count, folder, patch):
    """Yield each mix, and whether it is refused, starts without something that it asks for, or starts well."""
    chance = random.Random(seed)
    for number in range(count):
        sources, checks = made_up(chance, has_overrides=False)
        try:
            settings = load(sources, folder / str(number), patch)
        except SettingError:
            yield sources, "refused"
            continue

        is_protected = None not in sources.values() and all(check(settings) for check in checks)
        yield sources, "well" if is_protected else "open"


if __name__ == "__main__":
    for _, outcome in outcomes(int(sys.argv[1]), int(sys.argv[2]), Path(sys.argv[3]), setattr):
        print(outcome)
