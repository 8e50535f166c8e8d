"""The settings that decide who gets past ACLs, logins and TLS, and which of their values admit more clients."""

import os
from collections.abc import Callable
from operator import eq
from typing import NamedTuple

from walrusmq.broker.settings.logins import (
    ANY_AUDIENCE,
    ANY_ISSUER,
    KEYS,
    MECHANISMS,
    PASSWORD_MECHANISMS,
    mechanisms_in,
)
from walrusmq.kafka_images.settings.given import KafkaSetup, dotted
from walrusmq.kafka_images.settings.protection import SECRETS_FOLDER


class Admission(NamedTuple):
    """One such setting."""

    names: tuple[str, ...]
    """Its names in Kafka's images. The first that is given wins."""
    default: str | None = None
    """None if a source that doesn't state it leaves it to the others."""
    is_within: Callable[[str, str], bool] = eq
    """Whether the first value certainly admits no more than the second."""
    our_name: str | None = None

    def name_in(self, setup: KafkaSetup, listener: str) -> str:
        """The name of the entry that applies to a listener. Empty if there is none."""
        names = [prefix + name for prefix in (f"listener.name.{dotted(listener)}.", "") for name in self.names]
        return next((name for name in names if name in setup.entries), "")

    def is_widened(self, asked: str, final: str) -> bool:
        """Whether the final value may admit more than the one that a source asks for. Either may be empty."""
        if not asked and self.default is None:
            return False

        default = self.default or ""
        return asked != final and not self.is_within(final or default, asked or default)


def _is_no_more_true(final: str, asked: str) -> bool:
    return final.lower() != "true" or asked.lower() == "true"


def _has_no_more_principals(final: str, asked: str) -> bool:
    return _items(final, ";") <= _items(asked, ";")


def _has_no_more_items(final: str, asked: str) -> bool:
    return bool(final) and _items(final, ",") <= _items(asked, ",")


def _has_no_more_mechanisms(final: str, asked: str) -> bool:
    return set(mechanisms_in(final)) <= {*mechanisms_in(asked), "GSSAPI"}  # nobody can log in with Kerberos here


def _is_same_store(final: str, asked: str) -> bool:
    return os.path.join(SECRETS_FOLDER, final) == os.path.join(SECRETS_FOLDER, asked)


def _items(text: str, separator: str) -> set[str]:
    return {item.strip() for item in text.split(separator)} - {""}


OF_ACLS = (
    Admission(("allow.everyone.if.no.acl.found",), "false", _is_no_more_true),
    Admission(("super.users",), "", _has_no_more_principals),
    Admission(("ssl.principal.mapping.rules",), "DEFAULT"),
    Admission(("sasl.oauthbearer.sub.claim.name",), "sub"),
)
OF_LOGINS = (
    Admission((MECHANISMS,), ",".join(PASSWORD_MECHANISMS), _has_no_more_mechanisms),
    Admission((KEYS,)),
    Admission(("sasl.oauthbearer.expected.issuer",)),
    Admission(("sasl.oauthbearer.expected.audience",), is_within=_has_no_more_items),
    Admission((ANY_ISSUER,), "false", _is_no_more_true),
    Admission((ANY_AUDIENCE,), "false", _is_no_more_true),
    Admission(("connections.max.reauth.ms",)),
)
OF_LISTED_USERS = (
    Admission(("plain.sasl.jaas.config",), ""),
    Admission(("client.users",), ""),
    Admission(("client.passwords",), ""),
)
OF_TLS = (Admission(("ssl.enabled.protocols",), is_within=_has_no_more_items),)
OF_CERTIFICATES = (
    Admission(
        ("ssl.truststore.location", "tls.truststore.file", "ssl.truststore.filename"),
        is_within=_is_same_store,
        our_name="ssl.ca.location",
    ),
)
