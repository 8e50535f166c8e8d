"""Settings for a cluster whose test would fail if a busy machine caused a failover.

A node's own lease expires by the real clock, even while its process gets no CPU. With these settings, a killed node is
still noticed at once, because it refuses connections. A paused or isolated node is noticed only after its lease.
"""

LONG_LEASES = {"lease_ms": 30_000, "replica_lag_time_max_ms": 30_000}
