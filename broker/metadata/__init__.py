"""The cluster's metadata: nodes, topics, segments and configs. Only commands change it, in the same way on every node.

- ``image`` has `ClusterImage`, which applies the ``commands``. It is made of ``image_parts`` and saved as a
  ``snapshot``. ``image_check`` has its invariants.
- ``proposer`` sends a command to the metadata log. The controller checks ``forwarded_commands`` from other nodes.
- These decide which command to propose: ``topics`` and ``topic_ids``, ``config_changes``, ``producer_ids``,
  ``placement`` (which node leads a new partition or the next segment), and ``balance`` (which partitions move).
"""
