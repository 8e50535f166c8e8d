"""The secret that a node generates if it is *protected* by logins, certificates or ACLs, but lacks ``cluster.secret``.

Without that setting, all nodes of the cluster run on one machine. The secret is in a file that only the node's system
user can read. In the handshake, the accepting node sends the file's path, and the dialing node proves that it can read
the file. So that user's nodes connect without any setting, and other users can't. The secret itself is never sent.

An existing cluster may have run without a secret. So a node admits members without a proof until every member has given
a proof. From then on it requires proofs, even after a restart. A joining node always needs a proof.
"""

import contextlib
import logging
import os
import re
import secrets
import stat
from collections.abc import Collection

from walrusmq.consensus.transport.secret import Role, Secret
from walrusmq.runtime.disk import shared_files
from walrusmq.runtime.disk.whole_files import UNFINISHED
from walrusmq.runtime.system import PLAIN, WARY, system

logger = logging.getLogger("walrusmq.transport")

SECRET_NAME = "cluster.secret"
#: An empty file. It says that all members have proven the secret.
REQUIRED_NAME = "cluster.secret.required"
SECRET_BYTES = 32
OWNER_ONLY = 0o600

_CONTENT = re.compile(rb"([0-9a-f]{%d})\n" % (2 * SECRET_BYTES))


class GeneratedSecret(Secret):
    """A generated secret. All nodes adopt the secret of the lowest node id. Once true, `is_required` stays true."""

    __slots__ = ("_folder", "_proven", "is_protected", "is_required", "needs_same_user", "path")

    def __init__(self, folder: str, *, is_protected: bool) -> None:
        """Read the secret in a node's data folder, or generate it.

        An unprotected node gives proofs, but requires none.
        """
        self._folder = os.path.abspath(folder)
        self.path = os.path.join(self._folder, SECRET_NAME)
        self.is_protected = is_protected
        self.needs_same_user = False
        self._proven: set[tuple[int, Role]] = set()

        # The file is missing, or belongs to another user. Either way, it is written below.
        with contextlib.suppress(OSError):
            os.chmod(self.path, OWNER_ONLY)  # a restore or a volume's driver may have opened it to others
        stored = _read(self.path, owner=system.user_id())
        super().__init__(stored or secrets.token_hex(SECRET_BYTES))

        if stored is None:
            self._store(SECRET_NAME, self._key + b"\n")
            if os.path.exists(self.path) and _read(self.path, owner=system.user_id()) is None:
                logger.warning(
                    "%s can't be made private, so no other node will trust it: set cluster.secret", self.path
                )

        required = os.path.join(self._folder, REQUIRED_NAME)
        self.is_required = is_protected and os.path.exists(required)
        if not is_protected and os.path.exists(required):  # nodes without the secret may join from now on
            shared_files.remove(required)

    def distrust_other_users(self) -> None:
        """Make a protected node join only a cluster that runs as the same user.

        Called when a cluster dials this node while its data folder is empty. Any user could have started that cluster.
        """
        self.needs_same_user = self.is_protected

    def exempts(self, *, is_member: bool) -> bool:
        return not self.is_required and (is_member or not self.is_protected)

    def of_acceptor(self, path: str | None, fingerprint: bytes, nonce: bytes, *, is_joining: bool) -> Secret:
        """Read the acceptor's secret.

        A member trusts only the files of its own system user. Otherwise any user could pose as a peer.
        """
        if path is None or fingerprint == self.fingerprint(nonce):
            return self
        text = _read(path, owner=None if is_joining and not self.needs_same_user else system.user_id())
        return self if text is None else Secret(text)

    def adopt(self, other: Secret) -> None:
        if other._key != self._key:
            self._key = other._key
            self._store(SECRET_NAME, self._key + b"\n")

    def record_hello(self, node_id: int, role: Role, *, is_proven: bool) -> None:
        if is_proven and not self.is_required:
            self._proven.add((node_id, role))
        else:
            self._proven.discard((node_id, role))

    def unproven(self, members: Collection[int]) -> list[int]:
        """The members that haven't yet proven the secret in both roles, as dialer and as acceptor."""
        return sorted(node_id for node_id in members if any((node_id, role) not in self._proven for role in Role))

    def require(self) -> None:
        """Let nobody in without a proof from now on."""
        self.is_required = True
        self._store(REQUIRED_NAME, b"")

    def _store(self, name: str, content: bytes) -> None:
        """Write a private file. A failure is only logged, because the node has the secret in memory."""
        path = os.path.join(self._folder, name)
        try:
            shared_files.remove(path + UNFINISHED, missing_ok=True)
            with open(
                os.open(path + UNFINISHED, os.O_WRONLY | os.O_CREAT | os.O_EXCL | PLAIN, OWNER_ONLY), "wb"
            ) as file:
                file.write(content)
                file.flush()
                os.fsync(file.fileno())
            shared_files.replace(path + UNFINISHED, path)
        except OSError as error:
            logger.error("can't write %s, so other nodes may not get in until a restart: %s", path, error.strerror)


def _read(path: str, owner: int | None) -> str | None:
    """The secret in a file that only its owner can read. None for anything else: the path may come from a stranger."""
    if os.path.basename(path) != SECRET_NAME:
        return None

    try:
        fd = shared_files.when_free(path, lambda: os.open(path, os.O_RDONLY | WARY))
        try:
            facts = os.fstat(fd)
            is_trusted = stat.S_ISREG(facts.st_mode) and system.is_private(facts) and owner in (None, facts.st_uid)
            content = os.read(fd, 4 * SECRET_BYTES) if is_trusted else b""
        finally:
            os.close(fd)
    except OSError, ValueError:
        return None

    found = _CONTENT.fullmatch(content)
    return found[1].decode() if found else None
