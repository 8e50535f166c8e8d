"""Loads a node's settings from all sources, checks that they are consistent, and records each value's origin."""

import dataclasses
import logging
import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from walrusmq.broker.settings import declared
from walrusmq.broker.settings import listeners as listening
from walrusmq.broker.settings.logins import LoginSettings
from walrusmq.broker.settings.protection import (
    Protection,
    ignored_check,
    is_blank_guard,
    names_tls_listener_for_nodes,
    protection_of,
    refuse_false_protection,
    uses_tls,
)
from walrusmq.broker.settings.scopes import Scope
from walrusmq.broker.settings.share_settings import ShareSettings
from walrusmq.broker.settings.sources import (
    CONFIG_VARIABLE,
    IMAGE_ORIGIN,
    IMAGE_VARIABLE,
    KAFKAS_NAMES,
    SWITCH_VARIABLE,
    UNSET,
    Setting,
    SettingError,
    Source,
    as_texts,
    is_secret_name,
    is_switched_on,
    origin_in_words,
    read_value,
    read_variables,
    settings_file_path,
    unknown_setting,
)
from walrusmq.broker.settings.store_settings import RestoreUrl, StoreSettings
from walrusmq.broker.settings.topic_defaults import TopicDefaults
from walrusmq.broker.settings.transaction_settings import TransactionSettings
from walrusmq.broker.settings.typed_values import ALL_INTERFACES
from walrusmq.broker.settings.value_types import HIDDEN, HiddenText, missing_codec
from walrusmq.runtime.network.address import Address

logger = logging.getLogger("walrusmq.settings")

#: Kafka's settings without effect that ask for replicas, with the settings that decide that here. Their defaults hold.
REPLICA_PROMISES = {
    "share.coordinator.state.topic.min.isr": "min.insync.replicas",
    "share.coordinator.state.topic.replication.factor": "offsets.topic.replication.factor",
    "transaction.state.log.min.isr": "min.insync.replicas",
}


