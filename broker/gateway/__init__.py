"""The gateway: one port that answers for the whole cluster, as if it were one broker. Loaded on first use.

- ``listener`` is the port, and lists the requests that are forwarded. ``context`` has the advertised address.
- ``fetch``, ``share_fetch``, ``by_partition``, ``by_name`` and ``transactions`` split requests among the nodes, and
  merge the responses. Produce is forwarded by ``forwarding/batch_forwarder.py`` instead.
- A ``link_pool`` holds the connections to the nodes. ``upstreams`` knows which nodes can be reached, a
  ``link`` is one connection to a node, and ``response_memory`` limits the buffered responses.
- ``newest_connections`` keeps delayed requests out of a producer's next transaction.
"""
