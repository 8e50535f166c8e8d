"""Clients that send one raw request at a time.

`producing` and `reading` send and read records. `raw_client` uses a blocking socket. Members and producers:
`group_members`, `wire_sharer`, `transactional_producer` and `wire_transactions`. Requests of every API:
`random_requests`, `long_requests` and `rights`. `held_commits` pauses a commit inside the node.
"""
