"""One node of the broker. ``node`` and ``assembly`` build it from the packages, which share the ``node_parts``.

- A request arrives in ``server``, which also checks logins, and is answered by a file in ``handlers``. ``security``
  decides what a client may do, and how fast. ``gateway``, ``overview`` and ``monitoring`` serve the other ports.
- Records: ``partitions`` has those that this node leads. ``replication`` copies open segments and does failovers,
  ``repair`` looks after the copies of sealed segments, and ``compaction`` compacts them. ``partition_services`` builds
  these four. ``object_store`` keeps sealed segments in a bucket, and ``restore`` founds a cluster from one.
- Coordinators: ``groups`` and ``transactions``, inside the shell in ``coordination``. ``shares`` hands out a
  partition's records to the members of share groups, and writes dead letters. ``registry`` stores schemas.
- The node itself: its part in the ``cluster``, the cluster's ``metadata``, its ``settings`` and its ``data_folder``.

Each package's ``__init__.py`` says what its files do. ``setting_names`` keeps an import of the first release working.
"""
