"""The files of one segment. Its *log* holds the record batches. Nothing here uses a `Partition`.

- Logs: ``open_log`` appends, ``sealed_log`` reads an immutable log, and ``log_walk`` finds a batch in either.
- Integrity: ``scanner`` verifies batches, ``verification`` applies it to reads, and ``gaps`` lists the offsets that
  compaction has removed. ``running_sums`` verifies many small batches at once.
- Indexes: ``indexes`` has them in memory, and ``index_files`` on disk.
- Idempotence: ``producers`` tracks sequence numbers, which ``producer_snapshots`` and ``producer_files`` store.
- Transactions: ``transactions`` tracks them, and ``abort_files`` stores the aborted ones.
- Crashes: ``journal_files`` replays the journal, and ``recovery`` scans a log from its last ``checkpoint``.
  ``corruption`` finds bad bytes, ``set_aside`` keeps them, and ``expected_files`` detects missing files.
  ``offset_floors`` keeps the offsets of lost records from being reused.
- Files: ``partition_folder`` names them, ``handles`` keeps them open, and ``small_files`` adds checksums.
  ``segment_start`` writes a new segment's first files.
"""
