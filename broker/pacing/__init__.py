"""Shares a node's time and memory among its background work and clients.

A ``batcher`` lets many callers share a request. ``ranked_slots`` let urgent tasks go first, and a ``throttle`` limits
bytes per second. ``bursts`` pace a backlog while clients are active. Each client gets a ``fair_share``.
"""
