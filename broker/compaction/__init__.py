"""Compacts the partitions that this node leads. The work on the files is in `walrusmq.segments.sealed`.

The ``cleaner`` picks the next partition. ``compaction_rounds`` compacts it, and records the result in the metadata log.
``store_limit`` says how far the object store lets a round go.
"""
