"""``walrusmq copy``: transfers topics and groups' offsets from one cluster to another.

- `command` has the options, and `passes` the order of the work.
- `sides` sends the requests to the source and to the target.
- `topics` creates the target's topics, with their settings.
- `partitions` copies the records of a partition, and finds out how far an earlier run got.
- `kept_offsets` does that for ``--keep-offsets``, after the checks in `requirements`. `starts` moves first offsets.
- `keys` finds keys whose tombstones the source has removed before they could be copied.
- `waypoints` say which source offset each copied record had. `journal` keeps them in a topic of the target.
- `groups` translates committed offsets.
- `schemas` copies a schema registry, with its ids.
- `progress` tells the user.

The copy uses no transactions. Most consumers also read aborted records, so they would see duplicates after an
interruption.
"""
