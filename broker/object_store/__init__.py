"""Tiered storage: keeps sealed segments in an object store. Only a node with ``remote.storage.url`` builds this.

``assembly`` builds it all. A part that reacts to metadata commands does so in its method `follow`.

``bucket`` talks to the store. ``objects`` is the format of a stored segment.
``store_options`` chooses between the settings and the cloud's variables.

- ``claim`` finds the folder in which this cluster may write, and ``turns`` keeps clones out. ``health`` tells what
  fails, and ``availability`` whether the store is down. ``scans`` walks through the metadata's segments.
- ``backlog`` tracks what isn't stored yet, and how long it has been waiting. It has the new bytes of open segments
  uploaded as ``tails``.
- ``uploads`` stores segments, ``local_retention`` drops the nodes' replicas, and the ``sweeper`` deletes objects
  that its ``listings`` find unused. ``upload_takeover`` says when a node uploads in place of another. ``repairs``
  handles missing and corrupt objects.
- ``downloads`` gets and verifies the parts of an object. ``reads`` serves consumers from the ``cache``.
- ``snapshots`` stores the metadata for a restore, as ``snapshot_objects`` with their ``lineage``.
  ``rewrites`` keeps compacted partitions restorable, and ``stale_partitions`` handles those that fall behind.
  ``offset_cuts`` keeps its committed offsets from being newer than its records.
  ``old_folders`` says when the folder that was restored can go.
"""
