"""``walrusmq`` with a metadata log that is snapshotted and compacted after a few hundred entries."""

import sys

from walrusmq.cli import main
from walrusmq.consensus.metadata_log import MetadataLog

SNAPSHOT_EVERY_ENTRIES = 200
LOG_FILE_BYTES = 16 << 10


def snapshot_often() -> None:
    """Runs in the node's process, before its start."""
    defaults = MetadataLog.__init__.__kwdefaults__
    assert {"snapshot_every_entries", "log_file_bytes"} <= defaults.keys()
    defaults.update(snapshot_every_entries=SNAPSHOT_EVERY_ENTRIES, log_file_bytes=LOG_FILE_BYTES)


if __name__ == "__main__":
    snapshot_often()
    sys.exit(main())
