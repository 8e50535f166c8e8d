"""Moves the bytes of segments between nodes. The layer above decides what goes where.

- An open segment: its leader's ``stream`` sends each batch to the ``followers``, and keeps their ``progress``.
  ``rejoins`` says when a node that has failed is tried again.
- Closing it: ``questions`` asks the other nodes, and ``answers`` does their part. ``closing`` finds a safe end.
- ``copy_reads`` reads the files of another node's copy. ``transfers`` completes this node's copy of a sealed segment.
"""
