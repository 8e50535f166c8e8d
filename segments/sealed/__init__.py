"""Work on sealed segments.

- ``compaction`` decides which records stay, and ``compacted_files`` writes them.
- For other nodes: ``local_segments`` reads records, and ``copied_files`` reads, verifies and completes whole files.
"""
