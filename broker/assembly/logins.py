"""Sets up SASL authentication, creates the first user, and warns about settings that lock every client out."""

import asyncio
import logging
from contextlib import AsyncExitStack
from importlib.util import find_spec
from typing import TYPE_CHECKING

from walrusmq._extras import the_extra
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.proposer import Proposer
from walrusmq.broker.metadata.users import setting
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.broker.settings.logins import (
    ANY_AUDIENCE,
    ANY_ISSUER,
    AUDIENCE,
    ISSUER,
    KEYS,
    MECHANISMS,
    PASSWORD_MECHANISMS,
    TOKEN_MECHANISM,
    mechanisms_in,
    possible_mechanisms,
)
from walrusmq.broker.settings.sources import quote_text
from walrusmq.metrics import Metrics
from walrusmq.protocol.errors import DuplicateResource, KafkaError
from walrusmq.protocol.scram import Credential, ScramMechanism
from walrusmq.runtime.disk.files import keep_to_owner
from walrusmq.runtime.text.saved_text import UnreadableText, read_password

if TYPE_CHECKING:
    from walrusmq.broker.server.login_rules import LoginRules
    from walrusmq.broker.server.logins import Logins
    from walrusmq.broker.server.refused_clients import RefusedClients

logger = logging.getLogger("walrusmq.logins")

#: The lowest size limit for requests before authentication. ApiVersions and SCRAM's messages must fit into it.
LEAST_FRAME_BYTES = 1024


def new_logins(settings: Settings, image: ClusterImage, metrics: Metrics, refused: RefusedClients) -> Logins | None:
    """Build the component that authenticates clients. Returns None if no port uses SASL."""
    if not settings.has_logins:
        return None
    from walrusmq.broker.server.logins import Logins

    return Logins(login_rules(settings), lambda: image.users, metrics, refused)


def login_rules(settings: Settings) -> LoginRules:
    """Build the rules for authentication from the current settings.

    The mechanisms can change at run time, but OAUTHBEARER only works if it was enabled at startup, when its keys are
    set up. If a change leaves no usable mechanism, the mechanisms that were set at startup apply.
    """
    from walrusmq.broker.server.login_rules import LoginRules, TokenRules

    at_start = mechanisms_in(settings.value_at_start(MECHANISMS))
    possible = possible_mechanisms(settings.value_at_start(MECHANISMS))
    enabled = tuple(name for name in mechanisms_in(settings.sasl_enabled_mechanisms) if name in possible)
    tokens = TokenRules(
        keys_location=settings.sasl_oauthbearer_jwks_endpoint_url or "",
        refresh_ms=max(1, settings.sasl_oauthbearer_jwks_endpoint_refresh_ms),
        audiences=tuple(filter(None, map(str.strip, settings.sasl_oauthbearer_expected_audience.split(",")))),
        issuer=settings.sasl_oauthbearer_expected_issuer or None,
        subject_claim=settings.sasl_oauthbearer_sub_claim_name,
        clock_skew_s=max(0, settings.sasl_oauthbearer_clock_skew_seconds),
    )

    return LoginRules(
        mechanisms=enabled or at_start,
        max_frame_bytes=max(LEAST_FRAME_BYTES, settings.sasl_server_max_receive_size),
        timeout_ms=settings.login_timeout_ms,
        closes_late_logins=settings.is_stated("login.timeout.ms"),
        failure_delay_ms=settings.connection_failed_authentication_delay_ms,
        session_ms=settings.connections_max_reauth_ms,
        tokens=tokens if TOKEN_MECHANISM in at_start else None,
    )


async def start_logins(settings: Settings, logins: Logins | None, opened: AsyncExitStack) -> None:
    """Start authentication. Raises SettingError if settings are missing, or the tokens' key file can't be used."""
    _refuse_incomplete_logins(settings)
    if logins is None:
        return
    opened.push_async_callback(logins.stop)
    try:
        await logins.start()
    except (OSError, ValueError) as error:
        raise SettingError(f"the file in {KEYS} can't be used: {error}") from None


