"""Settings for a `Cluster` whose test can't bear a failover that it hasn't caused."""

#: The kit's own are so short that all nodes lose their leases if the process stands still for two seconds.
#: A killed node is still noticed at once, since it refuses connections. A paused or isolated one isn't.
LONG_LEASES = {"lease_ms": 20_000, "replica_lag_time_max_ms": 20_000}
