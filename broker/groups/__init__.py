"""Consumer groups with their offsets, and share groups. `GroupCoordinator` in ``coordinator`` is the entry point.

- ``coordinator`` finds a request's group, and has the shell carry out its decisions.
  ``committed_offsets`` does the same for offsets, and removes old ones in the background.
  ``share_groups`` does it for share groups. Partitions' leaders reach those through the ``share_store``.

The rest has no I/O:

- There are three kinds of group: ``classic``, ``consumer`` (KIP-848) and ``share`` (KIP-932). The broker assigns the
  partitions of the last two, and ``assigned`` has what they share.
- ``shard`` has the groups and offsets of one partition of the topic. ``group`` says what it needs of a group.
  ``members`` has the limits on members, and ``silent_members`` lets sessions go on when the coordinator moves.
- ``offsets`` has their form in memory and on disk. ``pending_offsets`` holds those of open transactions.
"""
