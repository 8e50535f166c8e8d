"""Raft, the metadata log and the transport without a node.

Raft: `raft_driver`, `raft_world` and `raft_samples`. The log: `journal` for one, and `log_group` for several.
The transport: `transports`, `raw_peers` and `hellos`.
"""
