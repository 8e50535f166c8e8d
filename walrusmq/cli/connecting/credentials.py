"""Turns a command's flags, variables and ``client.properties`` into a TLS context and a login."""

import json
import os
import re
import ssl
import sys
import tempfile
from base64 import b64encode
from collections.abc import Mapping
from contextlib import ExitStack
from functools import partial
from urllib.parse import quote_plus, unquote, urlencode, urlsplit

import click

from walrusmq.cli.output.terminal import at_stop_signals, interrupt, printable
from walrusmq.cli.parsing.commands import Failed
from walrusmq.client.login import MECHANISMS, OAUTHBEARER, Login, TokenProvider
from walrusmq.runtime.text.saved_text import UnreadableText, decode, expand_path, password_in, read_password

PROTOCOLS = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
#: The default mechanism. Unlike PLAIN, SCRAM doesn't reveal the password to the network or to the broker.
USUAL_MECHANISM = "SCRAM-SHA-256"
PASSWORD_VARIABLE = "WALRUS_PASSWORD"
TOKEN_URL = "sasl.oauthbearer.token.endpoint.url"
TOKEN_TIMEOUT_S = 3.0
MAX_TOKEN_RESPONSE_BYTES = 1 << 20
MAX_PASSWORD_BYTES = 1 << 16

_PEM_BLOCK = re.compile(r"(-----BEGIN [A-Z0-9 ]++-----)([^-]*+)(-----END [A-Z0-9 ]++-----)")

type Properties = Mapping[str, str]
"""Connection properties, under librdkafka's names."""


def protocol_in(properties: Properties) -> str:
    """The security protocol. If none is named, the other properties show which is meant."""
    named = properties.get("security.protocol", "").upper().replace("-", "_")
    if named and named not in PROTOCOLS:
        raise Failed(f"security.protocol must be one of {', '.join(PROTOCOLS)}")
    if named:
        return named

    has_tls = any(name.startswith("ssl.") and not name.endswith("store.password") for name in properties)
    has_login = "sasl.username" in properties or TOKEN_URL in properties
    if has_login:
        return "SASL_SSL" if has_tls else "SASL_PLAINTEXT"
    return "SSL" if has_tls else "PLAINTEXT"


def login_of(
    properties: Properties, password_file: str | None, token_file: str | None, variable: str | None = PASSWORD_VARIABLE
) -> Login:
    """Build the SASL credentials. If no password was given, prompt for it on the terminal."""
    has_token = token_file is not None or (TOKEN_URL in properties and "sasl.username" not in properties)
    named = properties.get("sasl.mechanism", "").upper().replace("_", "-")
    mechanism = named or (OAUTHBEARER if has_token else USUAL_MECHANISM)
    if mechanism not in MECHANISMS:
        raise Failed(f"sasl.mechanism must be one of {', '.join(MECHANISMS)}")

    if mechanism == OAUTHBEARER:
        return Login(mechanism, "", "", _tokens(properties, token_file))

    user = properties.get("sasl.username")
    if not user:
        raise click.UsageError("a login needs a name: add --user, or --command-config with a file that has one")
    if password_file is not None:
        return Login(mechanism, user, secret_in(password_file, "--password-file"))

    password = properties.get("sasl.password") or (variable and os.environ.get(variable, "").rstrip("\r\n"))
    if not password and not any(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stderr)):
        alternative = f", or set {variable}" if variable else ""
        raise Failed(f"there is no password for {user}: add --password-file{alternative}")
    return Login(mechanism, user, password or ask_password(f"Password of {user}"))


def ask_password(question: str, *, twice: bool = False) -> str:
    """Ask on the terminal, without showing what is typed."""
    with at_stop_signals(interrupt):
        return str(click.prompt(printable(question), hide_input=True, confirmation_prompt=twice, err=True))


