"""Reads Kafka's settings from a properties file and from variables, and reports what has become of each."""

import os
import re
from collections.abc import Callable, Mapping
from enum import Enum
from typing import NamedTuple

from walrusmq.broker.settings.protection import GUARDS, is_blank_guard
from walrusmq.broker.settings.sources import MAX_SHOWN_CHARACTERS, SettingError, Source, is_service_link, quote_text
from walrusmq.runtime.text.plurals import first_few
from walrusmq.runtime.text.properties import backslash_advice, entries, unescaped
from walrusmq.runtime.text.saved_text import UnreadableText, read_password, read_text, unquoted

#: Kafka has about 400 settings.
MAX_ENTRIES = 2000
#: The log line at startup names at most this many entries for each `Outcome`.
MAX_NAMED = 60
#: Variables of Kafka's container images that aren't named after their setting.
OTHER_NAMES = {"CLUSTER_ID": "cluster.id", "KAFKA_KRAFT_CLUSTER_ID": "cluster.id"}
#: Bitnami's image can read each of these from a file, whose path is in the same variable with the suffix _FILE.
FROM_FILES = (
    "certificate.password",
    "client.passwords",
    "client.users",
    "kraft.cluster.id",
    "sasl.enabled.mechanisms",
    "tls.client.auth",
    "tls.type",
)
#: In these settings, `` #`` may be part of the value. Elsewhere we treat it as a trailing comment, unlike Kafka.
_VERBATIM = re.compile(r"password|secret|jaas\.config")
_NAME = re.compile(r"[\w.-]*+", re.ASCII)
_PLACEHOLDER = re.compile(r"\$\{\w++:[^}]{0,1000}+\}")


class Outcome(Enum):
    """What has become of an entry."""

    TAKEN = "taken"
    OVERRIDDEN = "overridden"
    NO_EFFECT = "no effect here"
    UNKNOWN = "unknown, and ignored"


class Entry(NamedTuple):
    """One of Kafka's settings. ``label`` is its name as the user wrote it, and ``where`` describes its origin."""

    text: str
    label: str
    where: str
    source: Source

    @property
    def named(self) -> str:
        """The entry's name for an error message. An entry from a file also gets its location."""
        return f"{self.label} ({self.where})" if self.source is Source.FILE else self.label


