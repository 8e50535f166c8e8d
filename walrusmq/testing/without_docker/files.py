"""Lets the broker find the files that a test mounts or copies into its container, such as certificates."""

import os
import posixpath
import re
import tempfile
from collections.abc import Mapping
from pathlib import Path

from walrusmq.testing.without_docker import needs_docker

#: Confluent's image looks here for the files that `_SECRET_FILE_VARIABLE` names.
SECRETS_FOLDER = "/etc/kafka/secrets"
#: Kafka accepts PEM text in these variables. WalrusMQ needs files, so each text is written to a temporary file.
PEM_VARIABLES = {
    "KAFKA_SSL_KEYSTORE_CERTIFICATE_CHAIN": "WALRUS_SSL_CERTIFICATE_LOCATION",
    "KAFKA_SSL_KEYSTORE_KEY": "WALRUS_SSL_KEY_LOCATION",
    "KAFKA_SSL_TRUSTSTORE_CERTIFICATES": "WALRUS_SSL_CA_LOCATION",
}

_SECRET_FILE_VARIABLE = re.compile(r"KAFKA_SSL_\w+_(?:FILENAME|CREDENTIALS)")
_DATA_VARIABLE = re.compile(r"\w+_(?:LOG_DIRS?|DATA_DIR)")


class Files:
    """Maps the container's paths to local ones. ``volumes`` has the local source of each mount point."""

    def __init__(self, volumes: Mapping[str, str]) -> None:
        self._sources = {posixpath.normpath(inner): os.path.abspath(outer) for inner, outer in volumes.items()}
        self._folder: tempfile.TemporaryDirectory[str] | None = None

    def add(self, path: str, content: bytes) -> None:
        """Keep a file that the test copies to this path in the container."""
        self._folder = self._folder or tempfile.TemporaryDirectory(prefix="walrusmq-")
        local = Path(tempfile.mkdtemp(dir=self._folder.name), posixpath.basename(path))
        local.write_bytes(content)
        self._sources[path] = str(local)

    def remove(self) -> None:
        """Delete the copied files."""
        if self._folder is not None:
            self._folder.cleanup()

    def move_paths(self, variables: Mapping[str, str]) -> dict[str, str]:
        """Return the variables with local paths.

        Raises NeedsDocker for a file or volume that no variable names. The broker would ignore such a file or volume,
        although the test may rely on it, for example to keep the data.
        """
        moved = {name: text for name, text in variables.items() if not _DATA_VARIABLE.fullmatch(name)}

        if {"KAFKA_SSL_KEYSTORE_KEY", "KAFKA_SSL_KEY_PASSWORD"} <= moved.keys():  # the password moves with its key
            moved["WALRUS_SSL_KEY_PASSWORD"] = moved.pop("KAFKA_SSL_KEY_PASSWORD")
        for name in PEM_VARIABLES.keys() & moved.keys():
            self.add(f"/{name}.pem", moved.pop(name).replace("\\n", "\n").encode() + b"\n")
            moved[PEM_VARIABLES[name]] = f"/{name}.pem"

        unused = set(self._sources)

        def move(found: re.Match[str]) -> str:
            known = max((path for path in self._sources if f"{found[0]}/".startswith(f"{path}/")), key=len, default="")
            unused.discard(known)
            return self._sources.get(known, "") + found[0].removeprefix(known)

        for name, text in moved.items():
            whole = posixpath.join(SECRETS_FOLDER, text) if _SECRET_FILE_VARIABLE.fullmatch(name) else text
            moved[name] = re.sub(r"""(?<![^\s='"])/[^\s,'"]+""", move, whole)

        if unused:
            raise needs_docker(f"use {min(unused)}", "it keeps no data, and reads only the files that a variable names")
        return moved
