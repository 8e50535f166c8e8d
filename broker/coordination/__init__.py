"""The I/O that the coordinators of groups, transactions and schemas have in common.

Each coordinator stores its state in an internal topic. A *shard* is the in-memory state of one partition of that topic.

- ``effects`` is the interface of a shard. A shard does no I/O itself, and asks for it by queueing *effects*.
- ``shards`` follows the topic's leaders, loads and unloads shards, and carries out their effects.
- ``listing`` goes through the shards for a list of groups or transactions.
- ``state_log`` creates, reads and appends to the topic. ``records`` encodes its records, and maps keys to partitions.
- To load a shard, ``snapshots`` reads the latest snapshot and the records after it, into ``live_records``.
"""
