"""Reads the arguments of ``kafka-server-start``: a file, and ``--override``. Both win over ``KAFKA_*`` variables."""

import os
import shlex
from collections.abc import Mapping
from typing import NamedTuple

from walrusmq.broker.settings.sources import SettingError, Source
from walrusmq.kafka_images.settings.given import Entry, KafkaSetup, dotted, is_present

#: Our replacement for ``kafka-server-start`` passes its arguments in this variable, quoted as for a shell.
VARIABLE = "KAFKA_SERVER_START"
#: The image's own start scripts pass this as the first argument. ``KAFKA_*`` variables are then always read.
WITH_VARIABLES = "--with-variables"
#: Wherever Kafka's images have a sample or generated properties file, our image has a link to a placeholder file. This
#: is the placeholder's only key.
SAMPLE_NAME = "walrus.sample"
SAMPLE = f"{SAMPLE_NAME}=This line stands for the KAFKA_* variables. Lines after it win over them.\n"
SAMPLES_FOLDER = "/opt/kafka/samples"
USE_VARIABLES = "give its settings as KAFKA_* variables: see docs/reference/kafka-images.md"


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
        if reads_variables:
            del words[0]

        overrides = _overrides_in(words[1:])
        if not words or words[0].startswith("-") or overrides is None:
            raise SettingError(
                "kafka-server-start takes a file, and --override NAME=VALUE: remove all else from that line of the "
                "service's `command:`"
            )
        return cls(file=words[0], overrides=overrides, reads_variables=reads_variables)

    def override(self, setup: KafkaSetup) -> None:
        """Add the overrides to a set-up. Raises SettingError."""
        for name, text in self.overrides:
            setup.add(dotted(name), Entry(text, name, "flag --override", Source.FILE))


def _overrides_in(words: list[str]) -> list[tuple[str, str]] | None:
    """The name and value of each ``--override``. None if there is any other word."""
    parts = []
    for word in words:
        parts += word.split("=", 1) if word.startswith("--override=") else [word]
    if len(parts) % 2:
        return None

    overrides = []
    for flag, assignment in zip(parts[::2], parts[1::2], strict=True):
        if flag != "--override" or "=" not in assignment[1:]:
            return None
        name, _, text = assignment.partition("=")
        overrides.append((name, text))
    return overrides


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
    except FileNotFoundError:  # a volume may hide the placeholders
        return os.path.dirname(os.path.realpath(path)) == SAMPLES_FOLDER
    except OSError:  # the error is reported when the file is parsed
        return False


def read_start(
    setup: KafkaSetup, start: StartLine, environ: Mapping[str, str], mounted: str | None, ours: str | None
) -> None:
    """Read the sources that Kafka would have read, in order of rising priority. Raises SettingError.

    ``ours`` is the properties file that ``WALRUS_CONFIG`` names. It is always read.
    """
    if not is_present(start.file) and not start.reads_variables:
        raise SettingError(
            f"kafka-server-start names {start.file}, which isn't there: mount it, or remove that line of the "
            f"service's `command:` and {USE_VARIABLES}"
        )

    has_file = is_present(start.file)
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
    start.override(setup)

    # A file without settings suggests that the script failed to write it.
    if not reads_variables and not any(map(setup.is_known, setup.entries)):
        raise SettingError(f"kafka-server-start names {start.file}, which has no setting of a broker")
