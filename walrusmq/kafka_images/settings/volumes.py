"""Chooses the data folder in a container, so that the records are on the user's volume if there is one."""

import json
import os
import re
import shlex
from enum import IntEnum
from pathlib import Path
from typing import NamedTuple

from walrusmq.broker.data_folder import DATA_NAMES, IDENTITY_NAME, KAFKAS_IDENTITY_NAME, RESTORING_NAME, is_foreign
from walrusmq.broker.settings.sources import SettingError
from walrusmq.kafka_images.settings import image
from walrusmq.kafka_images.settings.given import KafkaSetup
from walrusmq.runtime.text.saved_text import read_text

#: Container engines keep an unnamed volume under a random id.
_UNNAMED = re.compile(r"/volumes/[0-9a-f]{64}(?:/_data)?\Z")
_NAMED = re.compile(r"/volumes/[^/]++/_data\Z")


class Storage(IntEnum):
    """What a folder is on. Later kinds keep records longer."""

    OWN_FILES = 0
    SCRATCH = 1
    """Memory, or an unnamed volume. ``docker compose down`` loses both."""
    VOLUME = 2


class Mount(NamedTuple):
    """What is mounted at a path. ``is_named`` is true for a named volume of Docker or Podman."""

    storage: Storage
    is_named: bool = False
    is_read_only: bool = False


class Mounts:
    """The container's mounts. `os.path.ismount` alone misses a volume on the same device as the container."""

    def __init__(self) -> None:
        try:
            lines = os.fsdecode(Path(image.MOUNTS).read_bytes()).split("\n")
        except OSError:
            lines = []
        self.by_point = dict(_parse_mount(line) for line in lines if line)

    def find(self, folder: str) -> tuple[str, Mount]:
        """The mount that has a folder, and its mount point."""
        path = Path(os.path.abspath(folder))
        for point in map(str, [path, *path.parents][:-1]):
            if point in self.by_point:
                return point, self.by_point[point]
            if not self.by_point and os.path.ismount(point):
                return point, Mount(Storage.VOLUME)
        return "/", Mount(Storage.OWN_FILES)

    def storage(self, folder: str) -> Storage:
        """What a folder is on."""
        return self.find(folder)[1].storage

    def is_users_volume(self, folder: str) -> bool:
        """Whether that is certain. An engine mounts something at the image's own data folder without being asked."""
        _, mount = self.find(folder)
        return mount.storage is Storage.VOLUME and (mount.is_named or folder != image.DATA_FOLDER)

    def usual_folders(self) -> list[str]:
        """The images' data folders that are on a mount for data, and ours."""
        return [*filter(self._is_mounted_for_data, image.KAFKA_FOLDERS), image.DATA_FOLDER]

    def has_other_use(self, folder: str, *, has_records: bool) -> bool:
        """Whether a usual folder is on a mount with a service's samples or scripts, and isn't for the records.

        An empty mount that the node can't write to is for them, and the node says what is wrong with it.
        """
        if folder not in (image.DATA_FOLDER, image.WURSTMEISTERS_FOLDER) or _has(folder, IDENTITY_NAME):
            return False

        point, mount = self.find(folder)
        if mount.is_read_only or _has_other_files(folder):
            return True

        is_beside_others = point != "/" and not os.path.isdir(folder) and _has_other_files(point)
        return is_beside_others and (has_records or not os.access(point, os.W_OK))

    def _is_mounted_for_data(self, folder: str) -> bool:
        """A mount at /tmp is a read-only container's scratch space. A read-only mount may have a service's scripts."""
        point, mount = self.find(folder)
        return point not in ("/", "/tmp") and (not mount.is_read_only or os.path.isdir(folder))


def data_folder(asked: str | None, named: list[str], warnings: list[str]) -> str:
    """The folder for the data. Raises SettingError if the data is in one place, and the volume in another.

    ``asked`` is the folder that ``log.dirs`` names. ``named`` are those that any source names.
    """
    if asked is not None and _has(asked, KAFKAS_IDENTITY_NAME):
        return asked  # the node explains that it can't read this

    mounts = Mounts()
    wished = [_usable_part(folder) for folder in (asked, *named) if folder]
    usual = mounts.usual_folders()
    has_records = any(_has(folder, IDENTITY_NAME) for folder in (*wished, *usual))
    taken = [folder for folder in usual if mounts.has_other_use(folder, has_records=has_records)]

    folders = [*wished, *(folder for folder in usual if folder not in taken)] or [image.DATA_FOLDER]
    best = max(folders, key=mounts.storage)
    used = next((folder for folder in (best, *folders) if _has(folder, IDENTITY_NAME)), best)

    if used != best and mounts.storage(best) is Storage.VOLUME and not mounts.is_users_volume(used):
        raise _misplaced(used, best, f"If {used} is on a volume that lasts, set WALRUS_DATA_DIR={used} instead")

    if used != best:
        warnings.append(f"the data stays in {used}, where it is already: to use {best}, move it there")
    elif asked and used != wished[0]:
        warnings.append(f"log.dirs names {asked}, which is on no volume: the data is in the volume {used}")

    unused = [point for point, mount in mounts.by_point.items() if mount.is_named]
    if taken and mounts.storage(used) is not Storage.VOLUME:
        warnings.append(
            f"the records in {used} are lost with this container, since the mount for {taken[0]} is read-only or has "
            f"other files: to keep them, mount a volume at {image.KAFKA_FOLDERS[0]}"
        )
    elif unused and mounts.storage(used) is not Storage.VOLUME:
        warnings.append(
            f"the records in {used} are lost with this container: if the volume at {unused[0]} is meant for them, "
            f"mount it at {image.DATA_FOLDER}"
        )
    return used


