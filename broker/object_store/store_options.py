"""Opens a cloud's store with the node's settings, and with those of the cloud's variables that don't contradict them.

obstore starts from all variables with the cloud's prefix, and lays its config over them key by key. Several keys have
the same purpose, and a variable's key may win: see ``build`` in each builder.rs of the Rust crate object_store.
"""

import contextlib
import logging
import os
import re
import threading
from collections.abc import Iterator, Mapping
from datetime import timedelta
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlsplit

if TYPE_CHECKING:
    from walrusmq.broker.settings import Settings

logger = logging.getLogger("walrusmq.store")


class Cloud(NamedTuple):
    """How obstore is configured for one kind of store."""

    prefix: str
    """The beginning of its variables' names."""
    options: dict[str, str]
    """obstore's name for each setting, without ``remote.storage.``."""
    rivals: dict[str, str]
    """For each setting, a pattern for the variables that have the same purpose."""


CLOUDS = {
    "s3": Cloud(
        prefix="AWS_",
        options={
            "endpoint": "endpoint",
            "region": "region",
            "access.key": "access_key_id",
            "secret.key": "secret_access_key",
        },
        rivals={
            "endpoint": "AWS_(ENDPOINT(_URL(_S3)?)?|ALLOW_INVALID_CERTIFICATES)",
            "region": "AWS_(DEFAULT_)?REGION",
            "access.key": "AWS_(ACCESS_KEY_ID|SKIP_SIGNATURE)",
            "secret.key": "AWS_(SECRET_ACCESS_KEY|(SESSION_)?TOKEN)",
        },
    ),
    "az": Cloud(
        prefix="AZURE_",
        options={"endpoint": "endpoint", "access.key": "account_name", "secret.key": "account_key"},
        rivals={
            "endpoint": "AZURE_((STORAGE_)?ENDPOINT|STORAGE_USE_EMULATOR|ALLOW_INVALID_CERTIFICATES)",
            "access.key": "AZURE_STORAGE_ACCOUNT_NAME",
            "secret.key": "AZURE_STORAGE_((ACCOUNT|ACCESS|MASTER)_KEY|TOKEN)"
            "|AZURE_(FABRIC_.*|CREDENTIAL_TYPE|SKIP_SIGNATURE)",
        },
    ),
    "gs": Cloud(
        prefix="GOOGLE_",
        options={"endpoint": "base_url", "secret.key": "service_account_key"},
        rivals={
            "endpoint": "GOOGLE_(BASE_URL|ALLOW_INVALID_CERTIFICATES)",
            "secret.key": "SERVICE_ACCOUNT|GOOGLE_(SERVICE_ACCOUNT(_PATH|_KEY)?|BEARER_TOKEN|SKIP_SIGNATURE)",
        },
    ),
}
S3_ENDPOINT_VARIABLES = ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT")
"""The first that is set wins. Other variables that begin like these are for other services."""
HEADER_VARIABLES = ("AWS_ACCESS_KEY_ID", "AWS_SESSION_TOKEN", "AWS_REGION", "AWS_DEFAULT_REGION")
"""obstore panics if one of these variables contains a line ending, as values from files often do."""
TEMPORARY_KEY_PREFIX = "ASIA"
"""AWS's access key ids that begin so work only with a session token."""
CLIENT_OPTIONS = (
    "allow_http",
    "allow_invalid_certificates",
    "http1_only",
    "http2_only",
    "proxy_ca_certificate",
    "proxy_excludes",
    "proxy_url",
    "user_agent",
)
"""The HTTP client's options that variables may set. obstore drops their variables when it is given any option."""
TIMEOUTS = {"connect_timeout": timedelta(seconds=5), "timeout": timedelta(days=1)}
"""Each call has a timeout of its own, which depends on its size."""
RETRIES: Any = {
    "max_retries": 3,
    "retry_timeout": timedelta(seconds=10),
    "backoff": {"init_backoff": timedelta(seconds=0.1), "max_backoff": timedelta(seconds=2), "base": 3},
}
"""obstore's own retries, for lost connections and throttling. Callers also retry later."""

_hiding = threading.Lock()


