"""The disk. All of a node's calls go through ``files``, and ``whole_files`` writes atomically.

``disk_space`` says when a disk counts as full, and ``disk_health`` when it is failing, from what the ``watched_files``
have seen. The ``recovery_table`` distinguishes a crash from corruption. ``shared_files`` are those that another process
may be reading or replacing.
"""
