"""Groups with the classic protocol, in which one of the members assigns the partitions. Nothing here has I/O.

``classic_group`` handles the requests, ``generations`` runs rebalances and deadlines, and ``group_messages`` builds the
responses and the stored state.
"""
