"""A ``partition`` on the node that leads it, from the first append of a segment to its seal.

- Appending: ``append_queue`` is the entry point, and keeps waiting batches in ``queued_batches``. ``preparation``
  decompresses and checks records, ``validation`` checks a batch's header and assigns its offsets,
  ``transaction_admission`` checks transactional batches, and ``slow_writes`` moves writes to a thread while the disk is
  slow.
- Reading: ``partition_reads`` reads records, and ``partition_lookups`` finds offsets by time or epoch. ``unreadable``
  makes consumers skip malformed batches, and ``consumer_batches`` those without records.
- Sealing: ``rollover_thresholds`` says when a segment is full, and ``sealing`` closes it for good. ``chain_changes``
  applies retention and compaction to the sealed segments.
"""
