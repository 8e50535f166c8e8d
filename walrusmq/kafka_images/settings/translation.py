"""Turns Kafka's properties and variables, and our container image's defaults, into settings for `Settings.load`."""

import logging
import os
import re
from collections.abc import Callable, Mapping
from functools import partial
from typing import NamedTuple

from walrusmq.broker.settings.listeners import OVERRIDE
from walrusmq.broker.settings.sources import KAFKAS_NAMES, SWITCH_VARIABLE, Setting, SettingError, Source
from walrusmq.broker.settings.value_types import LOOPBACK
from walrusmq.broker.settings.without_effect import SETTINGS_WITHOUT_EFFECT
from walrusmq.kafka_images.settings import awaited_lines, guards, image, redpanda_start, sources, start_line, volumes
from walrusmq.kafka_images.settings.given import MAX_NAMED, Entry, KafkaSetup, Outcome, kafka_variables
from walrusmq.kafka_images.settings.older_images import ListedTopic, imply_advertised_listener, listed_topics
from walrusmq.kafka_images.settings.ports import imply_controller_listener, imply_listeners, name_advertised_hosts
from walrusmq.kafka_images.settings.protection import PEM_SETTINGS, refuse_misspelt_protection, translate_protection
from walrusmq.kafka_images.settings.quorum import translate_quorum
from walrusmq.kafka_images.settings.zookeeper import find_other_brokers
from walrusmq.runtime.network.address import Address

RETENTION_NAMES = ("log.retention.ms", "log.retention.minutes", "log.retention.hours")
MS_PER_UNIT = {"ms": 1, "second": 1000, "minute": 60_000, "hour": 3_600_000, "day": 86_400_000}
_MISNAMED_RETENTION = re.compile(rf"(?:logs?\.)?retention\.({'|'.join(MS_PER_UNIT)})s?")
#: Where a setting has several names, the first that is given wins, as in Kafka.
SYNONYMS = (
    ("node.id", "broker.id"),
    ("data.dir", "log.dirs", "log.dir"),
    RETENTION_NAMES,
    ("log.roll.ms", "log.roll.hours"),
    ("authorizer", "authorizer.class.name"),
)
#: Our settings are read from ``KAFKA_*`` variables too, so that the advice of a refusal works there. These aren't.
NOT_AS_VARIABLES = frozenset(
    {
        # Clients and the images' scripts use these names.
        "log.format",
        "log.level",
        "schema.registry",
        "schema.registry.password",
        "schema.registry.url",
        "schema.registry.username",
        *PEM_SETTINGS,
        # This is a common slip for advertised.listeners.
        "advertised.listener",
        # A variable that Kafka ignores mustn't move the data, or put it at risk.
        "data.dir",
        "fsync",
        "fsync.interval.ms",
    }
)
#: The sizes of segments that Kafka 3 allowed, and Kafka 4 doesn't.
SMALL_SEGMENT_BYTES = range(14, 1 << 20)
#: Names that belong to the JVM, ZooKeeper, earlier versions of Kafka or the images' scripts. They aren't typos.
_FOREIGN = re.compile(
    r"(?:zookeeper|confluent|jmx|log4j|tools|kraft|tls|controller|inter\.broker|client|certificate|ssl\.key)\..*"
    r"|ssl\.(?:key|trust)store\..*|(?:.*\.)?opts|enable\.kraft|version|log\.message\.format\.version|initial\.controllers"
    r"|broker\.id\.generation\.enable|reserved\.broker\.max\.id|metadata\.log\.dir|conf\.(?:file|dir)|extra\.flags"
    r"|mounted\.conf\.dir"
)


class Translation(NamedTuple):
    """The result of `translate`. ``users`` maps names to passwords, and ``notes`` has (level, line) pairs to log."""

    settings: dict[str, Entry]
    users: dict[str, str]
    topics: list[ListedTopic]
    notes: list[tuple[int, str]]
    awaited_lines: tuple[str, ...]
    """What the server that this node stands in for would log once it is ready."""
    more_registry_addresses: list[Address]
    addresses: dict[str, str]
    """The image's default addresses. `image.fitting_addresses` chooses among them, once all else is known."""
    blanks: set[str]
    """The settings that were given, but empty."""
    assumed_addresses: set[Address]
    """The advertised addresses that were given without a host."""


