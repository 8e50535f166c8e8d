"""One node of the broker. ``node`` and ``assembly`` build it, and pass the common ``node_parts`` to each package.

``stopping`` takes it apart again.

- A request arrives in ``server``, which also authenticates clients, and is answered by a file in ``handlers``.
  ``security`` enforces ACLs and quotas. ``gateway``, ``overview`` and ``monitoring`` serve the other ports.
- The overview page and ``walrusmq doctor`` show the cluster's ``activity``, and the ``diagnosis`` that is made from it.
  ``record_browser`` reads records for the page.
- ``partitions`` manages the partitions that this node leads. ``replication`` replicates open segments and handles
  failovers, ``repair`` restores missing replicas of sealed segments, and ``compaction`` compacts sealed segments.
  ``partition_services`` builds these four packages' components.
- ``forwarding`` serves the clients of a former leader or coordinator.
- ``object_store`` keeps sealed segments in a bucket, and ``restore`` creates a cluster from such a bucket.
  ``bucket_interface`` says what a bucket must do.
- ``groups`` and ``transactions`` are the coordinators, and ``coordination`` is the I/O code that they have in common.
  ``shares`` delivers records to share groups, and writes dead letters. ``registry`` stores schemas.
- ``cluster`` handles the node's membership, and ``metadata`` holds the cluster's state. ``placement`` decides where
  things go. ``settings`` loads the configuration, and ``data_folder`` locks and identifies the node's folder.
- ``migrations`` opens the data of earlier releases.

Each package's ``__init__.py`` says what its files do.

All layers may use ``pacing``, the regular expressions of ``re2``, and the node's ``lifecycle``. Parts that may never be
needed are imported and built ``on_demand``.
"""
