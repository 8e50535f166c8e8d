"""What this node does with its partitions. ``assembly`` builds it all. ``led_partitions`` opens those that it leads.

- ``leases`` says whether they may append. At startup, ``found_segments`` deals with a restored folder.
- ``rollovers`` has a segment sealed, picks the next leader and records both. ``hand_overs`` takes batches to a leader.
  The ``monitor``, ``requested_rollovers``, ``rebalancing`` and ``controlled_shutdown`` start them.
  ``earlier_batches`` tells the new leader whether an unknown producer's batch has overtaken others.
  ``moves`` remembers what this node has led, and which leader epochs only rotations have outdated.
- With several copies: ``shared_segments`` builds the parts. ``member_changes`` starts a rollover when other members are
  wanted, ``failover`` closes a segment that has lost its leader, and both record the seal through ``seals``.
- ``retention`` deletes old segments. ``cleaner`` and ``compaction_rounds`` compact, once the leader has all segments.
  ``epoch_ends`` tells consumers where a leader epoch ended.
- ``remote_reads`` reads other nodes' segments, and ``peer_requests`` answers.
- ``sealed_copies`` builds what looks after sealed segments. The ``reconciler`` repairs and moves them through
  ``holder_changes``, within the ``repair_room``. The ``inventory`` and the ``scrubber`` report damage to ``mending``.
  So do ``read_errors``.
- For operators: ``partition_sizes``, ``topic_traffic``, and the ``inspection`` of a segment's files.
"""
