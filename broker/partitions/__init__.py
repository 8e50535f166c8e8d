"""What this node does with the partitions that it leads.

- ``led_partitions`` opens, changes and closes them as the cluster image says. ``leases`` says whether they may append.
- ``monitor`` finds segments that are full or old, and applies retention. ``cleaner`` and ``compaction_rounds`` compact,
  once ``colocation`` has brought all segments of a partition to its leader.
- ``rollovers`` seals the open segment and picks the node that leads the next one. ``hand_overs`` sends that node the
  batches that waited meanwhile. Operators (``requested_rollovers``) and ``rebalancing`` also start rollovers.
- ``controlled_shutdown`` moves active partitions before a shutdown, ``decommission`` everything before a removal.
- ``remote_reads`` reads other nodes' segments, ``segment_copies`` copies segments, and ``peer_requests`` answers.
"""
