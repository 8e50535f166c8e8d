"""A node's data folder. One process locks it at a time, and it records which node owns it.

``node.json`` says which node of which cluster the folder belongs to, and in which format it is written.
"""

import base64
import contextlib
import json
import os
import re
import uuid
import zlib
from dataclasses import dataclass, field
from pathlib import Path

from walrusmq.consensus.reserve import NO_SPACE
from walrusmq.consensus.transport.generated_secret import SECRET_NAME
from walrusmq.runtime.disk.files import CLOSED_MODE, Files
from walrusmq.runtime.disk.whole_files import UNFINISHED, read_file, write_durably
from walrusmq.runtime.system import PLAIN, native, system
from walrusmq.runtime.text.saved_text import decode
from walrusmq.segments.restarts.folder_use import FolderStamps

#: The format that this version writes, and the newest that it reads.
FORMAT_VERSION = 1
#: The id of the first node of a cluster, where none is given.
FIRST_NODE_ID = 1
#: A real node.json is tiny, so a larger file isn't ours.
MAX_IDENTITY_BYTES = 1 << 16

LOCK_NAME = "lock"
IDENTITY_NAME = "node.json"
#: Kafka has this file in each of its data folders.
KAFKAS_IDENTITY_NAME = "meta.properties"
#: Holds the identity while the folder is being filled from the object store.
RESTORING_NAME = "restoring"
#: Folders that exist only after a node has run here.
DATA_NAMES = ("metadata", "topics")
#: What a new folder may hold: leftovers of an interrupted first start, and entries that the file system creates. Names
#: that begin with a dot (snapshots, mount helpers) may be there too.
HARMLESS_NAMES = frozenset({LOCK_NAME, IDENTITY_NAME + UNFINISHED, RESTORING_NAME + UNFINISHED, "lost+found"}) | {
    SECRET_NAME,
    SECRET_NAME + UNFINISHED,
}
#: Start scripts for Kafka keep the cluster's id in a file like this, beside the data.
SCRIPTS_NAME = re.compile(r"(?:kafka[._-]?)?(?:cluster[._-]?)?(?:uu)?id(?:\.txt)?", re.IGNORECASE)
#: The fields of `NodeIdentity` that node.json has only if they are set.
OPTIONAL_FIELDS = ("has_joined", "has_zero_epochs", "replaces", "given_node_id", "restored_from", "lost_nodes")


class DataFolderError(Exception):
    """The folder can't be used; the message says why and what to do."""


class FolderInUse(DataFolderError):
    """Another node, in this process or another, has locked the folder."""


class IdentityMismatch(DataFolderError):
    """The folder belongs to a different node or cluster."""


class FolderFormatError(DataFolderError):
    """This version can't read the folder's format."""


class ForeignFolder(DataFolderError):
    """The folder isn't empty, and isn't a node's data folder."""


class MetadataMissing(DataFolderError):
    """The folder has topics, but no metadata log."""


class IncompleteBackup(DataFolderError):
    """The folder is a copy, and lacks records that its own metadata knows."""


class OwnCluster(DataFolderError):
    """The node is told to join a cluster, but is already the only member of its own."""


class MembersUnknown(DataFolderError):
    """The node joined a cluster, but stopped before it learned the other members."""


@dataclass(slots=True)
class NodeIdentity:
    """Which node this is. ``node.json`` stores everything except the incarnation."""

    node_id: int
    cluster_id: str
    has_joined: bool = False
    """Whether the node joined a cluster that others had founded."""
    has_zero_epochs: bool = False
    """Whether the cluster was upgraded directly from WalrusMQ's first release. See `ClusterImage.has_zero_epochs`."""
    replaces: tuple[int, int] | None = None
    """The id and the last incarnation of the dead node that this node replaced when it joined."""
    given_node_id: int | None = None
    """The configured ``node.id``, if that id had been used before and the cluster assigned a different one."""
    restored_from: str | None = None
    """The URL of the snapshot from which this node restored its cluster."""
    lost_nodes: tuple[int, ...] = ()
    """The nodes that ``node recover`` dropped from the cluster. Their machines may return with the same id."""
    marks_gaps: bool = field(default=True, compare=False)
    """Whether open logs mark deliberately skipped offsets, which otherwise look like corruption. False before 0.5.0."""
    incarnation: int = field(default=-1, compare=False)
    """The index in the metadata log at which this start of the node was registered; -1 before that."""

    def adopt(self, found: NodeIdentity) -> None:
        """Adopt the opened folder's identity in place, because the node's components already hold this object."""
        for name in ("node_id", "cluster_id", "marks_gaps", *OPTIONAL_FIELDS):
            setattr(self, name, getattr(found, name))


