"""Keeps the replicas of sealed segments intact, and on the right nodes. ``assembly`` builds the parts.

A *holder* is a node that the metadata lists as having a replica of a segment.

- On a partition's leader, ``reconciler`` decides which holders to add or drop, and ``holder_changes`` does it.
  ``takers`` are the nodes that get the segments of a lost node.
- On each holder, ``inventory``, ``scrubber`` and ``read_errors`` find corruption, and ``replica_repair`` handles it.
  ``inventory`` also removes obsolete logs: ``removal_rule`` decides, with the answers from ``repair_needs``.
- ``transfers`` copies a segment to this node through ``replica_reads`` or ``stored_replicas``, if ``repair_space``
  finds enough disk space. ``kept_logs`` protects the copy until the metadata lists it.
- ``local_replicas`` does all work on the files, and ``segment_names`` finds a segment in the metadata.
"""
