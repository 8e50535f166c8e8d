"""What clients are told about the cluster: ``addresses`` and ``partition_placement``, cached in ``image_cache``.

``failover_waits`` holds an answer back until a lost leader is replaced, and ``listed_nodes`` keeps dead nodes in it for
a while. ``copy_counts`` finds what lacks copies.
"""
