"""Consumer groups with their offsets, and share groups. `GroupCoordinator` in ``coordinator`` is the entry point.

- ``coordinator`` finds a request's group, and has ``coordination/shards.py`` do the I/O that the group asks for.
- ``committed_offsets`` reads, commits and expires offsets.
- ``rebalances`` logs and remembers the ``causes`` of rebalances.
- ``live_reset`` sets the offsets of a group whose members run.
- ``share_groups`` runs the requests of share groups. Partition leaders reach it through the ``share_store``.

The rest has no I/O:

- There are three kinds of group: ``classic``, ``consumer`` (KIP-848) and ``share`` (KIP-932). The broker assigns the
  partitions of the last two, and ``assigned`` has their common code.
- ``shard`` has the groups and offsets of one partition of the topic. ``group`` is the interface of all three kinds.
  ``members`` has the limits on members, and ``silent_members`` preserves session deadlines when the coordinator moves.
- ``offsets`` has the form of committed offsets in memory and on disk. ``pending_offsets`` holds the offsets of open
  transactions. ``reset_fences`` keeps the members that a live reset has removed from undoing it.
- ``read_meter`` measures how fast a group's commits advance.
"""