class DataFolder:
    """A folder that one node at a time may open. ``path`` is absolute."""

    def __init__(self, path: str, files: Files) -> None:
        self.path = Path(os.path.abspath(path))
        self._files = files
        self._lock_fd: int | None = None
        self.had_lock = False
        self.stamps = FolderStamps(files, str(self.path))

    def open(
        self, node_id: int | None, cluster_id: str | None, *, may_found: bool = True, restore: str | None = None
    ) -> NodeIdentity | None:
        """Create the folder if needed, lock it, and return its identity.

        Omitted ids default to the stored ones, or in a new folder to node 1 and a random cluster id. For a new folder,
        this returns None if ``may_found`` is false or ``restore`` is given: the identity then comes from joining or
        restoring a cluster. With ``restore``, a used folder must have been restored from that URL, or have joined a
        cluster. Raises DataFolderError.
        """
        assert self._lock_fd is None, "the data folder is already open"
        try:
            self._make()
            self._refuse_foreign()
            self.had_lock = self._files.exists(str(self.path / LOCK_NAME))
            self._lock()

            identity = stored = self._read_identity()
            self._check_restore(stored, restore)
            if stored is None and may_found and restore is None:
                identity = founder(node_id, cluster_id)
                self._write_identity(identity)
            elif stored is not None:
                self._compare("node.id", stored.node_id, None if node_id == stored.given_node_id else node_id)
                self._compare("cluster.id", stored.cluster_id, cluster_id)
        except OSError as error:
            self.close()
            raise DataFolderError(
                f"can't use the data folder {self.path}: {error.strerror or error} "
                f"(setting data.dir chooses another; user {system.user_name()} must be able to write there)"
            ) from error
        except DataFolderError:
            self.close()
            raise
        return identity

    def _check_restore(self, stored: NodeIdentity | None, url: str | None) -> None:
        """Delete the remains of an interrupted restore, and check that the folder suits the restore's ``url``."""
        flag = str(self.path / RESTORING_NAME)
        if stored is None and self._files.exists(flag):
            if url is None:
                raise FolderFormatError(
                    f"the restore into {self.path} was interrupted: start the node with --restore again, or empty the "
                    "folder"
                )
            for name in DATA_NAMES:
                self._files.remove_tree(str(self.path / name))
            self._files.sync_folder(str(self.path))
            self._files.unlink(flag)

        if stored is None or url is None or stored.has_joined:
            return
        if not f"{stored.restored_from}/".startswith(f"{url.rstrip('/')}/"):
            origin = "" if stored.restored_from is None else f", restored from {stored.restored_from}"
            raise ForeignFolder(
                f"can't restore from {url}: the data folder {self.path} isn't empty. It holds node {stored.node_id} of "
                f"cluster {stored.cluster_id}{origin}. Give this node an empty data.dir, or leave --restore out"
            )

    def begin_restore(self, identity: NodeIdentity) -> None:
        """Mark a new folder as being restored, so that an interruption is detected. Raises OSError."""
        self._write_identity(identity, RESTORING_NAME)

    def finish_restore(self) -> None:
        """Give the folder its identity, once all its data is synced. Raises OSError."""
        self.stamps.renew()
        self._files.sync_folder(str(self.path))
        self._files.replace(str(self.path / RESTORING_NAME), str(self.path / IDENTITY_NAME))
        self._files.sync_folder(str(self.path))

    def keep(self, identity: NodeIdentity) -> None:
        """Store this node's identity in ``node.json``. Raises DataFolderError."""
        try:
            self._write_identity(identity)
        except OSError as error:
            raise DataFolderError(f"can't write {self.path / IDENTITY_NAME}: {error.strerror or error}") from error

    def close(self) -> None:
        """Unlock the folder. The lock file stays: removing it would race with the next process that takes it."""
        if self._lock_fd is not None:
            system.set_lock(self._lock_fd, is_locked=False)  # a forked process may have a copy of the descriptor
            os.close(self._lock_fd)
            self._lock_fd = None

    def _make(self) -> None:
        if (mount := system.missing_mount(str(self.path))) is not None:
            raise DataFolderError(
                f"the data folder {self.path} belongs on {mount}, which /etc/fstab lists, but which isn't mounted: "
                "mount it, or choose another data.dir"
            )

        try:
            os.makedirs(self.path, CLOSED_MODE, exist_ok=True)
        except FileExistsError:
            raise DataFolderError(
                f"can't use the data folder {self.path}: it is a file, not a folder (setting data.dir chooses another)"
            ) from None

    def _refuse_foreign(self) -> None:
        """Before writing anything, refuse a non-empty folder that isn't a data folder."""
        names = self._files.listdir(str(self.path))
        if IDENTITY_NAME in names or self._is_restoring():
            return

        if KAFKAS_IDENTITY_NAME in names:  # Kafka refuses to start if its data folder contains unknown subfolders.
            raise ForeignFolder(
                f"{self.path} holds Apache Kafka's data, which WalrusMQ can't read and hasn't touched: give this node "
                "a new volume, or another folder as data.dir. `walrusmq copy` brings topics over from a running "
                "Kafka: see docs/guides/from-kafka.md"
            )
        for name in DATA_NAMES:
            if name in names:
                raise FolderFormatError(
                    f"the data folder {self.path} holds {name}/ but no {IDENTITY_NAME}, which identifies the node: "
                    "put that file back, or give this node another data.dir"
                )

        if foreign := sorted(filter(is_foreign, names)):
            raise ForeignFolder(
                f"{self.path} isn't a data folder: it isn't empty (it holds {foreign[0]}), and has no "
                f"{IDENTITY_NAME}: give this node a new or empty folder as data.dir, such as "
                f"{self.path / 'walrus-data'}"
            )

    def _is_restoring(self) -> bool:
        try:
            return (identity := self._read_identity(RESTORING_NAME)) is not None and identity.restored_from is not None
        except FolderFormatError, IsADirectoryError:  # some other program's file has that name
            return False

    def _lock(self) -> None:
        path = self.path / LOCK_NAME
        fd = os.open(path, os.O_RDWR | os.O_CREAT | PLAIN, 0o644)
        try:
            system.set_lock(fd, is_locked=True)
        except OSError as error:
            holder = native.pread(fd, 32, 0).decode("ascii", "replace").strip()
            os.close(fd)
            if not isinstance(error, (BlockingIOError, PermissionError)):
                raise
            whose = "this very process" if holder == str(os.getpid()) else f"process {holder or 'unknown'}"
            raise FolderInUse(
                f"the data folder {self.path} is in use by {whose}: stop that node, or give this one another data.dir"
            ) from None

        self._lock_fd = fd
        os.ftruncate(fd, 0)
        try:
            native.pwrite(fd, f"{os.getpid()}\n".encode(), 0)
        except OSError as error:
            # The process id is only used in the message above, and a node must be able to start on a full disk.
            if error.errno not in NO_SPACE:
                raise

    def _read_identity(self, name: str = IDENTITY_NAME) -> NodeIdentity | None:
        return read_identity(self._files, self.path / name)

    def _write_identity(self, identity: NodeIdentity, name: str = IDENTITY_NAME) -> None:
        stored: dict[str, object] = {
            "format_version": FORMAT_VERSION,
            "node_id": identity.node_id,
            "cluster_id": identity.cluster_id,
            "marks_gaps": identity.marks_gaps,
        }
        unset = NodeIdentity(identity.node_id, identity.cluster_id)
        stored |= {key: value for key in OPTIONAL_FIELDS if (value := getattr(identity, key)) != getattr(unset, key)}
        stored["checksum"] = _checksum(stored)

        write_durably(self._files, str(self.path / name), json.dumps(stored).encode() + b"\n")
        with contextlib.suppress(OSError):  # the parent may belong to somebody else
            self._files.sync_folder(str(self.path.parent))

    def _compare(self, setting: str, stored: int | str, given: int | str | None) -> None:
        if given is None or given == stored:
            return
        raise IdentityMismatch(
            f"the data folder {self.path} belongs to {setting} {stored}, but {setting} is set to {given}: to keep "
            f"this data, leave {setting} out (or set it to {stored}); for a separate node with {setting} {given}, "
            "give it another data.dir"
        )


