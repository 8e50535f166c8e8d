"""Loads settings as a node in the container image would, in a folder of the story's and without any look-up."""

import shlex
from pathlib import Path

import pytest

from walrusmq.broker.settings import SETTINGS, SettingError, Settings
from walrusmq.kafka_images.settings import image, protection, quorum, redpanda_start, start_line, zookeeper
from walrusmq.kafka_images.settings.translation import translate

SHOWN = ("http.listen", "internal.listen", "join", "join.or.found", "ssl.client.auth")
OTHERS_PREFIXES = ("WALRUS_", "_WALRUS_", "REDPANDA_", "RP_", start_line.VARIABLE)


def environment_of(variables: str) -> dict[str, str]:
    """``variables`` are as in a shell. ``KAFKA_`` goes before each name that has none of `OTHERS_PREFIXES`."""
    pairs = (word.split("=", 1) for word in shlex.split(variables))
    return {name if name.startswith(OTHERS_PREFIXES) else f"KAFKA_{name}": text for name, text in pairs}


class Image:
    """``hosts`` holds the names that resolve. Only ``me`` is this machine's."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch) -> None:
        self.hosts: set[str] = set()
        self._file = folder / "walrusmq.toml"

        (folder / "mounts").write_text(f"1 1 0:1 / {folder}/data rw - ext4 /dev/sda rw\n")
        patch.setattr(image, "DATA_FOLDER", f"{folder}/data")
        patch.setattr(image, "KAFKA_FOLDERS", ())
        patch.setattr(image, "KAFKA_FILES", (f"{folder}/server.properties", f"{folder}/bitnami/server.properties"))
        patch.setattr(redpanda_start, "FILES", (f"{folder}/redpanda.yaml",))
        patch.setattr(image, "SCRIPTS_FOLDER", f"{folder}/scripts")
        patch.setattr(image, "MOUNTS", f"{folder}/mounts")
        patch.setattr(protection, "BITNAMI_FOLDERS", (str(folder),))
        patch.setattr(protection, "SECRETS_FOLDER", f"{folder}/secrets")
        patch.setattr(zookeeper, "_exists", lambda host: host in self.hosts)
        for module in (quorum, redpanda_start):
            patch.setattr(module, "is_own_host", lambda host: host == "me")

    def load(self, variables: str, toml: str = "") -> Settings:
        environ = {"WALRUS_IN_IMAGE": "true", **environment_of(variables)}
        self._file.write_text(toml)
        return Settings.load({}, environ, str(self._file) if toml else None)

    def translated(self, variables: str, own: str = "", *, is_in_image: bool = True) -> list[str]:
        """The settings and users that Kafka's variables become, and the log. ``own`` has native settings."""
        native = dict(word.split("=", 1) for word in own.split())
        try:
            result = translate(
                None, environment_of(variables), native, SETTINGS, is_in_image=is_in_image, wished_folder=None
            )
        except SettingError as error:
            return [f"refused: {error}"]

        facts = [f"{name}={entry.text}" for name, entry in sorted(result.settings.items()) if name != "data.dir"]
        facts += [f"user {name}:{password}" for name, password in result.users.items()]
        return ["; ".join(facts), *(line for _, line in result.notes)]

    def show(self, variables: str, toml: str = "") -> list[str]:
        """Where the node would listen and whom it would join, then its warnings. Or why it refuses to start."""
        try:
            settings = self.load(variables, toml)
        except SettingError as error:
            return [f"refused: {error}"]

        facts = [f"{each.name} {each.address} as {each.advertised}" for each in settings.client_listeners]
        facts += [f"{name}={settings.text(name)}" for name in SHOWN if settings.is_given(name)]
        warnings = [line for _, line in settings.notes if not line.startswith("Kafka's settings")]
        return ["; ".join(facts), *warnings]
