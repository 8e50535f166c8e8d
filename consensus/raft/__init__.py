"""Raft as a pure core. Messages and the time go in, messages and decisions come out. It has no I/O and no clock.

A driver owns a `RaftNode` (node.py), and gives it messages (`step`), the time (`tick`) and proposals. After each call,
the driver carries out the work that `ready` returns, in the order that `ready` documents.
"""
