"""The cluster's metadata: nodes, topics, segments and configs. Only commands change it, in the same way on every node.

Each node keeps the metadata in memory, as the cluster *image*. A partition is a *chain* of segments. The last segment
is *open*, and is written by its members. The earlier segments are *sealed*, and the
nodes that keep a sealed segment are its *holders*. Each registration of a node begins a new *incarnation* of that node.

- The image: ``image`` applies commands to the ``image_state``. That consists of ``image_parts``, ``first_epochs``,
  ``users``, ``acls``, ``quotas`` and ``store_claim``. ``snapshot`` saves it, and ``stored_image`` reads it offline.
- Commands: ``commands`` declares them, and ``command_encoding`` turns them into bytes. ``proposer`` sends them to the
  metadata log, and the controller validates ``forwarded_commands``. On full disks, ``reserve_shares`` holds some back.
- Their effects: ``appliers``, ``segment_appliers`` and ``node_removal``, which use ``command_checks`` and raise
  ``refusals``. ``transaction_facts`` handles transactions that span segments, and ``tails`` the uploaded pieces of
  open segments.
- Planning commands: ``topics``, ``topic_ids``, ``config_changes``, ``producer_ids``, ``feature_levels``, and ``floors``
  (after a restore). ``features`` lists what depends on the feature level.
- ``members`` and ``holders`` count replicas. Subscribers get ``changes``.
- ``chain_summary`` has the totals of a chain. ``offset_gaps`` finds the offsets that lie in no segment.
- The nodes' ``profiles`` decide the ``cluster_values`` of settings. ``capabilities`` compares them for a new node.
  A node builds its ``own_profile`` with its ``own_protections``, and reports its ``differences`` from the others.
  Values for single nodes are ``contenders``, from which each node works out the same ``values_in_effect``.
  ``value_changes`` says how those change, and what a removal would do to them.
- ``restore_points`` are what a deletion keeps, and ``restore_appliers`` makes, undoes and ends them.
- ``dead_letter_topics`` has the rules for the topics that queues create.
- ``pending_balance`` is what the balancer still has to do.
"""
