"""This node's records: partitions as chains of segments. `SegmentStore` in ``store`` has those of one data folder.

The folders, from the top down:

- ``restarts``: a clean stop, and what a start finds in the folder.
- ``follower``: the copies of open segments that other nodes lead.
- ``leader``: a partition on the node that leads it, from the append to the seal.
- ``sealed``: compacting, copying and serving sealed segments.
- ``reads``: finding records by offset and by time.
- ``sync``: group commit and the journal.
- ``log``: the files of one segment.

What they all use:

- A ``segment`` as the metadata records it, a partition's ``chain`` of sealed ones, and its ``log_config``.
- The store's ``resources``: files, threads, ``counters`` and the ``lease``. Obsolete files go to ``removals``.
- The ``sync_policy`` says when a log is synced, and ``full_disk`` what follows a refused write.
- ``stamps`` tell a folder from its copy, and ``missing_codecs`` says what to install.
"""
