"""The schema registry: Confluent's REST API, stored in the topic ``_schemas``. A node imports it only if it is used.

- ``port`` accepts and authenticates HTTP requests. ``coordinator`` forwards each to the topic's leader, and stores
  changes.
- ``routes`` finds the function for a ``call``: in ``reads``, ``registering``, ``deleting`` or ``configs``. These only
  decide, and return the records to store. ``errors`` has their refusals.
- ``shard`` is the stored state, with its indexes, and ``records`` is its format. ``content`` is a schema with its
  references, metadata and rules. ``names`` splits a subject from its context.
- ``finding`` finds the version that has a schema however it is formatted. ``checking`` says why a new one is
  incompatible.
- ``parsing`` parses and compares schemas off the event loop.

A ``worker_process`` computes without the node's GIL.
"""
