"""What a node tells its operators and supervisors over HTTP.

``monitoring`` builds it all, and serves the ``endpoints`` and the overview, behind the guards in ``security/``.
``readiness`` decides what /readyz says, which after a start includes ``catching_up`` with the other nodes' copies.
``node_metrics`` connects each metric to the part of the node that knows it, and ``share_metrics`` those of queues.
"""