@dataclasses.dataclass(slots=True, kw_only=True, init=False, eq=False, repr=False)
class Settings(
    declared.IdentitySettings,
    declared.AddressSettings,
    declared.ClusterSettings,
    declared.StorageSettings,
    declared.TlsSettings,
    LoginSettings,
    declared.AclSettings,
    declared.GroupSettings,
    ShareSettings,
    TransactionSettings,
    declared.RegistrySettings,
    StoreSettings,
    declared.LimitSettings,
    declared.LoggingSettings,
    TopicDefaults,
):
    """The settings of one node, checked; :meth:`load` makes them from text.

    Each base class declares one section of settings. ``--help-all`` and the manual list the sections in this order.
    """

    #: The source of each non-default value, by dotted name.
    sources: dict[str, Source] = dataclasses.field(default_factory=dict)
    #: Kafka's name for each setting that was given under that name.
    given_as: dict[str, str] = dataclasses.field(default_factory=dict)
    #: The given values of Kafka's settings that have no effect here, by dotted name.
    without_effect: dict[str, Any] = dataclasses.field(default_factory=dict)
    #: The values of ``listener.name.NAME.SETTING``, by the listener's name and then by the setting's name.
    of_listeners: dict[str, dict[str, Any]] = dataclasses.field(default_factory=dict)
    #: The advertised address of each listener but the main one, by its key.
    advertised_by_others: dict[str, Address | None] = dataclasses.field(default_factory=dict)
    #: What is known of the advertised address of each listener that has no whole one, by its key.
    advertised_in_part: dict[str, Address] = dataclasses.field(default_factory=dict)
    #: The settings that were given as ``:PORT``, which means all interfaces in both address families.
    without_host: set[str] = dataclasses.field(default_factory=set)
    #: The advertised addresses whose host our container image has filled in, because the user has named none.
    assumed_addresses: set[Address] = dataclasses.field(default_factory=set)
    #: The port that each listener was bound to, by name. The node sets this in its own copy of the settings.
    real_ports: dict[str, int] = dataclasses.field(default_factory=dict)
    #: The name of a listener that the embedding program uses itself. The node doesn't warn that it is unprotected.
    hosts_listener: str | None = None
    #: Whether a topic's segment.bytes may be under 1 MB, as in Kafka 3. Only the test kit's brokers allow that.
    allows_tiny_segments: bool = False
    #: Some of Kafka's rules that only strict test brokers follow, since they are slower or can lose records.
    #: Heartbeats don't come sooner after a change, and a member that seems replaced keeps its session.
    keeps_heartbeat_intervals: bool = False
    #: A share group begins at the end, gets aborted records, and has no dead-letter topic, unless it is told so.
    has_kafkas_share_defaults: bool = False
    #: A leader answers acks=1 without its followers.
    answers_acks_1_alone: bool = False
    #: A segment's age, size and retention don't seal it. The test kit does, when the next record arrives.
    seals_only_on_append: bool = False
    #: Retention goes by the records' timestamps alone, and an idle group's offsets expire after a week.
    has_kafkas_expiry: bool = False
    #: The file that was read, if any.
    file: str | None = None
    #: The run-time values for all nodes and for this one, by dotted name.
    for_all_nodes: dict[str, Any] = dataclasses.field(default_factory=dict)
    for_this_node: dict[str, Any] = dataclasses.field(default_factory=dict)
    #: The cluster's values that replace this node's own, by dotted name. Run-time values win over them.
    from_cluster: dict[str, Any] = dataclasses.field(default_factory=dict)
    #: Cached rows for a topic without overrides (see `topic_configs.describe`).
    inherited_configs: tuple[Any, ...] = ()
    #: The users in Kafka's JAAS settings or Bitnami's variables, with their passwords.
    listed_users: dict[str, HiddenText] = dataclasses.field(default_factory=dict)
    #: The topics in ``KAFKA_CREATE_TOPICS``: see `kafka_images.settings.older_images.ListedTopic`.
    listed_topics: Sequence[tuple[str, int, int, str | None]] = ()
    #: What Kafka or Redpanda would log once it is ready, if the node stands in for it. ``{id}`` is the node's id.
    awaited_lines: Sequence[str] = ()
    #: Redpanda's schema registry may have several addresses. These are the ones besides ``schema.registry.listen``.
    more_registry_addresses: Sequence[Address] = ()
    #: Messages about the settings, with their log levels. The node logs them when it starts.
    notes: list[tuple[int, str]] = dataclasses.field(default_factory=list)
    #: Security settings that were given an empty value, with the source and the text. They are applied last, so that
    #: they can't erase a value from another source.
    _blanks: dict[str, tuple[Source, str]] = dataclasses.field(default_factory=dict)
    _protection: Protection | None = None
    _at_start: dict[str, Any] = dataclasses.field(default_factory=dict)
    _origins: dict[str, tuple[Source, str]] = dataclasses.field(default_factory=dict)

    def __init__(self, **values: Any) -> None:
        # Compiling the dataclass's own constructor, with a parameter for each setting, would slow every start down.
        for field in dataclasses.fields(self):
            default = field.default if field.default_factory is dataclasses.MISSING else field.default_factory()
            setattr(self, field.name, values.pop(field.name, default))
        if values:
            raise TypeError(f"Settings() got an unexpected keyword argument {next(iter(values))!r}")

    @classmethod
    def check_each(cls, given: Mapping[str, str], file: str) -> None:
        """Raise a SettingError that names this file, if a name or a value is wrong in itself."""
        settings = cls(file=file)
        settings._set_all(given.items(), Source.FILE)

    @classmethod
    def load(
        cls,
        given: Mapping[str, object] | None = None,
        environ: Mapping[str, str] | None = None,
        file: str | None = None,
    ) -> Settings:
        """Load settings.

        In order of priority, they come from flags, environment variables, a TOML file and defaults.

        A properties file and Kafka's variables come just above the defaults: see `kafka_images.settings`.

        ``given`` maps dotted names to values: text as in a flag, numbers, booleans, paths or lists of these.
        ``file`` wins over ``WALRUS_CONFIG`` in ``environ``. Raises :class:`SettingError`.
        """
        settings = cls._merge(given, environ, file)
        refuse_false_protection(settings, settings.protection)
        return settings

    @classmethod
    def _merge(
        cls, given: Mapping[str, object] | None, environ: Mapping[str, str] | None, file: str | None
    ) -> Settings:
        environ = environ or {}
        settings = cls(file=settings_file_path(os.fspath(file or environ.get(CONFIG_VARIABLE, ""))))
        properties = settings.file if (settings.file or "").lower().endswith(".properties") else None

        if settings.file and not properties:
            settings._adopt_file(settings.file)
        in_file = settings._given_values()

        settings._set_all(read_variables(environ, SETTINGS), Source.ENVIRONMENT)
        settings._set_all(as_texts(given or {}), Source.FLAG)
        if settings.without_effect:
            names = ", ".join(settings.without_effect)
            settings.notes.append((logging.INFO, f"these Kafka settings have no effect here: {names}"))
        settings._load_kafka_setup(environ, properties)

        settings._settle_protection()
        listening.follow_listeners(settings)
        if settings.schema_registry_listen is not None and not settings.is_given("schema.registry"):
            settings.schema_registry = True
            settings.sources["schema.registry"] = settings.sources["schema.registry.listen"]
        listening.derive_ports(settings)
        if settings.restore is not None and settings.remote_storage_url is None:
            settings.remote_storage_url = RestoreUrl.of(settings.restore).root
            settings.sources["remote.storage.url"] = settings.sources["restore"]

        settings._refuse_contradictions()
        settings._note_overrides(in_file)
        return settings

    @property
    def client_listeners(self) -> tuple[listening.ClientListener, ...]:
        """The client ports other than the gateway, the main one first."""
        return listening.client_listeners(self)

    @property
    def gateway_protocol(self) -> str:
        """The protocol of ``gateway.listen``."""
        followed = listening.followed_by_gateway(self)
        return self.gateway_security_protocol or (listening.PLAINTEXT if followed is None else followed.protocol)

    @property
    def protection(self) -> Protection:
        """The authentication that each port requires, and whether ACLs are enforced."""
        return self._protection or protection_of(self)

    @property
    def has_logins(self) -> bool:
        """Whether clients log in on any port."""
        return self.protection.has_logins

    @property
    def has_node_tls(self) -> bool:
        """Whether ``internal.listen`` uses TLS."""
        is_implied = self.protection.implies_tls or names_tls_listener_for_nodes(self)
        return uses_tls(self.security_inter_broker_protocol, self.internal_listen, is_implied=is_implied)

    def uses_https(self, address: Address) -> bool:
        """Whether the overview page or the schema registry uses TLS, if it listens on this address."""
        return uses_tls(self.http_security_protocol, address, is_implied=self.protection.implies_tls)

    def source(self, name: str) -> Source:
        """Where the value of the setting with this dotted name came from."""
        if name in self.for_this_node:
            return Source.THIS_NODE
        if name in self.for_all_nodes:
            return Source.ALL_NODES
        if name in self.from_cluster:
            return Source.CLUSTER
        return self.source_at_start(name)

    def source_at_start(self, name: str) -> Source:
        """Where the value that the node was started with came from."""
        return self.sources.get(name, Source.DEFAULT)

    def is_given(self, name: str) -> bool:
        """Whether the setting was given, even with its default value."""
        return name in self.sources or self.source(name) is not Source.DEFAULT

    def is_stated(self, name: str) -> bool:
        """Whether the node was started with the setting, by a flag, a variable, a file or the embedding program."""
        return name in self.sources or self.value_at_start(name) != SETTINGS[name].default

    def origin(self, name: str) -> str:
        """Where the value came from, in words: the name of the flag, variable or file."""
        given_name = self.given_as.get(name, name)
        source = self.source(name)
        source_at_start, where = self._origins.get(given_name, (None, ""))
        return where if source is source_at_start else origin_in_words(given_name, source, self.file)

    def value(self, name: str) -> Any:
        """The value of the setting with this dotted name."""
        if name in SETTINGS:
            return getattr(self, SETTINGS[name].attribute)
        changed = self.for_all_nodes | self.for_this_node
        return changed[name] if name in changed else self.value_at_start(name)

    def value_at_start(self, name: str) -> Any:
        """The value that the node was started with."""
        if name in SETTINGS:
            return self._at_start[name] if name in self._at_start else self.value(name)
        return self.without_effect.get(name, find_setting(name).default)

    def text(self, name: str) -> str | None:
        """The value as text, None if it is unset."""
        return find_setting(name).render(self.value(name))

    def can_change(self, name: str, text: str | None = None) -> bool:
        """Whether clients may change this setting at run time (to ``text``, if that is given). Raises KeyError."""
        if text is not None and ignored_check(self, self.protection, name, text):
            return False
        if name not in listening.READ_AT_START:
            return find_setting(name).is_changeable
        asks_for_certificates = name == "ssl.client.auth" and text is not None and text.strip() != "none"
        return listening.is_plain(self) and not asks_for_certificates

    def change(
        self,
        for_all_nodes: Mapping[str, str],
        for_this_node: Mapping[str, str],
        of_cluster: Mapping[str, str] | None = None,
    ) -> None:
        """Replace all values that were set at run time. Those for this node win over those for all nodes.

        ``of_cluster`` has the cluster's values, or is None if the cluster doesn't record them yet.
        A value that another version stored is ignored with a warning if it isn't valid in this one.
        """
        self.inherited_configs = ()
        for name, value in self._at_start.items():
            setattr(self, SETTINGS[name].attribute, value)

        self.for_all_nodes = self._changes(for_all_nodes)
        self.for_this_node = self._changes(for_this_node)
        self.from_cluster = {} if of_cluster is None else self._replacements(of_cluster)
        changed = self.from_cluster | {
            name: value
            for name, value in (self.for_all_nodes | self.for_this_node).items()
            if name in SETTINGS and SETTINGS[name].is_changeable
        }

        self._at_start = {name: self.value(name) for name in changed}
        for name, value in changed.items():
            setattr(self, SETTINGS[name].attribute, value)

    def _replacements(self, of_cluster: Mapping[str, str]) -> dict[str, Any]:
        """The parsed values of the cluster that apply here in place of this node's own."""
        values = {}
        for name, setting in CLUSTER_SETTINGS.items():
            try:
                value = setting.type.parse(of_cluster[name]) if name in of_cluster else setting.default
            except ValueError:
                logger.warning("ignoring the cluster's %s = %r: it isn't valid in this version", name, of_cluster[name])
                continue

            is_inherited = name in of_cluster and not self.is_stated(name)
            is_overruled = setting.keeps is not None and setting.keeps(value) != setting.keeps(self.value(name))
            if is_inherited or is_overruled:
                values[name] = value
        return values

    def _changes(self, texts: Mapping[str, str]) -> dict[str, Any]:
        """The parsed values of those settings that can be changed at run time."""
        values = {}
        for name, text in texts.items():
            try:
                if not self.can_change(name, text):
                    raise ValueError(text)
                values[name] = find_setting(name).type.parse(text)
            except KeyError, ValueError:
                shown = HIDDEN if is_secret_name(name) else text
                logger.warning(
                    "ignoring %s = %r, which was set at run time: it isn't valid in this version", name, shown
                )
        return values

    def _adopt_file(self, path: str) -> None:
        from walrusmq.broker.settings.settings_file import read_settings_file

        self._set_all(read_settings_file(path), Source.FILE)

    def _given_values(self) -> dict[str, object]:
        """The values that were given so far, by dotted name, in a form that can be compared."""
        values = {name: self.value(name) for name in self.sources}
        for listener, own in self.of_listeners.items():
            values |= {_listener_setting(listener, name): value for name, value in own.items()}

        return {name: value.text if isinstance(value, HiddenText) else value for name, value in values.items()}

    def _note_overrides(self, in_file: Mapping[str, object]) -> None:
        """Name each setting of a TOML file that a variable or a flag has changed. Its value may be a secret."""
        in_force = self._given_values()
        winners = {name: name for name, value in in_file.items() if in_force.get(name) != value}
        winners |= {
            name: winner for name, winner in listening.displaced_lists(self) if self.source(name) is Source.FILE
        }

        for name, winner in winners.items():
            source, where = self._origins.get(self.given_as.get(winner, winner), (None, ""))
            if source in (Source.ENVIRONMENT, Source.FLAG) and where != IMAGE_ORIGIN:
                self.notes.append((logging.WARNING, f"{name} (file {self.file}) is overridden by {where}"))

    def _load_kafka_setup(self, environ: Mapping[str, str], properties: str | None) -> None:
        """Add Kafka's properties and variables, and our container image's defaults. Our own settings have priority."""
        is_in_image = is_switched_on(environ, IMAGE_VARIABLE)
        reads_variables = is_switched_on(environ, SWITCH_VARIABLE, default=is_in_image)
        has_unread = not reads_variables and any(variable.startswith("KAFKA_") for variable in environ)
        if not (properties or is_in_image or reads_variables or has_unread):
            return
        from walrusmq.kafka_images.settings.translation import translate, unread_variables

        # The container image's default data folder counts as a variable, so it wins over a TOML file.
        own = {name for name, source in self.sources.items() if source is not Source.FILE}
        of_listeners = {
            _listener_setting(listener, name) for listener, values in self.of_listeners.items() for name in values
        }

        # Earlier container images ignored WALRUS_LOG_DIRS, so the data may be in the image's default folder.
        is_from_log_dirs = self.source("data.dir") is Source.ENVIRONMENT and "data.dir" in self.given_as
        if is_in_image and self.source("data.dir") is Source.FILE:
            line = f"data.dir ({self.origin('data.dir')}) has no effect in the image: set WALRUS_DATA_DIR"
            self.notes.append((logging.WARNING, line))
            del self.sources["data.dir"]

        translation = translate(
            properties,
            environ if reads_variables else None,
            {name: self.text(name) or "" for name in self.sources} | dict.fromkeys(of_listeners, ""),
            SETTINGS,
            is_in_image=is_in_image,
            wished_folder=self.data_dir if is_from_log_dirs else None,
        )

        for name, entry in translation.settings.items():
            if name not in own or (name == "data.dir" and is_from_log_dirs):
                self._set(name, entry.text, entry.source, entry.where)
        self._blanks |= dict.fromkeys(translation.blanks - self._blanks.keys(), (Source.KAFKAS_VARIABLE, ""))
        self.assumed_addresses = translation.assumed_addresses
        if is_in_image:
            self._set_image_addresses(translation.addresses)

        self.listed_users = {name: HiddenText(password) for name, password in translation.users.items()}
        self.listed_topics = translation.topics
        self.awaited_lines = translation.awaited_lines
        self.more_registry_addresses = translation.more_registry_addresses
        self.notes += translation.notes + (unread_variables(environ, SETTINGS) if has_unread else [])

    def _set_image_addresses(self, defaults: dict[str, str]) -> None:
        from walrusmq.kafka_images.settings import image

        is_protected = self.protection.is_on
        for name, text in image.fitting_addresses(defaults, self, set(self._blanks), is_protected=is_protected).items():
            given = self.value(name) if self.source(name) is Source.FILE else None
            self._set(name, text, image.DEFAULT.source, image.DEFAULT.where)
            if given is not None and given.port != self.value(name).port:
                variable = f"WALRUS_{name.upper().replace('.', '_')}"
                self.notes.append((logging.WARNING, f"{name} in a file has no effect in the image: set {variable}"))

        if self.advertised_listener is not None and not self.is_chosen("advertised.listener"):
            self.assumed_addresses.add(self.advertised_listener)
        if self.source("http.listen") is Source.FILE and self.http_listen.port != image.HTTP_PORT:
            line = "the image's health check doesn't read http.listen from a file: set WALRUS_HTTP_LISTEN"
            self.notes.append((logging.WARNING, line))

    def is_chosen(self, name: str) -> bool:
        """Whether the user has given the setting. A default of our container image doesn't count."""
        return self.is_given(name) and self.origin(name) != IMAGE_ORIGIN

    def _settle_protection(self) -> None:
        """Compute `protection`, now that all sources are merged. Raises SettingError."""
        for name, (source, text) in self._blanks.items():
            if source is not Source.KAFKAS_VARIABLE and not self.is_chosen(KAFKAS_NAMES.get(name, name)):
                self._set(name, text, source, origin_in_words(name, source, self.file))
        self._protection = protection_of(self)

    def _set_all(self, items: Iterable[tuple[str, str]], source: Source) -> None:
        # Kafka's names first: where both are given, log.retention.ms wins over log.retention.hours, as in Kafka
        for given_name, text in sorted(items, key=lambda item: item[0] not in KAFKAS_NAMES):
            if is_blank_guard(given_name, text):
                self._blanks[given_name] = source, text
                continue
            folder = self.data_dir
            loser = self.origin("data.dir")
            is_rival = given_name == "data.dir" and self.sources.get("data.dir") is source
            self._set(given_name, text, source, origin_in_words(given_name, source, self.file))
            if is_rival and self.data_dir != folder:
                line = f"log.dirs ({loser}) has no effect: data.dir ({self.origin('data.dir')}) names another folder"
                self.notes.append((logging.WARNING, line))

    def _set(self, given_name: str, text: str, source: Source, where: str) -> None:
        if override := listening.OVERRIDE.fullmatch(given_name):
            if (value := read_value(SETTINGS[override[2]], given_name, text, source, where)) is not UNSET:
                self.of_listeners.setdefault(listening.override_name(override[1]), {})[override[2]] = value
                self._origins[_listener_setting(override[1], override[2])] = (source, where)
            return

        name = KAFKAS_NAMES.get(given_name, given_name)
        try:
            setting = find_setting(name)
        except KeyError:
            # The command line rejects unknown flags itself, so an unknown "flag" came from a program that calls `load`.
            asked = None if source is Source.FLAG else source
            raise unknown_setting(name, asked, SETTINGS, self.file) from None
        if (value := read_value(setting, given_name, text, source, where)) is UNSET:
            return

        if name in SETTINGS:
            setattr(self, setting.attribute, value)
        else:
            self.without_effect[name] = value

        self.without_host.discard(name)
        if isinstance(value, Address) and value.host == ALL_INTERFACES and ALL_INTERFACES not in text:
            self.without_host.add(name)

        self.sources[name] = source
        self._origins[given_name] = (source, where)
        if name == given_name:
            self.given_as.pop(name, None)
        else:
            self.given_as[name] = given_name

    def _refuse_contradictions(self) -> None:
        listening.refuse_shared_addresses(self)
        self._refuse_unkept_replicas()
        missing = missing_codec(self.compression_type)
        if missing is not None:
            raise SettingError(
                f"compression.type is {self.compression_type} ({self.origin('compression.type')}): {missing}"
            )

    def _refuse_unkept_replicas(self) -> None:
        for name, replacement in REPLICA_PROMISES.items():
            count = self.without_effect.get(name)
            if count is not None and count > max(find_setting(name).default, self.value(replacement)):
                raise SettingError(f"{name} ({self.origin(name)}) has no effect here: set {replacement}={count}")


