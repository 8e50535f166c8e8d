"""A partition on the node that leads it.

- Appending: ``append_queue`` is the entry point, and holds ``queued_batches``. ``preparation`` unpacks, and
  ``tickets`` judges transactional batches and markers. ``partition`` checks the lease and writes, and the
  ``acknowledged_log`` says when a batch counts. ``slow_writes`` deals with a slow disk.
- Reading: ``partition_log``. It skips ``unreadable`` batches.
- Sealing: ``thresholds`` says when, and ``sealing`` does it.
"""
