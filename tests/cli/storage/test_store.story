# How `walrusmq store check` reports a survey. The surveys themselves have their tests in tests/broker/restore.
>>> from types import SimpleNamespace as Given
>>> class Missing(Given):
...     def __str__(self):
...         return f"{self.what}: {self.why}"
>>> def finds(missing=0, unstored=0, **result):
...     lacks = [Missing(what=f"part {number}", why="gone") for number in range(missing)]
...     name = Given(key="snapshots/7", cluster_id="c", taken_ms=5)
...     stale = {1: Given(topic="t", partition=1, as_of_ms=4)}
...     survey = Given(source=Given(name=name), missing=lacks, unstored=lacks[:unstored], stale=stale, counts=lambda: {"Topics": 2})
...     put(survey, summary=lambda now_ms: f"before {now_ms}", recency_lines=lambda _: ["it is recent"])
...     async def check(*_):
...         return Given(survey=survey, snapshots=[name], **dict.fromkeys(("old_folder", "why_needed", "corrupt_snapshot")) | result)
...     patch.setattr("walrusmq.broker.restore.check.check_store", check)

## The exit code says whether a restore would lack anything
$ store check
! walrusmq store check: give the store's URL, or set remote.storage.url (see `walrusmq store check --help`)
= exit 2
$ store check ftp://ada:secret@127.0.0.1:19099
! walrusmq store check: the URL must be s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///FOLDER, with no keys in it (see `walrusmq store check --help`)
= exit 2
>>> finds()
$ store check file://FOLDER/store
| snapshot: file://FOLDER/store/snapshots/7
| a restore gives cluster c, from before 1769860800000
| it is recent
| the store has 1 snapshot of this cluster:
|   1970-01-01 00:00:00 UTC (20484 days old)  file://FOLDER/store/snapshots/7
| all objects are intact
$ store check --remote-storage-url file://FOLDER/store --json
| {"snapshot": "file://FOLDER/store/snapshots/7", "cluster_id": "c", "taken_ms": 5, "topics": 2, "missing": [], "stale_partitions": [{"topic": "t", "partition": 1, "as_of_ms": 4}], "damaged_snapshot": null, "old_folder": null, "snapshots": [{"url": "file://FOLDER/store/snapshots/7", "taken_ms": 5}]}
>>> finds(missing=3, unstored=1, old_folder="old")
$ store check file://FOLDER/store
| snapshot: file://FOLDER/store/snapshots/7
| a restore gives cluster c, from before 1769860800000
| it is recent
| the store has 1 snapshot of this cluster:
|   1970-01-01 00:00:00 UTC (20484 days old)  file://FOLDER/store/snapshots/7
| missing: part 0: gone
| missing: part 1: gone
| missing: part 2: gone
| this cluster no longer needs the folder that it was restored from: old
| a restore would lack 2 segments
| a last upload is incomplete: keep the nodes' disks, start the cluster, and stop all nodes at once
= exit 1
$ store check file://FOLDER/store --json
| {"snapshot": "file://FOLDER/store/snapshots/7", "cluster_id": "c", "taken_ms": 5, "topics": 2, "missing": [{"what": "part 0", "why": "gone"}, {"what": "part 1", "why": "gone"}, {"what": "part 2", "why": "gone"}], "stale_partitions": [{"topic": "t", "partition": 1, "as_of_ms": 4}], "damaged_snapshot": null, "old_folder": {"name": "old", "needed": false, "why": null}, "snapshots": [{"url": "file://FOLDER/store/snapshots/7", "taken_ms": 5}]}
= exit 1
>>> finds(corrupt_snapshot="8", old_folder="old", why_needed="it has segments")
$ store check file://FOLDER/store
| snapshot: file://FOLDER/store/snapshots/7
| a restore gives cluster c, from before 1769860800000
| it is recent
| the store has 1 snapshot of this cluster:
|   1970-01-01 00:00:00 UTC (20484 days old)  file://FOLDER/store/snapshots/7
| keep the folder old: it has segments
| a restore would lack the latest changes, since this snapshot can't be read: 8
= exit 1
$ store check file://FOLDER/store --json
| {"snapshot": "file://FOLDER/store/snapshots/7", "cluster_id": "c", "taken_ms": 5, "topics": 2, "missing": [], "stale_partitions": [{"topic": "t", "partition": 1, "as_of_ms": 4}], "damaged_snapshot": "8", "old_folder": {"name": "old", "needed": true, "why": "it has segments"}, "snapshots": [{"url": "file://FOLDER/store/snapshots/7", "taken_ms": 5}]}
= exit 1

## A node's variables don't stop a check, although its listeners were given in another way
>>> setenv("WALRUS_FIRST_USER", "admin"); setenv("WALRUS_SUPER_USERS", "User:admin")
$ store check
! walrusmq store check: give the store's URL, or set remote.storage.url (see `walrusmq store check --help`)
= exit 2

## A snapshot that is too old fails the check
>>> finds()
$ store check file://FOLDER/store --max-age 30000d
| snapshot: file://FOLDER/store/snapshots/7
| a restore gives cluster c, from before 1769860800000
| it is recent
| the store has 1 snapshot of this cluster:
|   1970-01-01 00:00:00 UTC (20484 days old)  file://FOLDER/store/snapshots/7
| all objects are intact
$ store check file://FOLDER/store --max-age 25h
| snapshot: file://FOLDER/store/snapshots/7
| a restore gives cluster c, from before 1769860800000
| it is recent
| the store has 1 snapshot of this cluster:
|   1970-01-01 00:00:00 UTC (20484 days old)  file://FOLDER/store/snapshots/7
| all objects are intact
! walrusmq store check: the snapshot isn't within --max-age: it is from 1970-01-01 00:00:00 UTC (20484 days old)
= exit 1
$ store check file://FOLDER/store --max-age 25
! walrusmq store check: invalid value for '--max-age': '25' isn't a duration with a unit, such as 30d or 12h (see `walrusmq store check --help`)
= exit 2

## A moment must be in the past, and needs a restore
$ store check file://FOLDER/store --at 2030-01-01
! walrusmq store check: invalid value for '--at': that is in the future. For the newest snapshot, leave it out (see `walrusmq store check --help`)
= exit 2
$ store check file://FOLDER/store --at teatime
! walrusmq store check: invalid value for '--at': 'teatime' isn't a time like 10m, 1h30m, 21:00, yesterday or 2026-01-31T12:00 (a duration looks like 500ms, 10s, 1h30m or 7d) (see `walrusmq store check --help`)
= exit 2
$ serve --at 2h
! walrusmq serve: --at and restore.timestamp need --restore URL (see `walrusmq serve --help`)
= exit 2