def check_chosen_folder(folder: str, warnings: list[str]) -> None:
    """Raise SettingError if ``data.dir`` is in the container's own files, although there is a volume for the data."""
    mounts = Mounts()
    free = [usual for usual in mounts.usual_folders() if not mounts.has_other_use(usual, has_records=True)]
    best = max(free, key=mounts.storage, default=folder)
    if mounts.storage(folder) is not Storage.OWN_FILES or mounts.storage(best) is not Storage.VOLUME:
        return

    problem = f"data.dir names {folder}, which is lost with this container: remove it, to use the volume at {best}"
    if not mounts.is_users_volume(best):
        warnings.append(problem)
    elif _has(folder, IDENTITY_NAME) and not _has(best, IDENTITY_NAME):
        raise _misplaced(folder, best, "Then remove data.dir")
    else:
        raise SettingError(problem)


def keep_stored_ids(setup: KafkaSetup, folder: str) -> None:
    """Prefer the node id and cluster id that the default data folder already has.

    Our earlier images ignored Kafka's variables, so the stored ids may differ from the configured ones.
    """
    try:
        stored = json.loads(read_text(os.path.join(folder, IDENTITY_NAME))) if folder == image.DATA_FOLDER else None
    except OSError, ValueError:  # the folder is new, or the node will say what is wrong with it
        return

    for name, key in (("node.id", "node_id"), ("broker.id", "node_id"), ("cluster.id", "cluster_id")):
        if isinstance(stored, dict) and setup.text(name) != str(stored.get(key)):
            setup.drop(name)


def _misplaced(folder: str, volume: str, more_advice: str) -> SettingError:
    """The command works on a stopped container, and keeps the files' owner."""
    pack = shlex.join(["docker", "cp", f"CONTAINER:{folder}/.", "-"])
    unpack = f"docker run --rm -i -u 0 --volumes-from CONTAINER -w {shlex.quote(volume)} walrusmq tar -x"
    return SettingError(
        f"the records are in {folder}, but the volume for them is at {volume}. Don't remove this container yet. Move "
        f"them with `{pack} > records.tar && {unpack} < records.tar`. {more_advice}"
    )


def _usable_part(folder: str) -> str:
    """If the image has created a data folder inside this one, this one isn't empty."""
    inner = [usual for usual in image.KAFKA_FOLDERS if Path(usual).is_relative_to(folder)]
    created = [usual for usual in inner if usual in image.KAFKA_FOLDERS[:2] or os.path.isdir(usual)]
    return created[0] if created and not _has(folder, IDENTITY_NAME) else folder


def _parse_mount(line: str) -> tuple[str, Mount]:
    """Parse a line of mountinfo: see proc(5)."""
    root, escaped, options = line.split(" ")[3:6]
    point = re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), escaped)

    if _UNNAMED.search(root) or (root == "/" and " - tmpfs " in line):
        return point, Mount(Storage.SCRATCH)
    return point, Mount(Storage.VOLUME, is_named=bool(_NAMED.search(root)), is_read_only="ro" in options.split(","))


def _has_other_files(folder: str) -> bool:
    """Whether a folder has files, and no sign of a broker's data in it or just below it."""
    try:
        names = os.listdir(folder)
    except OSError:
        return False

    has_data = not {*DATA_NAMES, RESTORING_NAME, KAFKAS_IDENTITY_NAME}.isdisjoint(names)
    inner = (os.path.join(folder, name) for name in names)
    has_inner_data = any(_has(path, IDENTITY_NAME) or _has(path, KAFKAS_IDENTITY_NAME) for path in inner)
    return any(map(is_foreign, names)) and not has_data and not has_inner_data


def _has(folder: str, name: str) -> bool:
    return os.path.exists(os.path.join(folder, name))
