"""Work on sealed segments.

- ``compaction`` decides which records stay, and ``compacted_files`` writes them.
- ``merging`` chooses small segments to join, and ``gathering`` sorts out files from before or after a merge.
- For other nodes: ``local_segments`` reads records, and ``replica_files`` reads, verifies and completes whole files.
"""