async def make_first_user(settings: Settings, image: ClusterImage, proposer: Proposer) -> None:
    """Create ``first.user`` if the cluster has no user. Raises SettingError if its password can't be read."""
    if image.users.by_name:
        return
    if settings.first_user is None:
        has_other_way = settings.listed_users or TOKEN_MECHANISM in mechanisms_in(settings.sasl_enabled_mechanisms)
        if settings.has_logins and not has_other_way:
            logger.warning("there is no user yet, so nobody can log in: set first.user and first.password.file")
        return

    password = _first_password(settings)
    credentials = await asyncio.to_thread(
        lambda: [Credential.of_password(mechanism, password) for mechanism in ScramMechanism]
    )
    try:
        await proposer.propose(setting(settings.first_user, credentials, is_first=True))
    except DuplicateResource:
        logger.debug("another node has created the first user")
    except KafkaError as error:
        logger.error("the first user can't be created, and the next start tries again: %s", error)
    else:
        logger.info("created the first user, %r", settings.first_user)


def hide_credentials(settings: Settings, image: ClusterImage, folder: str) -> None:
    """Make the metadata folder private, because its password hashes would allow offline guessing.

    Credentials are replicated to every node. So a node without security settings does this too, as soon as the cluster
    has a user.
    """
    is_hidden = False

    def check(*_: object) -> None:
        nonlocal is_hidden
        if is_hidden or not (settings.protection.is_on or image.users.by_name):
            return
        is_hidden = True
        try:
            keep_to_owner(folder)
        except OSError as error:
            logger.warning("other users of this machine can read the credentials in %s: %s", folder, error.strerror)

    check()
    image.subscribe(check)


def report_lockout(settings: Settings, image: ClusterImage) -> None:
    """Warn if the ACLs lock every client out."""
    has_way_in = settings.super_users or settings.allow_everyone_if_no_acl_found or image.acls.rules
    if settings.protection.has_acls and not has_way_in:
        logger.warning("there is no ACL yet, so nobody may do anything: set super.users")


def _first_password(settings: Settings) -> str:
    """The password of ``first.user``. Raises SettingError."""
    if settings.first_password is not None:
        return settings.first_password.text.rstrip("\r\n")  # env files and `echo` often add a line ending
    path = settings.first_password_file or ""
    try:
        return read_password(path)
    except (OSError, UnreadableText) as error:
        why = error.strerror if isinstance(error, OSError) else error
        raise SettingError(f"can't read {quote_text(path)} (setting first.password.file): {why}") from None


def _refuse_incomplete_logins(settings: Settings) -> None:
    """Raise SettingError if the settings for authentication are incomplete.

    The SASL settings are only checked if a port uses SASL.
    """
    passwords = [source for source in (settings.first_password, settings.first_password_file) if source is not None]
    expected = 0 if settings.first_user is None else 1
    if len(passwords) != expected:
        raise SettingError("first.user goes together with exactly one of first.password and first.password.file")
    if settings.first_password is not None and not _first_password(settings):
        raise SettingError("first.password is empty")

    if not settings.has_logins:
        return
    enabled = mechanisms_in(settings.sasl_enabled_mechanisms)
    reported = f"{MECHANISMS} is {quote_text(settings.sasl_enabled_mechanisms)} ({settings.origin(MECHANISMS)})"
    if not enabled or not set(enabled) <= {*PASSWORD_MECHANISMS, TOKEN_MECHANISM}:
        raise SettingError(f"{reported}, but must be a list of {', '.join(PASSWORD_MECHANISMS)} and {TOKEN_MECHANISM}")

    if TOKEN_MECHANISM not in enabled:
        return
    if not settings.sasl_oauthbearer_jwks_endpoint_url:
        raise SettingError(f"{reported}, so set {KEYS}: only signed tokens are accepted")
    for expected_name, waiver, stranger in (
        (ISSUER, ANY_ISSUER, "another issuer with the same keys"),
        (AUDIENCE, ANY_AUDIENCE, "another application"),
    ):
        if not (settings.value(expected_name) or "").strip(", ") and not settings.value(waiver):
            raise SettingError(
                f"{reported}, so set {expected_name}: otherwise a token of {stranger} would log in. To allow that, "
                f"set {waiver}=true"
            )

    if find_spec("jwt") is None or find_spec("cryptography") is None:
        raise SettingError(f"{reported}, which needs {the_extra('oauth')}")
