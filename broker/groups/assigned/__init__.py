"""What consumer groups and share groups have in common: the broker assigns their partitions. Nothing here has I/O.

- ``assigned_group`` is the base of both kinds, and ``consumer_rules`` has their settings. Requests take ``turns``.
- A group has ``consumer_members``, which are stored as ``consumer_records``.
- Their ``subscriptions`` and one of the ``assignors`` give the ``targets``. ``reconciliation`` moves each member there.
"""
