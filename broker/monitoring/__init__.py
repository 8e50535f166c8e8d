"""What a node tells its operators and supervisors over HTTP.

- ``monitoring`` opens the HTTP port, and serves the ``endpoints`` and the overview behind the guards in ``security/``.
- ``readiness`` decides what /readyz says. After startup, it waits for ``catching_up``, which counts missing replicas.
- ``node_metrics`` connects each metric to its source. ``share_metrics`` does the same for share groups.
- ``diagnostics`` answers the questions of ``walrusmq doctor`` and the overview, with the files below.
- ``clients`` lists the connections, and finds the producers and groups that ``walrusmq doctor`` warns of.
  ``unmoved_offsets`` is its evidence of stuck groups.
- ``load`` measures how long requests wait, and each connection's rates.
- ``own_findings`` has the findings for ``walrusmq doctor`` and the page that only this node can compute.
"""