class _Merged(NamedTuple):
    setup: KafkaSetup
    topics: list[ListedTopic]
    awaited_lines: tuple[str, ...]
    more_registry_addresses: list[Address]


def translate(
    file: str | None,
    environ: Mapping[str, str] | None,
    own: Mapping[str, str],
    known: Mapping[str, Setting],
    *,
    is_in_image: bool,
    wished_folder: str | None,
) -> Translation:
    """Run all steps of the translation. Raises SettingError.

    ``environ`` is None if Kafka's variables aren't read. ``own`` has the native settings, which have priority.
    ``wished_folder`` is the value of ``WALRUS_LOG_DIRS``. As with ``log.dirs``, the image may choose another folder.
    """
    mounted = image.mounted_files(environ) if is_in_image and environ is not None else []
    merge = partial(_merge, file, environ, own, known, is_in_image=is_in_image)
    merged = merge(mounted=mounted)
    each_source = sources.read_each(merged.setup, file, environ or {}, mounted)

    spare = sources.spare_file(merged.setup, environ or {}, mounted)
    if spare is not None and not guards.is_consistent(merged.setup, each_source):
        without = merge(mounted=[path for path in mounted if path != spare])
        if guards.is_consistent(without.setup, each_source):
            merged = without
            merged.setup.warnings.append(f"{spare} has no effect, since it conflicts with the other settings")

    setup, topics, awaited, more_registry_addresses = merged
    guards.refuse_lost_guards(setup, each_source, is_in_image=is_in_image)
    is_protected = guards.asks_for_security(setup)
    find_other_brokers(setup, is_in_image=is_in_image)
    is_cluster = translate_quorum(setup)
    users = translate_protection(setup, is_cluster=is_cluster)

    assumed_addresses = name_advertised_hosts(setup, "localhost" if is_in_image and not is_cluster else None)
    _choose_among_synonyms(setup)

    addresses = {}
    defaults = {}
    if is_in_image:
        addresses = image.default_addresses(setup, is_cluster=is_cluster, is_protected=is_protected)
        defaults = _place_data(setup, wished_folder, sources.named_folders(each_source))
    elif is_cluster and "listeners" in setup.entries:
        # The default HTTP port may belong to another node on this machine, so use a free one.
        setup.imply("http.listen", f"{LOOPBACK}:0", setup.entries["listeners"])

    settings = _final_settings(setup, known)
    settings |= {name: image.DEFAULT._replace(text=text) for name, text in defaults.items()}
    return Translation(
        settings=settings,
        users=users,
        topics=topics,
        notes=_log_lines(setup),
        awaited_lines=awaited,
        more_registry_addresses=more_registry_addresses,
        addresses=addresses,
        blanks=set(setup.blanks),
        assumed_addresses=assumed_addresses,
    )


def _merge(
    file: str | None,
    environ: Mapping[str, str] | None,
    own: Mapping[str, str],
    known: Mapping[str, Setting],
    *,
    is_in_image: bool,
    mounted: list[str],
) -> _Merged:
    """Read the sources into one set-up, and work out its listeners."""
    setup = KafkaSetup(own, lambda name: name in known or name in KAFKAS_NAMES or name in SETTINGS_WITHOUT_EFFECT)
    reads_mounts = is_in_image and environ is not None
    environ = environ or {}

    if redpanda_start.VARIABLE in environ:  # that command certainly doesn't read Kafka's variables and files
        _read(setup, file, {}, known, mounted=[])
    else:
        _read(setup, file, environ, known, mounted=mounted)
    has_redpandas = reads_mounts and redpanda_start.is_given(environ)
    more_registry_addresses = redpanda_start.read_setup(setup, environ) if has_redpandas else []
    awaited = _awaited_lines(setup, environ) if is_in_image else ()

    _drop_unusable(setup, known)
    _raise_small_segments(setup)
    topics = listed_topics(setup)

    imply_advertised_listener(setup)
    imply_listeners(setup)
    imply_controller_listener(setup)
    return _Merged(setup, topics, awaited, more_registry_addresses)


