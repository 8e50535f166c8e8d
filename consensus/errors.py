"""Errors of the metadata log: those that keep a node from starting, and those that fail a proposal."""

from walrusmq._pickling import PicklableError
from walrusmq.protocol.errors import ErrorCode, KafkaError


class MetadataDamaged(PicklableError):
    """Synced data in the metadata folder is missing or has changed.

    The node must not use the folder, because it would have forgotten votes or entries that it has acknowledged.
    """

    def __init__(self, path: str, finding: str) -> None:
        self.path = path
        self.finding = finding
        super().__init__(
            f"{path}: {finding}. Confirmed metadata is lost or changed, so the node won't start. If it is the only "
            "node, restore the metadata folder from a backup: newer records are kept in topics. In a cluster of "
            "several nodes, start the others, or name one in join: it then gets the metadata from them"
        )


class Outvoted(PicklableError):
    """The leader's log lacks entries that this member knows to be committed, so the member can't follow it."""

    def __init__(self, leader: int) -> None:
        super().__init__(
            f"the cluster has gone back to an older state: its controller, node {leader}, lacks metadata that this "
            "node has applied. Probably another node's disk was rolled back to a snapshot, or the cluster was "
            "recovered from a node that lagged. When this node starts again, it sets aside the records that the "
            "cluster has forgotten, and rejoins"
        )


class NewerFormat(PicklableError):
    """A file was written by a newer version of WalrusMQ."""

    def __init__(self, path: str, found: int, known: int) -> None:
        super().__init__(
            f"{path}: its format version is {found}, and this version of WalrusMQ reads up to {known}."
            " Start the newer version that wrote it"
        )


class EntriesRefused(Exception):
    """The disk wrote none of the entries. They certainly aren't in the log. ``__cause__`` is the OSError."""


class EntriesUncertain(Exception):
    """The disk failed while writing the entries. They may be found after a restart. ``__cause__`` is the OSError."""


class CommandTooLarge(KafkaError):
    """The command is larger than an entry of the metadata log may be; nothing was written."""

    code = ErrorCode.INVALID_REQUEST


class TooManyProposals(KafkaError):
    """Too many proposals are waiting. Nothing was written, and a retry may succeed."""

    code = ErrorCode.THROTTLING_QUOTA_EXCEEDED


class ProposalRefused(KafkaError):
    """The disk of the metadata log failed. Nothing was written, and a retry may succeed."""

    code = ErrorCode.KAFKA_STORAGE_ERROR


class ProposalUncertain(KafkaError):
    """The metadata log failed after it had accepted the command. The command may take effect later, or never."""

    code = ErrorCode.REQUEST_TIMED_OUT


class NoController(KafkaError):
    """The metadata log has no leader, or it can't be reached. Nothing was written."""

    code = ErrorCode.NOT_CONTROLLER


class LogNotRunning(KafkaError):
    """The metadata log isn't running. Nothing was written."""

    code = ErrorCode.NOT_CONTROLLER
