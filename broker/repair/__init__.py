"""Keeps the copies of sealed segments whole, and on the nodes that should hold them. ``assembly`` builds the parts.

- On a partition's leader: the ``reconciler`` has segments copied and moved through ``holder_changes``.
- On each holder: the ``inventory``, the ``scrubber`` and ``read_errors`` find damage, and ``mending`` deals with it.
- Moving bytes: ``transfers`` completes this node's copy, within the ``repair_room``. ``copy_reads`` reads the files
  of another node's copy.
- ``before_copies`` has what only a cluster needs that is being upgraded from a release without copies.
"""