def _awaited_lines(setup: KafkaSetup, environ: Mapping[str, str]) -> tuple[str, ...]:
    if setup.product == redpanda_start.PRODUCT:
        return awaited_lines.REDPANDAS
    return awaited_lines.KAFKAS if setup.entries or start_line.VARIABLE in environ else ()


def _log_lines(setup: KafkaSetup) -> list[tuple[int, str]]:
    lines = []
    if report := setup.report():
        level = logging.WARNING if setup.has_unknown else logging.INFO
        lines.append((level, report))
    return lines + [(logging.WARNING, warning) for warning in setup.warnings]


def unread_variables(environ: Mapping[str, str], known: Mapping[str, Setting]) -> list[tuple[int, str]]:
    """A log line about ``KAFKA_*`` variables that look like a broker's settings, but aren't being read."""
    is_setting = _is_kafkas(known)
    found = [
        variable for variable, name in kafka_variables(environ).items() if is_setting(name) and variable != "CLUSTER_ID"
    ]
    line = f"not read, since clients may use them too: {', '.join(found[:MAX_NAMED])}. To read them, set "
    return [(logging.INFO, f"{line}{SWITCH_VARIABLE}=true")] if found else []


def _is_kafkas(known: Mapping[str, Setting]) -> Callable[[str], bool]:
    return lambda name: name in KAFKAS_NAMES or (name in known and known[name].is_kafkas)


def _read(
    setup: KafkaSetup, file: str | None, environ: Mapping[str, str], known: Mapping[str, Setting], *, mounted: list[str]
) -> None:
    """Merge Kafka's sources."""
    start = start_line.StartLine.of(environ)
    variables = {name: text for name, text in environ.items() if name != start_line.VARIABLE}

    others = [other for other in mounted if start is None or other != os.path.abspath(start.file)]
    path = file or next(iter(others), None)
    setup.warnings += [f"{other} has no effect, since another file is used" for other in others if other != path]

    if start:
        start_line.read_start(setup, start, variables, mounted=path, ours=file)
        return

    if path:
        start_line.read_file(setup, path)
    if setup.entries and all(_outcome(name, known) is Outcome.UNKNOWN for name in setup.entries):
        first = next(iter(setup.entries.values()))
        raise SettingError(f"there is no setting of a broker in the {first.where}, which begins with {first.label}")

    setup.read_variables(variables)


def _drop_unusable(setup: KafkaSetup, known: Mapping[str, Setting]) -> None:
    """Drop the entries that only look like our settings. Raises SettingError for a misspelt security setting."""
    unknown = {name: entry for name, entry in setup.entries.items() if _outcome(name, known) is Outcome.UNKNOWN}
    for name, entry in list(setup.entries.items()):
        if entry.source is Source.KAFKAS_VARIABLE and name in NOT_AS_VARIABLES:
            unknown[name] = setup.of_others[name] = setup.entries.pop(name)
            setup.record_outcome(entry, Outcome.UNKNOWN)
    refuse_misspelt_protection(setup, unknown)
    _refuse_misnamed_retention(setup, unknown, known[RETENTION_NAMES[0]].default)

    is_turned_off = setup.text("authorizer").lower() == "none" and setup.entries["authorizer"].source is not Source.FILE
    if is_turned_off and "authorizer.class.name" in setup.entries:  # Kafka would enforce the ACLs
        setup.record_outcome(setup.entries.pop("authorizer"), Outcome.OVERRIDDEN)

    if setup.text("broker.id") == "-1":  # ZooKeeper would choose one
        setup.drop("broker.id")
    if not re.fullmatch(r"[A-Za-z0-9_-]{22}", setup.text("cluster.id")):  # Kafka accepts any text, but we need a UUID
        setup.drop("cluster.id")
    setup.drop("metadata.log.dir")
    if folder := setup.entries.get("mounted.conf.dir"):
        setup.record_outcome(folder, Outcome.TAKEN)


