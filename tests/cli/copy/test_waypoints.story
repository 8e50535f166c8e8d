# The waypoints that `walrusmq copy` keeps in its journal, and that later versions must read.
>>> import json
>>> from walrusmq.cli.copy.waypoints import Waypoint
>>> first = Waypoint(("t", "id", 2), 0, "run", "cluster/topic", 10, 100, 7, 2**31 - 2)
>>> def is_read(**changes):
...     fields = {name: value for name, value in (json.loads(first.encode()) | changes).items() if value is not ...}
...     try: return bool(Waypoint.decode(json.dumps(fields).encode()))
...     except ValueError: return False

## A waypoint is read as it was written
>>> first.encode().decode()
| {"format":1,"key":["t","id",2],"number":0,"run":"run","origin":"cluster/topic","source_offset":10,"target_offset":100,"producer_id":7,"sequence":2147483646,"steps":[0],"room":0,"is_repair":false,"has_unchecked_keys":true,"hole":[],"turn":0,"is_exact":false,"marks_commits":false}
>>> Waypoint.decode(first.encode()) == first
| True
>>> is_read(hole=[1, 2, 3]), is_read(hole=..., has_unchecked_keys=...), is_read(steps=[0, 1, 2])
| (True, True, True)

## Anything else in the journal is refused
>>> Waypoint.decode(b"[]")
| raises ValueError: not a waypoint
>>> Waypoint.decode(b"1")
| raises ValueError: not a waypoint
>>> is_read(format=2), is_read(format=...), is_read(new=1), is_read(steps=[0, 1]), is_read(hole=[1, 2])
| (False, False, False, False, False)
>>> is_read(key=[1, "id", 2]), is_read(key=["t", 1, 2]), is_read(key=["t", "id", -1]), is_read(steps=[-1]), is_read(hole=[1, 2, "3"])
| (False, False, False, False, False)
>>> {is_read(**{name: wrong}) for name in "number source_offset target_offset producer_id sequence room".split() for wrong in (-1, True, 1.0)}
| {False}

## Each record maps to its source offset, across gaps
>>> second = first.after(0, [11, 12, 15, 20]); second.steps, second.number, second.room
| ((1, 2, 2, 1, 4), 1, 100000)
>>> second.source_offsets(0, 6), second.source_offsets(2, 2), second.source_offsets(4, 1)
| ([11, 12, 15, 20, 21, 22], [15, 20], [21])
>>> tuple(map(second.source_after, range(5))), tuple(map(second.count_before, (0, 11, 12, 14, 16, 22)))
| ((10, 12, 13, 16, 21), (0, 0, 1, 2, 3, 5))
>>> second.covers(1, [12, 15]), second.covers(1, [12, 16]), first.covers(0, [10])
| (True, False, False)
>>> last = second.after(3, []); last.source_offset, last.target_offset, last.sequence, last.steps, last.room
| (16, 103, 1, (0,), 0)

## Recreated tombstones have no source offsets
>>> from dataclasses import replace
>>> repair = replace(first, is_repair=True, room=3)
>>> repair.source_offsets(0, 2), repair.source_after(2), repair.count_before(0), repair.after(2, [10]).is_repair
| ([], 10, 3, False)
