# `walrusmq dump`.

## Batches, records, the index and the checks are shown
>>> import shutil
>>> start(); topic("t", index_interval_bytes=100); topic("u", message_timestamp_after_max_ms=2**63 - 1); mask(r"[0-9a-f]{32}")
>>> send("t", [("k", "a"), "b"]); _ = await transaction("till", ("t", 0), end="abort"); _ = await transaction("till", ("t", 0), end="commit")
>>> send("u", "c", timestamp_ms=2**62); send("u", "d", timestamp_ms=0)
$ rollover t
| t/0: node 1 leads segment 2
>>> ids = {name: topic.id.hex() for name, topic in nodes[1].image.topics_by_name.items()}; stop(1)
>>> def copy(name, to):
...     """Put a topic's folder into a folder of its own, and let commands reach its first log as TO.log."""
...     log = next(shutil.copytree(folder / "node-1" / "topics" / f"{ids[name]}-0", folder / to / f"{ids[name]}-0").glob("*1.log"))
...     alias(str(log.relative_to(folder)), f"{to}/first.log")
...     return log
>>> _ = copy("t", "t"); _ = copy("u", "u"); bad = copy("t", "bad"); file(bad, bad.read_bytes().replace(b"\2b", b"\2B")); file("gone/1.index", b"")
$ dump t/first.log --records
|   POSITION  OFFSETS              RECORDS     BYTES  NEWEST                    CODEC   EPOCH  PRODUCER/EPOCH/SEQUENCE
|          0  0-1                        2        78  2026-01-31T12:00:00.000Z  none        0  0/0/0
|               0:0  k  a
|               0:1  b
|         78  2-2                        1        69  2026-01-31T12:00:00.000Z  none        0  1/0/0  transactional
|               0:2  t
|        147  3-3                        1        78  2026-01-31T12:00:00.000Z  none        0  1/1/-1  ABORT
|        225  4-4                        1        69  2026-01-31T12:00:00.000Z  none        0  1/2/0  transactional
|               0:4  t
|        294  5-5                        1        78  2026-01-31T12:00:00.000Z  none        0  1/3/-1  COMMIT
|
|   PRODUCER  ABORTED FROM         MARKER
|          1  2                    3
|
| No index on disk. That is normal for small and open segments.
|
| ok t/first.log: t/0, offsets 0-5, 4 records, 372 bytes
$ dump t/first.log --records --json
| {"type": "batch", "position": 0, "base_offset": 0, "batch_length": 66, "partition_leader_epoch": 0, "magic": 2, "crc": 2716435328, "attributes": 0, "last_offset_delta": 1, "base_timestamp": 1769860800000, "max_timestamp": 1769860800000, "producer_id": 0, "producer_epoch": 0, "base_sequence": 0, "record_count": 2}
| {"type": "record", "topic": "t", "partition": 0, "offset": 0, "timestamp": 1769860800000, "key": "k", "value": "a"}
| {"type": "record", "topic": "t", "partition": 0, "offset": 1, "timestamp": 1769860800000, "key": null, "value": "b"}
| {"type": "batch", "position": 78, "base_offset": 2, "batch_length": 57, "partition_leader_epoch": 0, "magic": 2, "crc": 2292766625, "attributes": 16, "last_offset_delta": 0, "base_timestamp": 1769860800000, "max_timestamp": 1769860800000, "producer_id": 1, "producer_epoch": 0, "base_sequence": 0, "record_count": 1}
| {"type": "record", "topic": "t", "partition": 0, "offset": 2, "timestamp": 1769860800000, "key": null, "value": "t"}
| {"type": "batch", "position": 147, "base_offset": 3, "batch_length": 66, "partition_leader_epoch": 0, "magic": 2, "crc": 1647992777, "attributes": 48, "last_offset_delta": 0, "base_timestamp": 1769860800000, "max_timestamp": 1769860800000, "producer_id": 1, "producer_epoch": 1, "base_sequence": -1, "record_count": 1, "marker": "abort", "transaction_number": 0}
| {"type": "batch", "position": 225, "base_offset": 4, "batch_length": 57, "partition_leader_epoch": 0, "magic": 2, "crc": 929132319, "attributes": 16, "last_offset_delta": 0, "base_timestamp": 1769860800000, "max_timestamp": 1769860800000, "producer_id": 1, "producer_epoch": 2, "base_sequence": 0, "record_count": 1}
| {"type": "record", "topic": "t", "partition": 0, "offset": 4, "timestamp": 1769860800000, "key": null, "value": "t"}
| {"type": "batch", "position": 294, "base_offset": 5, "batch_length": 66, "partition_leader_epoch": 0, "magic": 2, "crc": 3740998120, "attributes": 48, "last_offset_delta": 0, "base_timestamp": 1769860800000, "max_timestamp": 1769860800000, "producer_id": 1, "producer_epoch": 3, "base_sequence": -1, "record_count": 1, "marker": "commit", "transaction_number": 1}
| {"type": "abort", "producer_id": 1, "first_offset": 2, "marker_offset": 3}
| {"type": "segment", "path": "t/first.log", "topic": "t", "partition": 0, "size_bytes": 372, "batches": 5, "records": 4, "first_offset": 0, "last_offset": 5, "problems": []}
$ dump t u/first.log
|
| ==> t/first.log <==
|   POSITION  OFFSETS              RECORDS     BYTES  NEWEST                    CODEC   EPOCH  PRODUCER/EPOCH/SEQUENCE
|          0  0-1                        2        78  2026-01-31T12:00:00.000Z  none        0  0/0/0
|         78  2-2                        1        69  2026-01-31T12:00:00.000Z  none        0  1/0/0  transactional
|        147  3-3                        1        78  2026-01-31T12:00:00.000Z  none        0  1/1/-1  ABORT
|        225  4-4                        1        69  2026-01-31T12:00:00.000Z  none        0  1/2/0  transactional
|        294  5-5                        1        78  2026-01-31T12:00:00.000Z  none        0  1/3/-1  COMMIT
|
|   PRODUCER  ABORTED FROM         MARKER
|          1  2                    3
|
| No index on disk. That is normal for small and open segments.
|
| ok t/first.log: t/0, offsets 0-5, 4 records, 372 bytes
|
| ==> t/xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx-0/0000000002.log <==
|   POSITION  OFFSETS              RECORDS     BYTES  NEWEST                    CODEC   EPOCH  PRODUCER/EPOCH/SEQUENCE
|
| No index on disk. That is normal for small and open segments.
|
| ok t/xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx-0/0000000002.log: t/0, 0 records, 0 bytes
|
| ==> u/first.log <==
|   POSITION  OFFSETS              RECORDS     BYTES  NEWEST                    CODEC   EPOCH  PRODUCER/EPOCH/SEQUENCE
|          0  0-0                        1        69  4611686018427387904       none        0  0/0/0
|         69  1-1                        1        69  1970-01-01T00:00:00.000Z  none        0  0/0/1
|
| No index on disk. That is normal for small and open segments.
|
| ok u/first.log: u/0, offsets 0-1, 2 records, 138 bytes
$ dump t u
| ok t/first.log: t/0, offsets 0-5, 4 records, 372 bytes
| ok t/xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx-0/0000000002.log: t/0, 0 records, 0 bytes
| ok u/first.log: u/0, offsets 0-1, 2 records, 138 bytes
$ dump u --records
|   POSITION  OFFSETS              RECORDS     BYTES  NEWEST                    CODEC   EPOCH  PRODUCER/EPOCH/SEQUENCE
|          0  0-0                        1        69  4611686018427387904       none        0  0/0/0
|               0:0  c
|         69  1-1                        1        69  1970-01-01T00:00:00.000Z  none        0  0/0/1
|               0:1  d
|
| No index on disk. That is normal for small and open segments.
|
| ok u/first.log: u/0, offsets 0-1, 2 records, 138 bytes
$ dump t --export
| {"topic": "t", "partition": 0, "offset": 0, "timestamp": 1769860800000, "key": "k", "value": "a"}
| {"topic": "t", "partition": 0, "offset": 1, "timestamp": 1769860800000, "key": null, "value": "b"}
| {"topic": "t", "partition": 0, "offset": 2, "timestamp": 1769860800000, "key": null, "value": "t"}
| {"topic": "t", "partition": 0, "offset": 4, "timestamp": 1769860800000, "key": null, "value": "t"}
$ dump t u --export
! walrusmq dump: these segments belong to several topics: export the folder of one partition at a time
= exit 1
$ dump bad/first.log
|   POSITION  OFFSETS              RECORDS     BYTES  NEWEST                    CODEC   EPOCH  PRODUCER/EPOCH/SEQUENCE
|          0  DAMAGED: a batch doesn't match its checksum
|         78  2-2                        1        69  2026-01-31T12:00:00.000Z  none        0  1/0/0  transactional
|        147  DAMAGED: a batch doesn't match its checksum
|        225  4-4                        1        69  2026-01-31T12:00:00.000Z  none        0  1/2/0  transactional
|        294  5-5                        1        78  2026-01-31T12:00:00.000Z  none        0  1/3/-1  COMMIT
|
|   PRODUCER  ABORTED FROM         MARKER
|          1  2                    3
|
| No index on disk. That is normal for small and open segments.
|
| DAMAGED bad/first.log: t/0, offsets 2-5, 2 records, 372 bytes
|   78 bad bytes before good batches, from position 0: a batch doesn't match its checksum
|   78 bad bytes before good batches, from position 147: a batch doesn't match its checksum
|   the .aborts file and the log's markers differ in 1 of their aborts
= exit 1
$ dump bad u --json
| {"type": "segment", "path": "bad/first.log", "topic": "t", "partition": 0, "size_bytes": 372, "batches": 3, "records": 2, "first_offset": 2, "last_offset": 5, "problems": ["78 bad bytes before good batches, from position 0: a batch doesn't match its checksum", "78 bad bytes before good batches, from position 147: a batch doesn't match its checksum", "the .aborts file and the log's markers differ in 1 of their aborts"]}
| {"type": "segment", "path": "bad/xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx-0/0000000002.log", "topic": "t", "partition": 0, "size_bytes": 0, "batches": 0, "records": 0, "first_offset": null, "last_offset": null, "problems": []}
| {"type": "segment", "path": "u/first.log", "topic": "u", "partition": 0, "size_bytes": 138, "batches": 2, "records": 2, "first_offset": 0, "last_offset": 1, "problems": []}
= exit 1
$ dump bad --export
| {"topic": "t", "partition": 0, "offset": 2, "timestamp": 1769860800000, "key": null, "value": "t"}
| {"topic": "t", "partition": 0, "offset": 4, "timestamp": 1769860800000, "key": null, "value": "t"}
! bad/first.log: 78 bad bytes before good batches, from position 0: a batch doesn't match its checksum
! bad/first.log: 78 bad bytes before good batches, from position 147: a batch doesn't match its checksum
! bad/first.log: the .aborts file and the log's markers differ in 1 of their aborts
= exit 1
$ dump gone/1.index u/first.log --json
| {"type": "segment", "path": "gone/1.log", "problems": ["No such file or directory"]}
| {"type": "batch", "position": 0, "base_offset": 0, "batch_length": 57, "partition_leader_epoch": 0, "magic": 2, "crc": 4039438417, "attributes": 0, "last_offset_delta": 0, "base_timestamp": 4611686018427387904, "max_timestamp": 4611686018427387904, "producer_id": 0, "producer_epoch": 0, "base_sequence": 0, "record_count": 1}
| {"type": "batch", "position": 69, "base_offset": 1, "batch_length": 57, "partition_leader_epoch": 0, "magic": 2, "crc": 1090655234, "attributes": 0, "last_offset_delta": 0, "base_timestamp": 0, "max_timestamp": 0, "producer_id": 0, "producer_epoch": 0, "base_sequence": 1, "record_count": 1}
| {"type": "segment", "path": "u/first.log", "topic": "u", "partition": 0, "size_bytes": 138, "batches": 2, "records": 2, "first_offset": 0, "last_offset": 1, "problems": []}
= exit 1
$ dump gone/1.index --export
! gone/1.log: No such file or directory
= exit 1
$ dump gone
! walrusmq dump: there are no segments in gone
= exit 1
>>> file("metadata/1.log", b""); file("topics/journal-1", b""); file("journal-1", b"")
$ dump metadata/1.log
! walrusmq dump: metadata/1.log belongs to the metadata log: segments are in the folder topics
= exit 1
$ dump topics/journal-1
! walrusmq dump: topics/journal-1 belongs to the journal: segments are in the folders beside it
= exit 1
$ dump journal-1
|   POSITION  OFFSETS              RECORDS     BYTES  NEWEST                    CODEC   EPOCH  PRODUCER/EPOCH/SEQUENCE
|
| No index on disk. That is normal for small and open segments.
|
| ok journal-1: 0 records, 0 bytes