def secret_in(path: str, flag: str) -> str:
    """Read a secret from a file that has one line. The path ``-`` means standard input."""
    try:
        if path != "-":
            return read_password(expand_path(path))
        return password_in(decode(b"" if sys.stdin is None else sys.stdin.buffer.read(MAX_PASSWORD_BYTES)))
    except (OSError, UnreadableText) as error:
        why = error.strerror if isinstance(error, OSError) else error
        raise Failed(f"can't read {'standard input' if path == '-' else f'the file in {flag}'}: {why}") from None


def _tokens(properties: Properties, token_file: str | None) -> TokenProvider:
    """The source of OAuth tokens. A token file is reread at each authentication, since tokens are rotated."""
    url = properties.get(TOKEN_URL, "")
    if token_file is None and url.startswith("file:"):
        token_file = unquote(urlsplit(url).path)
    if token_file is not None:
        token = secret_in(token_file, "--token-file")
        return partial(secret_in, token_file, "--token-file") if os.path.isfile(token_file) else token
    if not url.startswith(("https://", "http://")) or "sasl.oauthbearer.client.id" not in properties:
        raise Failed(f"{OAUTHBEARER} needs --token-file, or {TOKEN_URL} with a client id and secret")
    return partial(_fetch_token, properties)


def _fetch_token(properties: Properties) -> str:
    """Ask the issuer for a token (RFC 6749, section 4.4)."""
    from urllib.request import Request, urlopen

    form = {"grant_type": "client_credentials", "scope": properties.get("sasl.oauthbearer.scope", "")}
    client = ":".join(quote_plus(properties.get(f"sasl.oauthbearer.client.{part}", "")) for part in ("id", "secret"))
    request = Request(properties[TOKEN_URL], urlencode({name: text for name, text in form.items() if text}).encode())
    request.add_unredirected_header("Authorization", f"Basic {b64encode(client.encode()).decode()}")
    with urlopen(request, timeout=TOKEN_TIMEOUT_S) as response:
        answer = json.loads(response.read(MAX_TOKEN_RESPONSE_BYTES))
    if not isinstance(answer, dict) or "access_token" not in answer:
        raise ValueError("the issuer's answer has no access_token")
    return str(answer["access_token"])


def tls_context_of(properties: Properties) -> ssl.SSLContext:
    """Trust the CA that is named, or else the system's CAs. Present a certificate if one is named."""
    from walrusmq.runtime.tls.credential_files import BadCredentials
    from walrusmq.runtime.tls.credentials import client_context

    with ExitStack() as temporary:
        try:
            files = {part: _pem_file(properties, part, temporary) for part in ("ca", "certificate", "key")}
            context = client_context(
                **files,
                key_password=properties.get("ssl.key.password") or properties.get("ssl.keystore.password") or None,
                ca_password=properties.get("ssl.truststore.password"),
            )
        except (BadCredentials, UnreadableText) as error:
            raise Failed(str(error)) from None
    if properties.get("ssl.endpoint.identification.algorithm", "https").lower() in ("", "none"):
        context.check_hostname = False
    if properties.get("enable.ssl.certificate.verification", "true").lower() == "false":
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context


def _pem_file(properties: Properties, part: str, temporary: ExitStack) -> str | None:
    """The path of the PEM file for ``part``.

    OpenSSL only reads keys from files, so inline PEM text is written to a private temporary folder.
    """
    text = properties.get(f"ssl.{part}.pem")
    path = properties.get(f"ssl.{part}.location")
    if not text:
        return expand_path(path) if path and (part, path) != ("ca", "probe") else None
    folder = temporary.enter_context(tempfile.TemporaryDirectory())  # Windows can't reopen a NamedTemporaryFile
    with open(os.path.join(folder, f"ssl.{part}.pem"), "w", encoding="utf-8") as file:
        for begin, content, end in _PEM_BLOCK.findall(text):  # Java's properties lose the line breaks
            file.write("\n".join([begin, *re.findall(".{1,64}", "".join(content.split())), end, ""]))
    return file.name
