"""This node's records: partitions as chains of segments on disk.

``SegmentStore`` (store.py) has all partitions of a data folder; ``Partition`` (partition.py) appends,
and ``PartitionLog`` (partition_log.py), on which it is built, reads.

- An append: ``append_queue``, then ``Partition.append``, which checks the ``lease`` first. ``slow_writes`` and
  ``commit`` write and sync. ``full_disk`` tracks the appends that the disk refuses.
- The end of a segment: ``thresholds`` says when it is due, ``sealing`` seals it.
- Sealed segments: ``chain``, ``lookups`` by time, ``compaction``; ``held_segments`` are those of other leaders.
- The files of one segment, and their recovery: ``log/``.
"""
