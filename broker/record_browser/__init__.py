"""Reads, searches and decodes a topic's records for the overview page, with the rights of its viewer.

- ``record_pages`` answers a ``record_query``: it merges a ``record_walk`` through each partition, keeps what the
  search finds, and formats it with ``record_forms``. It reads through a ``viewers_client``.
- ``viewers_registry`` asks a schema registry and lists its versions. With them, ``record_schemas`` decodes records.
"""
