"""The shell that all coordinators share. A *shard* is the state that one partition of an internal topic stores.

- ``effects`` is the contract: what a shard is told, and what it asks for. A shard has no I/O.
- ``shards`` follows the topic's leaders, loads and unloads shards, and carries out their effects.
- ``state_log`` creates, reads and appends to the topic. ``records`` encodes its records, and places keys.
- A load reads only the latest of the ``snapshots`` and what follows it. That gives the ``live_records``.
"""
