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
...         return Given(survey=survey, **dict.fromkeys(("old_folder", "why_needed", "corrupt_snapshot")) | result)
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
| all objects are intact
$ store check --remote-storage-url file://FOLDER/store --json
| {"snapshot": "file://FOLDER/store/snapshots/7", "cluster_id": "c", "taken_ms": 5, "topics": 2, "missing": [], "stale_partitions": [{"topic": "t", "partition": 1, "as_of_ms": 4}], "damaged_snapshot": null, "old_folder": null}
>>> finds(missing=3, unstored=1, old_folder="old")
$ store check file://FOLDER/store
| snapshot: file://FOLDER/store/snapshots/7
| a restore gives cluster c, from before 1769860800000
| it is recent
| missing: part 0: gone
| missing: part 1: gone
| missing: part 2: gone
| this cluster no longer needs the folder that it was restored from: old
| a restore would lack 2 segments
| a last upload is incomplete: keep the nodes' disks, start the cluster, and stop all nodes at once
= exit 1
$ store check file://FOLDER/store --json
| {"snapshot": "file://FOLDER/store/snapshots/7", "cluster_id": "c", "taken_ms": 5, "topics": 2, "missing": [{"what": "part 0", "why": "gone"}, {"what": "part 1", "why": "gone"}, {"what": "part 2", "why": "gone"}], "stale_partitions": [{"topic": "t", "partition": 1, "as_of_ms": 4}], "damaged_snapshot": null, "old_folder": {"name": "old", "needed": false, "why": null}}
= exit 1
>>> finds(corrupt_snapshot="8", old_folder="old", why_needed="it has segments")
$ store check file://FOLDER/store
| snapshot: file://FOLDER/store/snapshots/7
| a restore gives cluster c, from before 1769860800000
| it is recent
| keep the folder old: it has segments
| a restore would lack the latest changes, since this snapshot can't be read: 8
= exit 1
$ store check file://FOLDER/store --json
| {"snapshot": "file://FOLDER/store/snapshots/7", "cluster_id": "c", "taken_ms": 5, "topics": 2, "missing": [], "stale_partitions": [{"topic": "t", "partition": 1, "as_of_ms": 4}], "damaged_snapshot": "8", "old_folder": {"name": "old", "needed": true, "why": "it has segments"}}
= exit 1

## A node's variables don't stop a check, although its listeners were given in another way
>>> setenv("WALRUS_FIRST_USER", "admin"); setenv("WALRUS_SUPER_USERS", "User:admin")
$ store check
! walrusmq store check: give the store's URL, or set remote.storage.url (see `walrusmq store check --help`)
= exit 2
