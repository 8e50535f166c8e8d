"""Reads how to connect from a ``client.properties``, in the form of Java's clients or of librdkafka.

No error repeats a line of the file, since it may hold a password.
"""

import difflib
import re
import sys
from collections.abc import Iterable

from walrusmq.runtime.text.properties import backslash_advice, entries, unescaped
from walrusmq.runtime.text.saved_text import UnreadableText, read_text, unquoted

#: Alternative names of properties, each with the librdkafka name that this module uses.
SYNONYMS = {
    "metadata.broker.list": "bootstrap.servers",
    "sasl.mechanisms": "sasl.mechanism",
    "sasl.oauthbearer.client.credentials.client.id": "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.credentials.client.secret": "sasl.oauthbearer.client.secret",
    "ssl.truststore.location": "ssl.ca.location",
    "ssl.truststore.certificates": "ssl.ca.pem",
    "ssl.keystore.location": "ssl.certificate.location",
    "ssl.keystore.certificate.chain": "ssl.certificate.pem",
    "ssl.keystore.key": "ssl.key.pem",
}
#: The options in ``sasl.jaas.config``, and what they stand for.
JAAS_OPTIONS = {
    "username": "sasl.username",
    "password": "sasl.password",
    "clientid": "sasl.oauthbearer.client.id",
    "clientsecret": "sasl.oauthbearer.client.secret",
    "scope": "sasl.oauthbearer.scope",
}
JAAS_MECHANISMS = {"PlainLoginModule": "PLAIN", "ScramLoginModule": None, "OAuthBearerLoginModule": "OAUTHBEARER"}
JAAS = "sasl.jaas.config"
#: Only librdkafka has these properties. librdkafka has no escape sequences, so backslashes in their values are literal.
VERBATIM = frozenset({"sasl.username", "sasl.password", "sasl.oauthbearer.client.secret"})
TLS_PASSWORDS = ("ssl.key.password", "ssl.keystore.password", "ssl.truststore.password")
SECRETS = VERBATIM | {*TLS_PASSWORDS, JAAS}
KNOWN = frozenset(
    {
        *SYNONYMS.values(),
        *JAAS_OPTIONS.values(),
        JAAS,
        "enable.ssl.certificate.verification",
        "sasl.oauthbearer.token.endpoint.url",
        "security.protocol",
        "ssl.endpoint.identification.algorithm",
        "ssl.key.location",
        *TLS_PASSWORDS,
    }
)
#: Unknown properties are ignored, since the file may also configure a producer or a consumer. But a name is reported as
#: a typo if its similarity to a known name, from 0 to 1, reaches this value.
TYPO_LIKENESS = 0.93
#: The line number of a property that was given with `FLAG`, and not in a file.
NO_LINE = 0
FLAG = "--command-property"

_JAAS_START = re.compile(r"\s*+([\w.$]++)\s++(?i:required|requisite|sufficient|optional)\b")
_JAAS_OPTION = re.compile(r"""\s*+([\w.-]++)\s*+=\s*+(?:"((?>[^"\\]|\\.)*+)"|'((?>[^'\\]|\\.)*+)'|([\w.$@-]++))""")
_PLACEHOLDER = re.compile(r"\$\{\w++:[^}]{0,1000}+\}|\{\{ *+[A-Z_]++ *+\}\}")


def read_client_properties(path: str) -> dict[str, str]:
    """The properties that say how to connect, by librdkafka's names. Raises OSError and UnreadableText."""
    found = connection_properties(entries(read_text(path), VERBATIM))
    if not found:
        raise UnreadableText("it has no property that says how to connect, such as security.protocol")
    return found


def connection_properties(given: Iterable[tuple[int, str, str]]) -> dict[str, str]:
    """The same for the `entries` of a file, of which none need say how to connect. Raises UnreadableText."""
    found: dict[str, str] = {}
    for number, given_name, text in given:
        name = SYNONYMS.get(given_name, given_name)
        if name not in KNOWN:
            for meant in difflib.get_close_matches(name, KNOWN, n=1, cutoff=TYPO_LIKENESS):
                place = FLAG if number == NO_LINE else f"line {number}"
                raise UnreadableText(f"{place} has an unknown property: did you mean {meant}?")
            continue

        if name not in SECRETS and (advice := backslash_advice(given_name, text)):
            print(f"warning: {advice}", file=sys.stderr)
        value = text if given_name in VERBATIM else unescaped(text)
        if _PLACEHOLDER.search(value):
            place = f"in {FLAG}" if number == NO_LINE else f"on line {number}"
            raise UnreadableText(f"{given_name} {place} has a placeholder: put the value itself there")
        found[name] = value.strip() if name in SECRETS else unquoted(re.split(r"\s#", value)[0])

    user = found.get("sasl.username", "")
    # If the user name is quoted, quotes around a password aren't part of the password either.
    if user != unquoted(user):
        found |= {name: unquoted(value) for name, value in found.items() if name in SECRETS}

    jaas = found.pop(JAAS, "")
    return {**_jaas(unquoted(jaas)), **found} if jaas else found


def _jaas(text: str) -> dict[str, str]:
    """The properties that a login module with its options stands for."""
    example = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="NAME" password="PASSWORD";'
    malformed = UnreadableText(f"{JAAS} must look like {example} with straight quotes, on one line")
    start = _JAAS_START.match(text)
    if start is None:
        raise malformed

    module = start[1].rpartition(".")[2]
    if module not in JAAS_MECHANISMS:
        raise UnreadableText(f"the module in {JAAS} must be one of {', '.join(JAAS_MECHANISMS)}")
    mechanism = JAAS_MECHANISMS[module]
    found = {} if mechanism is None else {"sasl.mechanism": mechanism}

    position = start.end()
    while option := _JAAS_OPTION.match(text, position):
        position = option.end()
        if option[1].lower() in JAAS_OPTIONS:
            found[JAAS_OPTIONS[option[1].lower()]] = unescaped(option[2] or option[3] or option[4] or "")

    is_complete = position == len(text) and "sasl.password" in found
    if not is_complete and not re.fullmatch(r"\s*+;\s*+(?:#.*)?", text[position:]):
        raise malformed
    return found
