"""Transactions (KIP-98, KIP-890). `TransactionCoordinator` in ``coordinator`` is the entry point.

- ``transaction`` has the state of one transactional id, and the rules that change it. It has no I/O.
- ``shard`` has the ids of one partition of ``__transaction_state``: their writes, waits and deadlines. It has no I/O.
- ``coordinator`` passes requests to the shards, whose I/O is done by ``coordination/shards.py``.
- ``traffic`` connects partitions with the coordinators of all nodes: ``tickets`` open a transaction in a partition,
  ``markers`` end it, and ``overdue`` aborts transactions that no coordinator knows.
"""
