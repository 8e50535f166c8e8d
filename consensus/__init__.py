"""The metadata log: a durable log of commands with snapshots, replicated by Raft. Commands are opaque bytes here.

The *Raft group* is the set of nodes that replicate the log. In this package, a member is one of those nodes.

- ``metadata_log`` is the entry point. It drives the pure Raft core in ``raft``.
- ``proposals`` and ``forwarding`` track commands until ``state_machine`` has applied them.
- ``log_writer`` schedules the disk work, which ``persistence`` batches.
- ``group_storage`` is the folder on disk: the ``log`` (see ``log_file`` and ``entry``), each ``snapshot``, the term and
  vote (``storage``), and a ``reserve`` of free space.
- ``sync_mark``, ``history`` and ``history_guard`` detect disks that have lost synced data.
- ``transport`` has the connections between nodes, and ``errors`` the exceptions.
"""