def open_cloud_store(url: str, settings: Settings) -> Any:
    """Create obstore's store, which sends nothing yet. Raises ValueError, and obstore's errors."""
    from obstore.store import from_url

    scheme = urlsplit(url).scheme
    cloud = CLOUDS[scheme]
    given = _given_values(settings)

    overruled = _overruled_variables(cloud, given)
    blank = {name for name, text in os.environ.items() if name.startswith(cloud.prefix) and not text}
    hidden = overruled | blank
    variables = {name: text for name, text in os.environ.items() if name not in hidden}

    config: Any = {option: given[name] for name, option in cloud.options.items() if name in given}
    if scheme == "s3":
        _refuse_unsendable(variables)
        config |= s3_defaults(given.get("endpoint"), variables)

    client = _client_options(cloud, given.get("endpoint", ""), variables)
    with _hide_variables(hidden):
        return from_url(url, config=config, client_options=client, retry_config=RETRIES)


def report_overruled(url: str, settings: Settings) -> None:
    """Log the variables that are ignored, because a setting has the same purpose."""
    cloud = CLOUDS.get(urlsplit(url).scheme)
    if cloud and (overruled := _overruled_variables(cloud, _given_values(settings))):
        logger.info("the settings remote.storage.* win over these variables: %s", ", ".join(sorted(overruled)))


def s3_defaults(endpoint: str | None, variables: Mapping[str, str]) -> dict[str, str]:
    """The options that differ from obstore's defaults. Its variables, such as AWS_CHECKSUM_ALGORITHM, still win."""
    options = {"disable_bulk_delete": "true"}  # some stores lack that call, and objects are deleted one by one anyway

    url = endpoint or next((variables[name] for name in S3_ENDPOINT_VARIABLES if name in variables), "")
    if not url or ".amazonaws.com" in url:  # Object Lock demands a checksum, but not every other store accepts one
        options["checksum_algorithm"] = "sha256"
    return {name: value for name, value in options.items() if f"AWS_{name.upper()}" not in variables}


def _given_values(settings: Settings) -> dict[str, str]:
    """The settings that have a value, by their names without ``remote.storage.``."""
    access_key = settings.remote_storage_access_key
    secret_key = settings.remote_storage_secret_key
    values = {
        "endpoint": (settings.remote_storage_endpoint or "").rstrip("/"),
        "region": settings.remote_storage_region,
        "access.key": access_key.text if access_key else None,
        "secret.key": secret_key.text if secret_key else None,
    }
    return {name: text for name, text in values.items() if text}


def _overruled_variables(cloud: Cloud, given: Mapping[str, str]) -> set[str]:
    patterns = [pattern for name, pattern in cloud.rivals.items() if name in given]
    overruled = {name for name in os.environ if any(re.fullmatch(pattern, name) for pattern in patterns)}

    if _is_token_for(given.get("access.key")):
        overruled -= {"AWS_SESSION_TOKEN", "AWS_TOKEN"}
    return overruled


def _is_token_for(access_key: str | None) -> bool:
    """Whether the variable with AWS's session token belongs to the configured key. There is no setting for a token."""
    if access_key is None:
        return True

    owner = os.environ.get("AWS_ACCESS_KEY_ID")
    return owner == access_key if owner else access_key.startswith(TEMPORARY_KEY_PREFIX)


def _refuse_unsendable(variables: Mapping[str, str]) -> None:
    for name in HEADER_VARIABLES:
        if not re.fullmatch(r"[!-~]*", variables.get(name, "")):
            raise ValueError(f"the variable {name} has a line ending, or another character that can't be sent")


def _client_options(cloud: Cloud, endpoint: str, variables: Mapping[str, str]) -> Any:
    names = {option: cloud.prefix + option.upper() for option in CLIENT_OPTIONS}
    options: dict[str, object] = {option: variables[name] for option, name in names.items() if name in variables}

    if endpoint.startswith("http://"):
        options["allow_http"] = True
    return options | TIMEOUTS


@contextlib.contextmanager
def _hide_variables(names: set[str]) -> Iterator[None]:
    """Hide variables from libraries outside Python. `os.environ` keeps them."""
    with _hiding:
        values = {name: os.environ[name] for name in names}
        for name in values:
            os.unsetenv(name)

        try:
            yield
        finally:
            for name, text in values.items():
                os.putenv(name, text)
