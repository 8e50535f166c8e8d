"""What clients are told about the cluster: ``addresses`` and ``partition_placement``.

``loopback`` decides who gets another address than an advertised localhost.
``failover_waits`` delays a response until a lost leader is replaced. ``listed_nodes`` keeps dead nodes in the list of
brokers for a while. ``replica_counts`` counts the partitions and segments that lack replicas, and
``replica_details`` reports them. ``client_reports`` asks a node about its clients. ``view_state`` holds what a node
keeps between these requests.
"""