def _refuse_misnamed_retention(setup: KafkaSetup, unknown: Mapping[str, Entry], default_ms: int) -> None:
    """Kafka ignores names such as ``log.retention.days``, and deletes the records that they were meant to keep."""
    if any(setup.in_force(name) for name in RETENTION_NAMES):
        return

    for name, entry in unknown.items():
        misnamed = _MISNAMED_RETENTION.fullmatch(name)
        if misnamed and re.fullmatch(r"-1|[0-9]{1,19}", setup.text(name)):
            meant_ms = max(-1, int(setup.text(name)) * MS_PER_UNIT[misnamed[1]])
            if not 0 <= meant_ms <= default_ms:
                why = f"would be ignored, so records would be deleted after seven days: set log.retention.ms={meant_ms}"
                raise setup.refusal(entry, why)


def _raise_small_segments(setup: KafkaSetup) -> None:
    """Kafka 3 allowed segments below 1 MB, and set-ups that demonstrate retention still ask for them."""
    for name in ("log.segment.bytes", "offsets.topic.segment.bytes"):
        text = setup.text(name)
        if re.fullmatch(r"[0-9]{1,7}", text) and int(text) in SMALL_SEGMENT_BYTES:
            least = SMALL_SEGMENT_BYTES.stop
            setup.warnings.append(
                f"{setup.entries[name].named} is raised from {text} to {least}, the minimum in Kafka 4"
            )
            setup.rewrite(name, str(least))


def _choose_among_synonyms(setup: KafkaSetup) -> None:
    for names in SYNONYMS:
        given = [name for name in names if name in setup.entries]
        for name in given[1:]:
            setup.record_outcome(setup.entries.pop(name), Outcome.OVERRIDDEN)

    for name in {"log.dirs", "log.dir"} & setup.entries.keys():
        folders = [folder.strip() for folder in setup.text(name).split(",") if folder.strip()]
        setup.rewrite(name, folders[0] if folders else "")
        if len(folders) > 1:
            setup.warnings.append(f"a node keeps its data in one folder, so it uses only the first in {name}")


def _place_data(setup: KafkaSetup, wished_folder: str | None, named: list[str]) -> dict[str, str]:
    """Choose the data folder in the container. Returns it as ``data.dir``, or {} if the user's choice stands."""
    name = next((synonym for synonym in ("log.dirs", "log.dir") if synonym in setup.entries), None)
    if "data.dir" in setup.entries or ("data.dir" in setup.own and wished_folder is None):
        volumes.check_chosen_folder(setup.in_force("data.dir"), setup.warnings)
        return {}

    asked = wished_folder or (setup.text(name) if name else None)
    folder = volumes.data_folder(asked, named, setup.warnings)
    volumes.keep_stored_ids(setup, folder)
    if folder == asked:
        return {}

    setup.drop("log.dirs", "log.dir")
    return {"data.dir": folder}


def _final_settings(setup: KafkaSetup, known: Mapping[str, Setting]) -> dict[str, Entry]:
    settings = {}
    for name, entry in list(setup.entries.items()):
        outcome = Outcome.OVERRIDDEN if KAFKAS_NAMES.get(name, name) in setup.own else _outcome(name, known)
        if outcome is Outcome.TAKEN:
            setup.consume(name)
        setup.record_outcome(entry, outcome)
        if outcome is Outcome.TAKEN or (outcome is Outcome.NO_EFFECT and name in SETTINGS_WITHOUT_EFFECT):
            settings[name] = entry
    return settings


def _outcome(name: str, known: Mapping[str, Setting]) -> Outcome:
    if name in known or name in KAFKAS_NAMES or OVERRIDE.fullmatch(name):
        return Outcome.TAKEN
    return Outcome.NO_EFFECT if name in SETTINGS_WITHOUT_EFFECT or _FOREIGN.fullmatch(name) else Outcome.UNKNOWN
