"""Stores this node's records. `SegmentStore` in ``store`` is the entry point.

A partition is a chain of *sealed* (immutable) segments, followed by one *open* segment that receives appends. A
segment's records are in its *log* file. ``opening`` finds the end of each log at a start, and ``folders`` keeps
track of the partitions' folders. The subpackages, from the highest layer down:

- ``restarts``: clean shutdowns, and the checks at startup.
- ``follower``: this node's replicas of open segments that other nodes lead.
- ``leader``: the partitions that this node leads.
- ``sealed``: compacting, copying and serving sealed segments.
- ``reads``: finding records by offset and by time.
- ``sync``: group commit and the journal.
- ``log``: the files of one segment.

The modules that they have in common:

- ``segment``, ``chain`` and ``log_config``: a segment's metadata, the list of sealed segments, and the settings.
- ``resources``, ``counters`` and ``lease``: open files and threads, statistics, and the right to append.
- ``sync_policy``, ``full_disk`` and ``removals``: when to sync, failed writes, and deleting obsolete files.
- ``rollover_reason`` says why a segment is sealed.
- ``stamps`` detects a copied data folder, and ``missing_codecs`` warns of missing compression libraries.
"""