class KafkaSetup:
    """Kafka's settings while they are being translated.

    ``entries`` holds the untranslated entries, by dotted name. Each step consumes or drops the entries that it handles,
    and `report` lists the outcomes. ``own`` holds the native settings (flags, ``WALRUS_*`` and TOML), which have
    priority.
    """

    def __init__(self, own: Mapping[str, str], is_known: Callable[[str], bool]) -> None:
        self.entries: dict[str, Entry] = {}
        self.own = own
        self.is_known = is_known
        self.warnings: list[str] = []
        self.product = "Kafka"
        """What the set-up was written for."""
        self.is_bitnami = False
        self.blanks: dict[str, Entry] = {}
        """The settings that were given with an empty value."""
        self.of_others: dict[str, Entry] = {}
        """The variables that are named like one of our settings, but may be meant for another program."""
        self.asking_for_logins: list[Entry] = []
        """Redpanda's entries that ask for logins at all ports. They aren't translated."""
        self._outcomes: dict[str, Outcome] = {}

    def read_file(self, path: str) -> None:
        """Add the entries of a properties file.

        As in Java, a repeated name keeps its last value. Raises SettingError.
        """
        named = path if path.isprintable() and len(path) <= MAX_SHOWN_CHARACTERS else quote_text(path)
        try:
            for number, name, text in entries(read_text(path)):
                self._add_line(number, name, text, where=f"file {named}")
        except (OSError, UnreadableText) as error:
            raise unreadable(f"the settings file {named}", error) from None

    def _add_line(self, number: int, name: str, text: str, *, where: str) -> None:
        is_secret = _VERBATIM.search(name)
        value = unescaped(text if is_secret else re.split(r"\s#", text)[0])

        # A line that doesn't look like a setting may be a stray password, so only its number is logged.
        is_setting = self.is_known(dotted(name)) or (value and "." in name)
        label = name if is_setting else f"line {number}"

        if is_setting and not is_secret and (advice := backslash_advice(name, text)):
            self.warnings.append(advice)
        self.add(dotted(name), Entry(text=value, label=label, where=where, source=Source.FILE))

    def read_variables(self, environ: Mapping[str, str]) -> None:
        """Add the variables, which win over a file. Raises SettingError."""
        for variable, name in kafka_variables(environ).items():
            if (start := _NAME.findall(variable)[0]) != variable:  # the rest is its value, and may be a password
                raise SettingError(f"the variable {quote_text(start)} has no = right after its name: write NAME=value")
            if variable.startswith(("KAFKA_CFG_", "KAFKA_TLS_")):
                self.is_bitnami = True

            entry = Entry(environ[variable], variable, f"environment {variable}", Source.KAFKAS_VARIABLE)
            if name.endswith(".file") and name.removesuffix(".file") in FROM_FILES and unquoted(entry.text):
                name = name_of(variable.removesuffix("_FILE"))
                entry = entry._replace(text=secret_in(unquoted(entry.text), entry))
            self.add(name, entry)

    def add(self, name: str, entry: Entry) -> None:
        """Add an entry, which wins over an earlier one. Raises SettingError."""
        # An empty cleanup policy is a value of its own. `GUARDS` matches the settings that affect access control.
        is_empty = not unquoted(entry.text) and name != "log.cleanup.policy"
        if name in self.entries and is_blank_guard(name, entry.text):
            is_empty = True

        # Compose passes an unset variable as an empty one. An empty value must not erase a value from another source.
        keeps_earlier = is_empty and (entry.source is Source.KAFKAS_VARIABLE or GUARDS.fullmatch(name))
        if name in self.entries and not keeps_earlier:
            self.record_outcome(self.entries.pop(name), Outcome.OVERRIDDEN)

        if is_empty:
            self.blanks[name] = entry
            self.record_outcome(entry, Outcome.NO_EFFECT)
        else:
            self.entries[name] = entry

        if len(self.entries) + len(self._outcomes) > MAX_ENTRIES:
            raise SettingError(f"there are more than {MAX_ENTRIES:,} of Kafka's settings ({entry.where})")

    def text(self, name: str) -> str:
        """The value without quotes and spaces around it. Empty if there is none."""
        return unquoted(self.entries[name].text) if name in self.entries else ""

    def in_force(self, name: str) -> str:
        """The effective value: the native setting if it is given, and otherwise `text`."""
        return self.own.get(name) or self.text(name)

    def has(self, name: str) -> bool:
        """Whether a setting is given, either as an entry or as a native setting."""
        return name in self.own or name in self.entries

    def consume(self, name: str) -> Entry | None:
        """Remove and return an entry, and record it as used. Raises SettingError."""
        entry = self.entries.pop(name, None)
        if entry is not None:
            if _PLACEHOLDER.search(entry.text):
                raise self.refusal(entry, "has a placeholder, but there are no config providers: give the value itself")
            self.record_outcome(entry, Outcome.TAKEN)
        return entry

    def drop(self, *names: str) -> None:
        """Remove entries that have no effect."""
        for name in names:
            if name in self.entries:
                self.record_outcome(self.entries.pop(name), Outcome.NO_EFFECT)

    def imply(self, name: str, text: str, cause: Entry) -> None:
        """Add a setting that the entry ``cause`` implies, unless that setting is already given."""
        if not self.has(name):
            self.entries[name] = cause._replace(text=text)

    def rewrite(self, name: str, text: str) -> None:
        """Give an entry another value."""
        self.entries[name] = self.entries[name]._replace(text=text)

    def record_outcome(self, entry: Entry, outcome: Outcome) -> None:
        """Record an entry's outcome for `report`. Once an entry is `Outcome.TAKEN`, it stays so."""
        if self._outcomes.get(entry.label) is not Outcome.TAKEN:
            self._outcomes[entry.label] = outcome

    @staticmethod
    def refusal(entry: Entry, why: str) -> SettingError:
        """The error for an entry that keeps the node from starting.

        It doesn't show the value, which may be a secret.
        """
        return SettingError(f"{entry.named} {why}")

    @property
    def has_unknown(self) -> bool:
        """Whether an ignored entry may be a spelling mistake."""
        return Outcome.UNKNOWN in self._outcomes.values()

    def report(self) -> str:
        """One line that names all entries by their outcome, without their values. Empty if there are none."""
        parts = []
        for outcome in Outcome:
            if labels := sorted(label for label, found in self._outcomes.items() if found is outcome):
                named = first_few([label[:MAX_SHOWN_CHARACTERS] for label in labels], MAX_NAMED)
                parts.append(f"{outcome.value}: {named}")
        return f"{self.product}'s settings {'; '.join(parts)}" if parts else ""


def kafka_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """The variables that Kafka's images read, with their dotted names, in order of rising priority."""
    found = [
        variable
        for variable, text in environ.items()
        if variable.startswith("KAFKA_") or variable in OTHER_NAMES
        if not is_service_link(variable, text)
    ]
    found.sort(key=lambda variable: (variable.startswith("KAFKA_CFG_"), variable))
    return {variable: name_of(variable) for variable in found}


def name_of(variable: str) -> str:
    """The setting that a variable stands for."""
    return OTHER_NAMES.get(variable) or dotted(variable.removeprefix("KAFKA_").removeprefix("CFG_"))


def dotted(name: str) -> str:
    """Normalize a name to lower case with dots.

    The images escape ``_`` and ``-`` in different ways. These characters only occur in listeners' names, so they can
    all become dots.
    """
    return re.sub(r"[._-]+", ".", name.lower())


def secret_in(path: str, cause: Entry) -> str:
    """Read a password from the file that ``cause`` names.

    Raises SettingError. The error omits the path, in case the user gave the password itself by mistake.
    """
    try:
        return read_password(path)
    except (OSError, UnreadableText) as error:
        raise unreadable(f"the file that {cause.label} names", error) from None


def is_present(path: str) -> bool:
    """Whether a file with settings is there. Raises SettingError if that can't be told, as in a private folder."""
    try:
        os.lstat(path)
    except FileNotFoundError, ValueError:  # no file has a NUL in its name
        return False
    except OSError as error:
        raise unreadable(f"{quote_text(path)}, which may have settings", error) from None
    return True


def unreadable(what: str, error: OSError | UnreadableText) -> SettingError:
    """The error for a file that can't be read. It leaves out the path that an OSError has."""
    why = error.strerror if isinstance(error, OSError) else error
    advice = ". Run the node as its owner: in Compose, with `user:`" if isinstance(error, PermissionError) else ""
    return SettingError(f"can't read {what}: {why}{advice}")
