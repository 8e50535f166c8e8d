"""Finds a set-up's sources, and reads each by itself, whichever product it is for.

We can't know which image a service was written for, so the order in which its sources are merged is a guess. `guards`
compares the result with each source.
"""

import os
import re
from collections.abc import Mapping

from walrusmq.kafka_images.settings import image, redpanda_start, start_line
from walrusmq.kafka_images.settings.given import KafkaSetup, is_present

#: Only Bitnami's image reads the variables that begin like this.
BITNAMI_PREFIXES = ("KAFKA_CFG_", "KAFKA_TLS_", "KAFKA_CLIENT_")
#: Without these settings, a node may lose data or miss its cluster.
_VITAL = re.compile(r"\Alog\.|retention|delet|unclean|replica|remote|data\.dir|quorum|zookeeper|join")


def read_each(merged: KafkaSetup, file: str | None, environ: Mapping[str, str], mounted: list[str]) -> list[KafkaSetup]:
    """Read each source, and apply only the overrides that are certain. Raises SettingError.

    ``file`` is the properties file that the user has given to our own command.
    """

    def read(path: str | None, variables: Mapping[str, str]) -> KafkaSetup:
        source = KafkaSetup(merged.own, merged.is_known)
        if path is not None:
            source.read_file(path)
        source.read_variables(variables)
        return source

    start = start_line.StartLine.of(environ)
    start_file = os.path.abspath(start.file) if start and is_present(start.file) else None
    bitnamis = {name: text for name, text in environ.items() if name.startswith(BITNAMI_PREFIXES)}
    apaches = {name: text for name, text in environ.items() if name not in bitnamis}

    # Apache's variables override Apache's file. Bitnami's image ignores its variables once a file is mounted.
    paths = [path for path in dict.fromkeys((file, start_file, *mounted)) if path]
    overridden = [path for path in mounted if path != start_file and not image.is_bitnami_file(path, environ)]
    sources = [read(path, apaches if path in overridden else {}) for path in paths]
    sources.append(read(None, bitnamis))
    if not overridden:
        sources.append(read(None, apaches))

    # A start script has the last word, with the lines that it appends to a placeholder and with --override.
    if start is not None:
        is_placeholder = start_line.SAMPLE_NAME in read(start_file, {}).entries
        for source in sources:
            if is_placeholder:
                source.read_file(start.file)
            start.override(source)

    redpandas = read(None, {})
    redpanda_start.read_command(redpandas, environ.get(redpanda_start.VARIABLE, "").split(), environ)
    return [*sources, redpandas]


def spare_file(merged: KafkaSetup, environ: Mapping[str, str], mounted: list[str]) -> str | None:
    """The file in Bitnami's named folder, if the node can do without it. Other images ignore that folder."""
    path = image.file_in_named_folder(environ)
    if path is None or path not in mounted or path in image.KAFKA_FILES:
        return None

    source = KafkaSetup(merged.own, merged.is_known)
    source.read_file(path)
    return None if any(map(_VITAL.search, source.entries)) else path


def named_folders(sources: list[KafkaSetup]) -> list[str]:
    """All folders that any source names for the data."""
    lists = [source.text("log.dirs") or source.text("log.dir") for source in sources]
    return [os.path.abspath(folder.strip()) for text in lists for folder in text.split(",") if folder.strip()]
