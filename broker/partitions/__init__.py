"""What this node does with the partitions that it leads. ``led_partitions`` opens them.

- ``leases`` says whether they may append. At startup, ``found_segments`` deals with a restored folder.
- ``rollovers`` has a segment sealed, picks the next leader and records both. ``hand_overs`` takes batches to a leader.
  The ``monitor``, ``requested_rollovers``, ``rebalancing`` and ``controlled_shutdown`` start them.
  ``earlier_batches`` tells the new leader whether an unknown producer's batch has overtaken others.
  ``moves`` remembers what this node has led, and which leader epochs only rotations have outdated.
  ``segment_offers`` decides whether this node takes a next segment that another offers.
- ``retention`` deletes old segments. ``epoch_ends`` tells consumers where a leader epoch ended.
- ``remote_reads`` reads other nodes' segments, and ``peer_requests`` answers.
  ``pending_reads`` keeps track of such reads, and lets a caller wait for one.
- For operators: ``partition_sizes``, ``topic_traffic``, and the ``inspection`` of a segment's files.

Copies and failovers are in `walrusmq.broker.replication` and `walrusmq.broker.repair`, which build on this package.
"""
