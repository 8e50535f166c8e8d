"""Groups with the classic protocol, in which one of the members assigns the partitions. Nothing here has I/O.

``classic_group`` is the state machine. It goes through ``generations``, and its outputs are ``group_messages``.
"""
