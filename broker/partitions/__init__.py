"""Manages the partitions that this node leads. ``led_partitions`` opens and closes them.

A *rollover* seals a partition's open segment and opens the next, often with another node as the leader.

- Startup: ``backup_check`` refuses an incomplete backup, and ``found_segments`` updates the metadata after a restore.
  ``backup_folder`` checks a backup without a start. ``leases`` tracks the right to append.
- After a loss: ``doubts`` marks the transactions whose outcome is unknown.
- Rollovers: ``rollovers`` performs them, and ``segment_offers`` answers for the next leader. They are started by
  ``monitor``, ``requested_rollovers``, ``rebalancing`` and the node's stop.
- After a leader change: ``earlier_batches`` keeps forwarded batches in order, and ``moves``
  helps to serve clients with stale metadata. ``epoch_ends`` tells consumers where a leader epoch ended.
  ``move_waits`` lets a request wait for the change.
- Sealed segments: ``retention`` deletes them. ``remote_reads`` and ``pending_reads`` fetch them from other nodes, where
  ``peer_requests`` answers. ``holder_requests`` picks the node, and ``fetched_chunks`` limits the memory.
- ``point_keeper`` decides whether a deletion leaves a restore point, and when that ends.
- For operators: ``partition_sizes``, ``topic_traffic``, and the ``inspection`` of a segment's files.

Replication and repair are in `walrusmq.broker.replication` and `walrusmq.broker.repair`, which build on this package.
- ``deletion_log`` says what retention has deleted, and why.
"""
