"""What has happened to a data folder since its last use, and what a starting node does about it. No I/O.

`judge` turns the `Evidence` into rows of the table `Finding`. Several rows may apply, and the node takes the actions
of all of them. ``docs/internals/data-folder.md`` lists the files that the evidence comes from.

Some evidence arrives only when the journal and the metadata log are read. So a start judges twice: the first verdict
says how to read those two, and everything else gets the second. A start removes evidence, so it first notes each
loss in a stamp or in ``topics/run``. An interrupted start then leads to the same actions.
"""

from enum import Enum, Flag, auto
from typing import NamedTuple

from walrusmq.segments.stamps import Stamp


class Evidence(NamedTuple):
    """What a start finds. The defaults describe a node that was killed."""

    is_empty: bool = False
    metadata: Stamp = Stamp.OWN
    topics: Stamp = Stamp.OWN
    lacks_topics: bool = False
    """Whether ``topics/`` is empty, without even a stamp."""
    was_used: bool = True
    """Whether ``segments.use`` exists, which shows that the node has registered."""
    is_swapped: bool = False
    """Whether that file names another ``topics/``."""
    is_new_boot: bool = False
    """Whether it names another boot of the machine, or none."""
    is_rolled_back: bool = False
    """Whether a backup was copied over the files. See ``progress``."""
    had_lock: bool = True
    was_clean: bool = False
    """Whether the clean shutdown file exists."""
    has_run: bool = True
    has_unreported_power_loss: bool = False
    """These two come from ``topics/run``. The following ones arrive late."""
    has_lost_journal: bool = False
    has_empty_log: bool = False
    has_partitions: bool = False
    has_joined: bool = False
    has_peers: bool = False


class Action(Flag):
    """What a start does besides opening each log at its recorded end."""

    NONE = 0
    SCAN = auto()
    """Replay the journal, and scan each open log from its last checkpoint."""
    EXPECT_HOLES = auto()
    """Take zeros in the unsynced part of a file for a torn write, even if intact bytes follow."""
    REPORT_UNSYNCED = auto()
    REPORT_LOSS = auto()
    """Register with `Loss.UNSYNCED` or `Loss.ANY`, so that failovers don't trust this node's open segments."""
    SKIP_OFFSETS = auto()
    """Ignore the recorded ends. Each unreplicated partition continues after a gap, in a new leader epoch."""
    RAISE_FLOORS = auto()
    """Skip the leader epochs and producer ids that may have been given out since."""
    ABSTAIN = auto()
    """Don't vote until the metadata has caught up."""
    ALLOW_MOVE = auto()
    """Leave the stamps as they are, so that ``node recover --moved`` can still accept them."""
    AWAIT_TOPICS = auto()
    """Keep each partition's end, and refuse to use it until its files are back."""
    REFUSE = auto()
    """Don't start."""


_OUTDATED = Action.SCAN | Action.SKIP_OFFSETS | Action.REPORT_LOSS


class Finding(Enum):
    """The table: each row has what the node concludes, and what it does. `judge` says what was found."""

    CLEAN_STOP = "the end of each log is known", Action.NONE
    CRASH = "a log may end in a torn write", Action.SCAN
    REBOOT = "unsynced sectors may be missing, in any order", Action.EXPECT_HOLES
    POWER_LOSS = "records that weren't synced may be lost", Action.REPORT_UNSYNCED
    NO_RUN = "the records may not be those of the last run", Action.REPORT_LOSS
    COPIED_METADATA = "the metadata may be outdated", _OUTDATED | Action.RAISE_FLOORS | Action.ABSTAIN
    COPIED_TOPICS = "any log may be outdated", _OUTDATED
    MAYBE_MOVED = "the copy may be the node's latest state", Action.ALLOW_MOVE
    LOST_JOURNAL = "any log may lack its last records", _OUTDATED
    UNMOUNTED_TOPICS = "the topics' volume may not be mounted", Action.AWAIT_TOPICS
    LOST_TOPICS = "the records are gone, and other nodes have replicas", _OUTDATED
    FORGOTTEN_METADATA = "the node has forgotten its votes", Action.ABSTAIN
    MISSING_METADATA = "nobody can say what the records belong to", Action.REFUSE


class FolderVerdict(frozenset[Finding]):
    """The findings of one start."""

    @property
    def copied_parts(self) -> list[str]:
        """The names of the data folder's parts that count as copies."""
        rows = {"metadata": {Finding.COPIED_METADATA}, "topics": {Finding.COPIED_TOPICS, Finding.LOST_TOPICS}}
        return [name for name, findings in rows.items() if self & findings]

    @property
    def has_losses(self) -> bool:
        """Whether files are gone. A folder that was only moved or restored has none."""
        return bool(self & {Finding.LOST_JOURNAL, Finding.LOST_TOPICS})

    @property
    def is_whole_copy(self) -> bool:
        """Whether the whole folder was moved or restored, and nothing else has happened to it."""
        return {Finding.COPIED_METADATA, Finding.COPIED_TOPICS} <= self and not self.has_losses

    def demands(self, action: Action) -> bool:
        """Whether any of the findings has this action."""
        return any(action in finding.value[1] for finding in self)


def judge(found: Evidence) -> FolderVerdict:
    """Find the rows of the table that apply."""
    is_metadata_copied, are_topics_copied = _copies(found)
    are_topics_gone = are_topics_copied and found.lacks_topics and found.was_clean
    is_only_copied = found.was_clean and {found.metadata, found.topics} <= {Stamp.OWN, Stamp.FOREIGN}

    applies = {
        Finding.CLEAN_STOP: found.was_clean,
        Finding.CRASH: not found.was_clean,
        Finding.REBOOT: found.is_new_boot,
        Finding.POWER_LOSS: (found.is_new_boot and not found.was_clean) or found.has_unreported_power_loss,
        Finding.NO_RUN: not found.has_run,
        Finding.COPIED_METADATA: is_metadata_copied,
        Finding.COPIED_TOPICS: are_topics_copied and not are_topics_gone,
        Finding.MAYBE_MOVED: (is_metadata_copied or are_topics_copied) and is_only_copied,
        Finding.LOST_JOURNAL: found.has_lost_journal or found.topics is Stamp.LOST_JOURNAL,
        Finding.UNMOUNTED_TOPICS: are_topics_gone and not found.has_peers,
        Finding.LOST_TOPICS: are_topics_gone and found.has_peers,
        Finding.FORGOTTEN_METADATA: found.has_empty_log and found.was_used,
        Finding.MISSING_METADATA: found.has_empty_log and found.has_partitions and not found.has_joined,
    }
    return FolderVerdict(filter(applies.get, Finding))


def _copies(found: Evidence) -> tuple[bool, bool]:
    """Whether ``metadata/`` and ``topics/`` are copies. They may have been restored separately."""
    if found.is_empty:
        return False, False
    if found.is_rolled_back and not found.was_clean:
        return True, True
    if found.metadata is Stamp.MISSING and found.topics is Stamp.MISSING:  # the first release wrote no stamps
        is_copy = found.is_swapped or not (found.was_used or found.had_lock or found.was_clean)
        return is_copy, is_copy
    is_metadata_copied = found.metadata is not Stamp.OWN
    if found.topics is Stamp.MISSING:  # a first start may have crashed between the two stamps
        return is_metadata_copied, found.was_used or is_metadata_copied
    return is_metadata_copied, found.is_swapped or found.topics in (Stamp.FOREIGN, Stamp.VOID)
