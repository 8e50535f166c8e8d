"""A ``partition`` on the node that leads it: it checks the lease, writes, acknowledges and reads.

- Appending: ``append_queue`` is the entry point, and holds ``queued_batches``. ``preparation`` unpacks, and
  ``tickets`` judges transactional batches and markers. ``slow_writes`` deals with a slow disk.
- Reading: consumers skip ``unreadable`` batches.
- Sealing: ``thresholds`` says when, and ``sealing`` does it.
"""
