"""Consumer groups with their offsets, and share groups. `GroupCoordinator` in ``coordinator`` is the entry point.

- ``coordinator`` finds a request's group, and has the shell carry out its decisions.
  ``committed_offsets`` does the same for offsets, and removes old ones in the background.
  ``share_groups`` does it for share groups. Partitions' leaders reach those through the ``share_store``.

The rest has no I/O:

- ``shard`` has the groups and offsets of one partition of the topic. ``group`` says what it needs of a group.
  ``silent_members`` lets sessions go on when the coordinator moves.
- ``classic_group`` is the classic protocol's state machine. It has ``members`` and goes through ``generations``. Its
  outputs are ``group_messages``.
- ``assigned_group`` is a group whose partitions the broker assigns, within its ``consumer_rules``. It has two kinds.
- ``consumer_group`` is a group with the protocol of KIP-848. Its ``consumer_requests``
  and ``classic_requests`` take ``turns``. It has ``consumer_members``, which are stored as ``consumer_records``.
- Such a group's ``subscriptions`` and one of the ``assignors`` give its ``targets``, and ``reconciliation`` moves each
  member there. ``migration`` converts a running group between the two protocols.
- ``share_group`` (KIP-932) has the same members, turns and targets, and a ``share_state`` for each partition. It
  answers ``share_requests``, and is stored as ``share_records``.
- ``offsets`` has their form in memory and on disk. ``pending_offsets`` holds those of open transactions.
"""
