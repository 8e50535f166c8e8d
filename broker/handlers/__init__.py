"""A file for each request type, under Kafka's name for it. Each reads from top to bottom: checks, then the response.

``context`` holds the services that a handler may use. The subpackages support the handlers:

- ``guards``: ACLs, quotas, moved leaders and coordinators, and the size of responses.
- ``cluster_view``: what clients are told about nodes and leaders.
- ``records``: the parts of Produce and Fetch.
- ``steps``: code that a few related request types have in common.
"""

#: The module that serves each API, by the API's key. It is imported on the first request, to keep startup fast.
HANDLER_MODULES: dict[int, str] = {
    0: f"{__name__}.produce",
    1: f"{__name__}.fetch",
    2: f"{__name__}.list_offsets",
    3: f"{__name__}.metadata",
    8: f"{__name__}.offset_commit",
    9: f"{__name__}.offset_fetch",
    10: f"{__name__}.find_coordinator",
    11: f"{__name__}.join_group",
    12: f"{__name__}.heartbeat",
    13: f"{__name__}.leave_group",
    14: f"{__name__}.sync_group",
    15: f"{__name__}.describe_groups",
    16: f"{__name__}.list_groups",
    17: f"{__name__}.sasl_handshake",
    18: f"{__name__}.api_versions",
    19: f"{__name__}.create_topics",
    20: f"{__name__}.delete_topics",
    21: f"{__name__}.delete_records",
    22: f"{__name__}.init_producer_id",
    23: f"{__name__}.offset_for_leader_epoch",
    24: f"{__name__}.add_partitions_to_txn",
    25: f"{__name__}.add_offsets_to_txn",
    26: f"{__name__}.end_txn",
    27: f"{__name__}.write_txn_markers",
    28: f"{__name__}.txn_offset_commit",
    29: f"{__name__}.describe_acls",
    30: f"{__name__}.create_acls",
    31: f"{__name__}.delete_acls",
    32: f"{__name__}.describe_configs",
    33: f"{__name__}.alter_configs",
    34: f"{__name__}.alter_replica_log_dirs",
    35: f"{__name__}.describe_log_dirs",
    36: f"{__name__}.sasl_authenticate",
    37: f"{__name__}.create_partitions",
    38: f"{__name__}.create_delegation_token",
    39: f"{__name__}.renew_delegation_token",
    40: f"{__name__}.expire_delegation_token",
    41: f"{__name__}.describe_delegation_token",
    42: f"{__name__}.delete_groups",
    43: f"{__name__}.elect_leaders",
    44: f"{__name__}.incremental_alter_configs",
    45: f"{__name__}.alter_partition_reassignments",
    46: f"{__name__}.list_partition_reassignments",
    47: f"{__name__}.offset_delete",
    48: f"{__name__}.describe_client_quotas",
    49: f"{__name__}.alter_client_quotas",
    50: f"{__name__}.describe_user_scram_credentials",
    51: f"{__name__}.alter_user_scram_credentials",
    55: f"{__name__}.describe_quorum",
    60: f"{__name__}.describe_cluster",
    61: f"{__name__}.describe_producers",
    64: f"{__name__}.unregister_broker",
    65: f"{__name__}.describe_transactions",
    66: f"{__name__}.list_transactions",
    68: f"{__name__}.consumer_group_heartbeat",
    69: f"{__name__}.consumer_group_describe",
    74: f"{__name__}.list_config_resources",
    75: f"{__name__}.describe_topic_partitions",
    76: f"{__name__}.share_group_heartbeat",
    77: f"{__name__}.share_group_describe",
    78: f"{__name__}.share_fetch",
    79: f"{__name__}.share_acknowledge",
    81: f"{__name__}.remove_raft_voter",
    90: f"{__name__}.describe_share_group_offsets",
    91: f"{__name__}.alter_share_group_offsets",
    92: f"{__name__}.delete_share_group_offsets",
}

_GROUP_HANDLERS = (
    "add_offsets_to_txn",
    "alter_share_group_offsets",
    "consumer_group_describe",
    "consumer_group_heartbeat",
    "delete_groups",
    "delete_share_group_offsets",
    "describe_groups",
    "describe_share_group_offsets",
    "find_coordinator",
    "heartbeat",
    "join_group",
    "leave_group",
    "list_groups",
    "offset_commit",
    "offset_delete",
    "offset_fetch",
    "share_group_describe",
    "share_group_heartbeat",
    "sync_group",
    "txn_offset_commit",
)
_SHARE_DELIVERY_MODULES = ("walrusmq.broker.shares.deliveries", "walrusmq.broker.groups.share_store")
_API_KEYS = {module.rpartition(".")[2]: key for key, module in HANDLER_MODULES.items()}
#: The modules that a thread imports before an API's first request, because they would hold the event loop for too long.
#: Produce must not be listed: a request that waits for an import is dropped if its client leaves, as with ``acks=0``.
SLOW_IMPORTS: dict[int, tuple[str, ...]] = {
    _API_KEYS["fetch"]: (f"{__name__}.fetch",),
    _API_KEYS["list_transactions"]: (f"{__name__}.list_transactions", "walrusmq.broker.transactions.coordinator"),
    _API_KEYS["share_fetch"]: _SHARE_DELIVERY_MODULES,
    _API_KEYS["share_acknowledge"]: _SHARE_DELIVERY_MODULES,
    **{_API_KEYS[name]: ("walrusmq.broker.groups.coordinator",) for name in _GROUP_HANDLERS},
}
