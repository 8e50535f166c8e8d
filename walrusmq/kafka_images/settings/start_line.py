"""Reads the arguments of ``kafka-server-start``: a file, and ``--override``. Both win over ``KAFKA_*`` variables."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Mapping
from typing import NamedTuple

from walrusmq.broker.settings.sources import KAFKAS_NAMES, SettingError, Source
from walrusmq.kafka_images.settings.given import Entry, KafkaSetup, dotted, kafkas_variables

#: Our replacement for ``kafka-server-start`` passes its arguments in this variable, quoted as for a shell.
VARIABLE = "KAFKA_SERVER_START"
#: The image's own start scripts pass this as the first argument. ``KAFKA_*`` variables are then always read.
WITH_VARIABLES = "--with-variables"
#: Wherever Kafka's images have a sample or generated properties file, our image has a link to a placeholder file. This
#: is the placeholder's only key.
SAMPLE_NAME = "walrus.sample"
SAMPLE = f"{SAMPLE_NAME}=This line stands for the KAFKA_* variables. Lines after it win over them.\n"
USE_VARIABLES = "give its settings as KAFKA_* variables: see docs/from-kafka.md"
#: Security settings, each with a pattern that matches the values that enable security.
_PROTECTING = {
    "listeners": re.compile(r"(?i)SSL|SASL"),
    "authorizer.class.name": re.compile(r"\w"),
    "ssl.client.auth": re.compile(r"(?i)required"),
}


class StartLine(NamedTuple):
    """The parsed arguments of ``kafka-server-start``. ``overrides`` are pairs of a name and a value."""

    file: str
    overrides: list[tuple[str, str]]
    reads_variables: bool

    @classmethod
    def of(cls, environ: Mapping[str, str]) -> StartLine | None:
        """Parse the arguments, or return None if no script started the node.

        Raises SettingError. The error quotes no argument, since one may be a password.
        """
        if VARIABLE not in environ:
            return None
        try:
            words = shlex.split(environ[VARIABLE])
        except ValueError as error:
            raise SettingError(f"{VARIABLE} can't be read: {error}") from None
        reads_variables = words[:1] == [WITH_VARIABLES]
        file, *rest = words[reads_variables:] or ["-"]
        pairs = [part for word in rest for part in (word.split("=", 1) if word.startswith("--override=") else [word])]
        flags, values = pairs[::2], pairs[1::2]
        is_paired = len(flags) == len(values) and set(flags) <= {"--override"}
        if file.startswith("-") or not is_paired or not all("=" in each[1:] for each in values):
            raise SettingError(
                "kafka-server-start takes a file, and --override NAME=VALUE: remove all else from that line of the "
                "service's `command:`"
            )
        return cls(file, [(name, text) for name, _, text in (each.partition("=") for each in values)], reads_variables)


def read_file(setup: KafkaSetup, path: str) -> bool:
    """Add a file's entries, and return whether it is one of the image's placeholders. Raises SettingError.

    A placeholder is reached through a symlink. Appending with ``>>`` keeps the link, and is allowed. ``sed -i``
    replaces the link with a file, and is refused. Such an edit may have been meant to secure a port, but it had no
    effect, since the placeholder lacks the lines of Kafka's own file.
    """
    setup.read_file(path)
    is_sample = setup.entries.pop(SAMPLE_NAME, None) is not None
    if is_sample and not os.path.islink(path):
        raise SettingError(
            f"{path} was made by editing or copying a file of Kafka's image, whose lines this image doesn't have: "
            f"remove the line that does this from the service's `command:` or script, and {USE_VARIABLES}"
        )
    return is_sample


def is_untouched(path: str) -> bool:
    """Whether the file is one of the image's placeholders, and nothing has been appended to it."""
    try:
        with open(path, "rb") as file:
            return os.path.islink(path) and file.read(len(SAMPLE) + 1) == SAMPLE.encode()
    except OSError:  # the error is reported when the file is parsed
        return False


def read_start(
    setup: KafkaSetup, start: StartLine, environ: Mapping[str, str], mounted: str | None, ours: str | None
) -> None:
    """Read the sources that Kafka would have read, in order of rising priority. Raises SettingError.

    ``ours`` is the properties file that ``WALRUS_CONFIG`` names. It is always read.
    """
    if not os.path.exists(start.file) and not start.reads_variables:
        raise SettingError(
            f"kafka-server-start names {start.file}, which isn't there: mount it, or remove that line of the "
            f"service's `command:` and {USE_VARIABLES}"
        )
    has_file = os.path.exists(start.file)
    reads_variables = start.reads_variables or read_file(KafkaSetup(setup.own, setup.is_known), start.file)
    if reads_variables:
        if mounted is not None:
            read_file(setup, mounted)
        setup.read_variables(environ)
    else:  # Kafka would ignore the variables in this case, so they must not open a port here
        if ours is not None:
            read_file(setup, ours)
        setup.read_variables({name: text for name, text in environ.items() if name == "KAFKA_OPTS"})
    if has_file:
        read_file(setup, start.file)
    for name, text in start.overrides:
        setup.add(dotted(name), Entry(text, name, "flag --override", Source.FILE))
    # A file without settings suggests that the script failed to write it.
    if not reads_variables and not any(map(setup.is_known, setup.entries)):
        raise SettingError(f"kafka-server-start names {start.file}, which has no setting of a broker")
    if not reads_variables:
        _refuse_unread_protection(setup, start, environ)


def _refuse_unread_protection(setup: KafkaSetup, start: StartLine, environ: Mapping[str, str]) -> None:
    """Raise SettingError if an ignored variable would enable security that the files don't configure."""
    for variable, name in kafkas_variables(environ).items():
        if name not in _PROTECTING or not _PROTECTING[name].search(environ[variable]):
            continue
        if not any(
            each in (name, KAFKAS_NAMES.get(name)) or (each.startswith("listener.name.") and each.endswith(f".{name}"))
            for each in (*setup.entries, *setup.own)
        ):
            raise SettingError(
                f"{variable} would be ignored, and let more clients in: kafka-server-start reads only {start.file}. "
                f"Put {name} there, or remove the variable"
            )
