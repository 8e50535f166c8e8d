# How `walrusmq backup` reports a run. The runs themselves have their tests in tests/broker/restore.
>>> from walrusmq.broker.object_store.snapshot_objects import SnapshotName
>>> from walrusmq.broker.restore.backup import BackupResult
>>> def does(topics=1, **result):
...     async def back_up(*_):
...         return BackupResult(SnapshotName("c-0123456789ab", 7, 1769860620000), topics, **result)
...     patch.setattr("walrusmq.broker.restore.backup.back_up", back_up)

## Bad input is refused before anything is written
$ backup file://FOLDER/safe
! walrusmq backup: name the cluster's store with --remote-storage-url, or its settings with --config (see `walrusmq backup --help`)
= exit 2
$ backup ftp://ada:secret@127.0.0.1:19099 --remote-storage-url file://FOLDER/store
! walrusmq backup: the URL must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///FOLDER, with no keys in it (see `walrusmq backup --help`)
= exit 2
$ backup file://FOLDER/safe/c-0123456789ab/snapshots --remote-storage-url file://FOLDER/store
! walrusmq backup: the URL must name a store, and not a cluster's snapshots in it (see `walrusmq backup --help`)
= exit 2
$ backup file://FOLDER/safe --keep 0 --remote-storage-url file://FOLDER/store
! walrusmq backup: invalid value for '--keep': 0 is not in the range 1<=x<=1000 (see `walrusmq backup --help`)
= exit 2
$ backup file://FOLDER/safe --remote-storage-url file://FOLDER/store
! walrusmq backup: can't back up file://FOLDER/store to file://FOLDER/safe: there is no such folder: file://FOLDER/store
= exit 1

## The exit code says whether the backup is whole
>>> setenv("WALRUS_REMOTE_STORAGE_URL", "file:///store")
>>> does(copied_objects=2, copied_bytes=5000, deleted_snapshots=1, deleted_objects=3)
$ backup file://FOLDER/safe --keep 7
| snapshot of 2026-01-31 11:57:00 UTC (3 minutes old): file://FOLDER/safe/c-0123456789ab/snapshots/000000000007-1769860620000
| copied and verified 2 objects, 5,000 bytes
| deleted 1 old snapshot and 3 objects
>>> does(faults=["offsets 0 to 1 of t-0: gone"])
$ backup file://FOLDER/safe --keep 7
| snapshot of 2026-01-31 11:57:00 UTC (3 minutes old): file://FOLDER/safe/c-0123456789ab/snapshots/000000000007-1769860620000
| copied and verified 0 objects, 0 bytes
| missing: offsets 0 to 1 of t-0: gone
| the backup is incomplete, so nothing was deleted
= exit 1
$ backup file://FOLDER/safe --json
| {"snapshot": "file://FOLDER/safe/c-0123456789ab/snapshots/000000000007-1769860620000", "taken_ms": 1769860620xxx, "copied_objects": 0, "copied_bytes": 0, "deleted_snapshots": 0, "deleted_objects": 0, "missing": ["offsets 0 to 1 of t-0: gone"]}
= exit 1

## A backup without topics gets a warning
>>> does(topics=0)
$ backup file://FOLDER/safe --remote-storage-url file:///store
| snapshot of 2026-01-31 11:57:00 UTC (3 minutes old): file://FOLDER/safe/c-0123456789ab/snapshots/000000000007-1769860620000
| copied and verified 0 objects, 0 bytes
! Warning: this backup has no topics. If the cluster has some, they are newer than its snapshot. Back up again after the next: see remote.snapshot.interval.ms.
