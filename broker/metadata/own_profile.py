"""Builds the *profile* that a node registers: the cluster settings that it states, its capabilities and protections.

Nodes of different versions compare capabilities by their names, so the names must never change.
"""

from collections.abc import Iterator
from functools import cache
from importlib.util import find_spec

from walrusmq.broker.metadata.capabilities import CODECS_EXTRA, SCHEMAS_EXTRA
from walrusmq.broker.metadata.own_protections import protections_of
from walrusmq.broker.metadata.profiles import Capability, NodeProfile, StatedValue
from walrusmq.broker.settings.listeners import CLIENT_LISTENER, PLAINTEXT
from walrusmq.broker.settings.logins import MECHANISMS, mechanisms_in
from walrusmq.broker.settings.node_settings import CLUSTER_SETTINGS, Settings

#: The packages whose presence shows that an extra is installed. They are only located, since imports slow a start down.
EXTRAS = {CODECS_EXTRA: ("cramjam",), SCHEMAS_EXTRA: ("jsonschema_specifications", "google")}


def profile_of(settings: Settings) -> NodeProfile:
    """Describe the settings that the node was started with."""
    protections = list(protections_of(settings))
    return NodeProfile(
        settings=[_stated_value(name, settings) for name in CLUSTER_SETTINGS if settings.is_stated(name)],
        capabilities=list(_capabilities(settings)),
        protections=[each.name for each in protections if each.is_on],
        absent_protections=[each.name for each in protections if not each.is_on],
    )


def absent_protections(settings: Settings) -> list[str]:
    """The ways to keep clients out that this node doesn't use."""
    return [each.name for each in protections_of(settings) if not each.is_on]


def _stated_value(name: str, settings: Settings) -> StatedValue:
    setting = CLUSTER_SETTINGS[name]
    assert not setting.is_secret, "a secret belongs to its node"
    value = settings.value_at_start(name)

    stated = StatedValue(name=name, text=setting.type.render(value))
    if setting.keeps is not None:
        stated.keeps = setting.keeps(value)
        stated.default_keeps = setting.keeps(setting.default)
    return stated


def _capabilities(settings: Settings) -> Iterator[Capability]:
    for listener in settings.client_listeners:
        name = PLAINTEXT if listener.key == CLIENT_LISTENER else listener.name
        yield Capability(name=f"the listener {name}", value=listener.protocol, is_needed_to_lead=True)

    for mechanism in _mechanisms(settings):
        yield Capability(name=f"{mechanism} in {MECHANISMS}", is_needed_to_lead=True)

    if (url := settings.remote_storage_url) is not None:
        yield Capability(name="remote.storage.url", value=url.rstrip("/"), is_needed_to_lead=True)

    for extra, packages in EXTRAS.items():
        if all(map(_is_installed, packages)):
            yield Capability(name=extra, is_needed_to_lead=True)

    if settings.protection.has_acls and settings.super_users:
        users = {user.strip() for user in settings.super_users.split(";")} - {""}
        yield Capability(name="super.users", value=";".join(sorted(users)))


def _mechanisms(settings: Settings) -> tuple[str, ...]:
    return mechanisms_in(settings.value_at_start(MECHANISMS)) if settings.has_logins else ()


@cache
def _is_installed(package: str) -> bool:
    try:
        return find_spec(package) is not None
    except ImportError, ValueError:  # the embedding program has blocked the package, or replaced it with a mock
        return False
