"""The steps that a few related request types share.

``transaction_requests`` is for transactional producers, ``share_requests`` for share sessions, ``acl_checks`` for ACLs,
and ``partition_changes`` for reassignments and elections. ``audit`` logs who has changed what.
``removed_members`` answers the members that a live reset has removed in the middle of a rebalance.
``token_refusals`` is for the requests about delegation tokens.
"""
