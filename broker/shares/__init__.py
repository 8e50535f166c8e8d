"""Share groups on a partition's leader (KIP-932). It is loaded with the first ShareFetch.

A *queue* is one share group's view of one partition. Its members and its stored state are with the group's coordinator.

- Without I/O: ``share_partition`` decides who gets which records, and ``sessions`` has the members' share sessions.
- ``led_queue`` runs one queue: it loads and stores the state, expires locks, and serves waiting fetches in turn.
  ``reading`` finds its records in the log, and ``dead_letters`` writes rejected and undeliverable records to another
  topic. ``batch_cuts`` takes a few records out of a large batch. ``group_rules`` has the configs.
- ``default_topics`` configures the dead-letter topics that queues create. It runs from the node's start.
- ``deliveries`` has all sessions and queues of a node, and ``outcomes`` how their jobs have ended lately.
"""
