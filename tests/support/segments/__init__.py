"""Stores and partitions without a node.

`segment_stores` makes them, and `journaled` makes some that share the journal. `stepped_threads` orders their threads.
`followers` makes a store that follows. `appends` and `transactional_log` write to them. `producer_model` knows what a
partition has promised its producers. `histories` makes random segments on a disk in memory, and says what their batches
mean. `neighbours` plays a partition's followers, and the holders of its segments.
"""
