"""This node's records: partitions as chains of segments. `SegmentStore` in ``store`` has those of one data folder.

- Appending: ``append_queue`` is the entry point, and holds ``queued_batches``. ``preparation`` unpacks, and
  ``admission`` judges transactional batches and markers. ``partition`` checks the ``lease`` and
  writes, and ``commit`` runs ``sync_rounds``, in which many partitions share a sync of the ``journal``.
  The ``sync_policy`` says when a log is synced, and the ``acknowledged_log`` when a batch counts. ``slow_writes`` and
  ``full_disk`` deal with a failing disk.
- Following: ``follower_logs`` has a ``follower_log`` for each open segment of another leader. ``offers`` has the next.
- Reading: ``partition_log``, with ``reading`` by offset and ``lookups`` by time. It skips ``unreadable`` batches.
  ``committed_reads`` cuts a read at the last stable offset.
- Sealing: ``thresholds`` says when, and ``sealing`` does it. The segment joins the ``chain``, and the metadata records
  its ``segment`` (``unrecorded`` finds any that it lacks). Then: ``compaction`` with ``compacted_files``, and for other
  nodes, ``local_segments`` and ``copied_files``. A ``clean_stop`` spares the next start its scans. At startup,
  ``folder_use`` notices a restore by the ``stamps``.
- Below all that: each segment's ``log``, the ``log_config``, the ``counters``, and the ``shared`` files and threads.
  Obsolete files go to ``removals``, and ``missing_codecs`` says what to install.
"""