def founder(node_id: int | None, cluster_id: str | None) -> NodeIdentity:
    """The identity of a node that founds a cluster, with the ids that were given."""
    return NodeIdentity(FIRST_NODE_ID if node_id is None else node_id, cluster_id or new_cluster_id())


def new_cluster_id() -> str:
    """A random UUID in URL-safe base64, 22 characters, not beginning with a dash (it would look like a flag)."""
    while True:
        text = base64.urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
        if not text.startswith("-"):
            return text


def _checksum(stored: dict[str, object]) -> int:
    """The checksum of the other fields of ``node.json``, whatever their order and spacing."""
    fields = {name: value for name, value in stored.items() if name != "checksum"}
    return zlib.crc32(json.dumps(fields, sort_keys=True).encode())


def read_identity(files: Files, path: Path) -> NodeIdentity | None:
    """Read a ``node.json``. None if there is none. Raises FolderFormatError, OSError."""
    if not files.exists(str(path)):
        return None
    return _parse_identity(read_file(files, str(path), MAX_IDENTITY_BYTES), str(path))


def _parse_identity(content: bytes, path: str) -> NodeIdentity:
    try:
        stored = json.loads(decode(content))
    except ValueError:
        stored = None
    if not isinstance(stored, dict):
        stored = {}

    version = stored.get("format_version")
    node_id = stored.get("node_id")
    cluster_id = stored.get("cluster_id")
    if type(version) is int and version > FORMAT_VERSION:
        raise FolderFormatError(
            f"{path} says format {version}, written by a newer WalrusMQ; this one reads up to format {FORMAT_VERSION}: "
            f"upgrade, or give this node another data.dir"
        )
    if version != FORMAT_VERSION or type(node_id) is not int or type(cluster_id) is not str:
        raise FolderFormatError(
            f"{path} is damaged: it should be a JSON object with format_version, node_id and cluster_id; "
            f"restore it, or give this node another data.dir"
        )
    if "checksum" in stored and stored["checksum"] != _checksum(stored):  # releases before 0.5.0 wrote none
        raise FolderFormatError(
            f"{path} is damaged: it doesn't match its checksum; restore it, or give this node another data.dir. "
            'If you are sure that its values are right, remove its field "checksum"'
        )

    identity = NodeIdentity(
        node_id=node_id,
        cluster_id=cluster_id,
        has_joined=stored.get("has_joined") is True,
        has_zero_epochs=stored.get("has_zero_epochs") is True,
    )
    identity.marks_gaps = stored.get("marks_gaps") is True

    match stored.get("replaces"):
        case [int(replaced), int(incarnation)]:
            identity.replaces = replaced, incarnation
    if type(given := stored.get("given_node_id")) is int:
        identity.given_node_id = given
    if type(url := stored.get("restored_from")) is str:
        identity.restored_from = url
    if type(lost := stored.get("lost_nodes")) is list:
        identity.lost_nodes = tuple(node_id for node_id in lost if type(node_id) is int)
    return identity


def is_foreign(name: str) -> bool:
    """Whether a file with this name keeps its folder from becoming a new data folder."""
    return not (name in HARMLESS_NAMES or name.startswith(".") or SCRIPTS_NAME.fullmatch(name))
