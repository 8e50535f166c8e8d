"""What consumer groups and share groups have in common: the broker assigns their partitions. Nothing here has I/O.

- ``assigned_group`` is the base class of both kinds, and ``consumer_rules`` has their settings.
- ``rounds`` runs a group's requests in order, and stores their changes in batches.
- ``consumer_members`` has the members in memory, and ``consumer_records`` their stored form.
- ``subscriptions`` resolves names and patterns to topics. ``targets`` uses one of the ``assignors`` to compute the
  target assignment, and ``reconciliation`` moves each member towards it.
"""
