"""What goes on in the whole cluster now: offsets, lag and open transactions. Every node can answer for the cluster.

The overview page, ``walrusmq doctor`` and Prometheus all read it from here. Only ``end_history`` runs unasked.

- ``cluster_activity`` asks all nodes, and each reports its ``own_activity`` and ``record_times``.
  Its ``end_history`` tells when records arrived.
- ``lag`` measures how far groups are behind. ``hidden_offsets`` finds transaction markers, which don't count as lag.
- ``waiting_letters`` counts the dead letters that haven't been sent back. ``mirror_states`` says which mirrors are fed.
- ``kafka_metrics`` writes all this under kafka_exporter's names.
"""
