"""Nodes and clusters in the test's own event loop.

`embedded` runs one node, and `embedded_clusters` several. `through_gateway` sends their connections to the gateway.
Ready-made setups: `replicated_topic`, `sealed_replicas`, `tiered`, `restores`, `sharing`, `logins` and `tls`. Checks of
a node: `chains`, `stored_segments`, `leftovers`, `census`, `doctor` and `live_events`. `image_mixes` has settings for
the image. In virtual time, `scripted_gateway` runs the gateway's forwarding, and `scripted_leaders` a node's.
`played_sockets` runs a listener without a network. `bench` runs any one component, and `reports` gives it the
other nodes' activity.
"""
