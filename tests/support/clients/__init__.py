"""Real clients, stock ones and ours, and the traffic that they make.

`confluent`, `own` and `kit` send and read records, each with one kind of client. `samples` has records of every shape,
and `topics` has topics that roll often. Traffic that runs beside a test: `steady_producer`, `stock_traffic`, `shop`,
`services`, `queue_workers` and `metadata_callers`. `compacted` is a model of what a compacted topic must keep. For our
own client: `client_calls` and `lost_commits`. For schemas: `schema_registry`, `registry_asker` and
`schema_samples`. `application` runs while a cluster is secured. `offline` runs a consumer without a broker, in virtual
time, and `simulated_kit` does that for the test kit's checks for lost records.
"""
