"""Coordinators in virtual time, with their logs and clients.

`group_driver`, `group_world` and `group_client` are for classic groups, `consumer_world` for both group protocols, and
`transaction_world` for transactions. `played_state_log` stands in for a coordinator's topic.
"""
