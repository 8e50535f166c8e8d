"""The gateway: one port that answers for the whole cluster, as if it were one broker. Loaded on first use.

``listener`` is the port, and says which requests are forwarded. ``context`` has the advertised address. ``fetch``,
``share_fetch``, ``by_partition``, ``by_name`` and ``transactions`` split requests among the nodes and merge the
answers. ``stale_reads`` does that for clients of the node's own port that still use a former leader. Each of the two
has a ``forwarder`` for its clients: ``upstreams`` knows which nodes can be reached, and a ``link`` is one connection to
one of them. Links wait for ``response_memory``. Batches don't use links: see ``partitions/hand_overs.py``.
``newest_connections`` keeps delayed requests out of a producer's next transaction.
"""
