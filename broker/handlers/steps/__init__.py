"""The steps that a few related request types share.

``transaction_requests`` is for transactional producers, ``share_requests`` for share sessions, ``acl_checks`` for ACLs,
and ``partition_changes`` for reassignments and elections. ``audit`` logs who has changed what.
``removed_members`` answers the members that a live reset has removed in the middle of a rebalance.
``omitted_configs`` refuses an old-style change that would keep less by leaving a config out.
``token_refusals`` is for the requests about delegation tokens. ``undo`` lists, restores and ends restore points.
"""
