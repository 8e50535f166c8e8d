"""``walrusmq copy``: transfers topics, groups and schemas from one cluster to another.

- `command` has the options, `run` puts a run together, and `job` is what its parts share.
- `transfer` has the order of the work. `following` repeats it, and `check` only reports.
- `sides` reads and writes the source and the target, through ``client/raw_batches.py``.
- `selection` chooses the topics. `topic_copy` copies one, and `settings` configures it.
- `modes` decides how records get their offsets. `partitions` appends them, and finds out how far an earlier run got.
  `kept_offsets` places them instead.
- `keys` finds keys whose tombstones the source has removed before they could be copied.
- `waypoints` say which source offset each copied record had. `journal` keeps them in a topic of the target, with the
  `states` of topics and groups. `chains` translate offsets by them.
- `mirrors` keeps other producers away until the promotion, which `failover` does without the source.
  `late_records` reach the source after that, and `way_back` recognizes a copy in the other direction.
- `groups` copies committed offsets, after their `translation`. `access` copies ACLs and quotas.
- `registries` decides when `schemas` copies a schema registry, with its ids.
- `inspection` names a topic's differences, with the `comparison` of its records. `progress` tells the user.

The copy uses no transactions. Most consumers also read aborted records, so they would see duplicates after an
interruption.
"""