def load_for_tool(given: Mapping[str, object], environ: Mapping[str, str], file: str | None = None) -> Settings:
    """Like `Settings.load`, for a command that opens no port. It may see a node's variables without its listeners."""
    return Settings._merge(given, environ, file)


def _listener_setting(listener: str, name: str) -> str:
    """The dotted name of a listener's own setting, however the listener's name was spelt."""
    return f"listener.name.{listening.override_name(listener).lower().replace('_', '.')}.{name}"


def _declared_setting(field: dataclasses.Field[Any], section_scope: Scope) -> Setting:
    setting = Setting(field.name.replace("_", "."), *field.metadata["row"])
    if (keeps := field.metadata.get("keeps")) is not None:
        return setting._replace(scope=Scope.DATA, keeps=keeps)
    return setting._replace(scope=field.metadata.get("scope") or section_scope)


#: The settings of each section, by its title.
SECTIONS: dict[str, list[Setting]] = {
    vars(base)["TITLE"]: [_declared_setting(field, vars(base)["SCOPE"]) for field in dataclasses.fields(base)]
    for base in Settings.__bases__
}
#: All settings that have an effect, by dotted name.
SETTINGS: dict[str, Setting] = {setting.name: setting for section in SECTIONS.values() for setting in section}
#: The settings of which the metadata records one value.
CLUSTER_SETTINGS = {name: setting for name, setting in SETTINGS.items() if setting.scope in (Scope.CLUSTER, Scope.DATA)}


def find_setting(name: str) -> Setting:
    """The setting with this dotted name. This includes Kafka's settings without effect. Raises KeyError."""
    setting = SETTINGS.get(name)
    if setting is None:
        from walrusmq.broker.settings.without_effect import SETTINGS_WITHOUT_EFFECT

        setting = SETTINGS_WITHOUT_EFFECT[name]
    return setting
