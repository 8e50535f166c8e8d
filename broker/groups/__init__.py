"""Consumer groups and their committed offsets. `GroupCoordinator` in ``coordinator`` is the entry point.

- ``coordinator`` finds a request's group and carries out the group's decisions. It loads groups and offsets at startup,
  and whenever this node takes over a partition of ``__consumer_offsets``.
- ``group`` is the state machine, without I/O. It has ``members``, and its outputs are ``group_messages``.
- ``committed_offsets`` commits and deletes offsets. ``offsets`` has their form in memory and on disk.
- ``offsets_log`` reads and appends to ``__consumer_offsets``, where groups and offsets are stored.
"""
