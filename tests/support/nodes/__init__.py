"""Nodes and clusters in the test's own event loop.

`embedded` runs one node, and `embedded_clusters` several. `through_gateway` sends their connections to the gateway.
Ready-made setups: `copied_topic`, `sealed_copies`, `tiered`, `restores`, `logins` and `tls`. Checks of a node:
`chains`, `stored_segments`, `leftovers`, `doctor` and `live_events`.
"""
