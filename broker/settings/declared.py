"""The settings of a node: name, type, default, allowed values and meaning. Each class is one section.

The setting ``x.y.z`` is the flag ``--x-y-z``, the variable ``WALRUS_X_Y_Z``, the key ``x.y.z`` in a TOML file and the
attribute ``x_y_z`` of :class:`Settings`. Settings that Kafka has too have Kafka's name and meaning. Sizes are held in
bytes, durations in milliseconds.
"""

import dataclasses
from typing import Literal

from walrusmq.broker.settings.scopes import (
    Scope,
    more_if_false,
    more_if_higher,
)
from walrusmq.broker.settings.sources import (
    kafkas,
    ours,
    section,
)
from walrusmq.broker.settings.store_settings import EndpointText
from walrusmq.broker.settings.value_types import (
    LOOPBACK,
    MAX_INT32,
    MAX_INT64,
    PROTOCOLS,
    AddressesText,
    AddressLimits,
    AddressText,
    AnyText,
    Boolean,
    Choice,
    ConfigType,
    HiddenText,
    Integer,
    ListenersText,
    NamedAddress,
    PathText,
    PublicName,
    PublicNamesText,
    SecretText,
    Text,
)
from walrusmq.runtime.limits.process import share_of_segments
from walrusmq.runtime.network.address import Address

#: A shorter ``cluster.secret`` could be brute-forced from one recorded handshake between nodes.
LEAST_SECRET_CHARACTERS = 16


@section("The node", Scope.NODE)
class IdentitySettings:
    """Which node this is, and where its data is."""

    __slots__ = ()

    data_dir: str = ours(PathText("a folder"), "./walrus-data", "The folder that holds everything this node stores.")
    node_id: int | None = kafkas(
        Integer(0), None, "This node's id. Unset: the id stored in the data folder, or 1 in a new folder."
    )
    cluster_id: str | None = kafkas(
        Text("22 letters, digits, - or _ (a UUID in URL-safe base64)", r"[A-Za-z0-9_-]{22}"),
        None,
        "The cluster's id. Unset: the id stored in the data folder, or a random one in a new folder.",
    )
    broker_rack: str | None = kafkas(
        Text(), None, "The rack or zone of this node. Replicas and voters are spread over the racks."
    )
    replica_selector_class: str | None = kafkas(
        AnyText(ConfigType.STRING),
        None,
        "Kafka's `LeaderSelector` keeps all consumers at the leader. Unset, or any other "
        "class: a consumer that names its rack reads there.",
    )
    ready_file: str | None = ours(
        PathText("a file"),
        None,
        "A file that is written when the node is ready, and removed when it stops. It holds the process id and the "
        "addresses as JSON.",
    )


@section("Addresses", Scope.NODE)
class AddressSettings:
    """Where the node listens, and which addresses it gives to clients."""

    __slots__ = ()

    listen: Address = ours(
        AddressText(bare_port_host=LOOPBACK), Address(LOOPBACK, 9092), "The address for Kafka clients."
    )
    listeners: tuple[NamedAddress, ...] | None = kafkas(
        ListenersText(AddressText(bare_port_host=LOOPBACK)),
        None,
        "Named addresses for Kafka clients, such as SSL://:9092,PLAINTEXT://localhost:9192. They replace listen, "
        "unless you also set listen to a different port. Unset: only listen is open.",
        scope=Scope.CAPABILITY,
    )
    advertised_listeners: tuple[NamedAddress, ...] | None = kafkas(
        ListenersText(AddressText()),
        None,
        "The address to advertise for each name in listeners. Unset: advertised.listener applies to listen or, if "
        "that isn't open, to the first listener.",
    )
    listener_security_protocol_map: str = kafkas(
        AnyText(ConfigType.STRING),
        "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
        "The protocol of each name in listeners, such as INSIDE:PLAINTEXT,OUTSIDE:SSL. A protocol's own name needs "
        "no entry.",
        scope=Scope.CAPABILITY,
    )
    advertised_listener: Address | None = ours(
        AddressText(min_port=1),
        None,
        "The address advertised to clients, for example when ports are mapped. Unset: each client gets the address "
        "that it used to reach this node. Other nodes advertise the address in listen, or this machine's address if "
        "that is 0.0.0.0.",
    )
    advertised_loopback_adapt: bool = ours(
        Boolean(),
        True,
        "Whether clients on the node's own network, such as other containers, get its network address instead of an "
        "advertised loopback address, such as localhost:9092. With false, every client gets the advertised address, as "
        "in Kafka.",
    )
    gateway_listen: Address | None = ours(
        AddressText(bare_port_host=LOOPBACK),
        None,
        "The address of the gateway: one port that answers for the whole cluster, so clients don't need any other. "
        "Unset: this node has no gateway.",
    )
    gateway_advertised_listener: Address | None = ours(
        AddressText(min_port=1),
        None,
        "The address advertised to the gateway's clients, for example that of a load balancer. Unset: the address at "
        "which a client's connection arrived.",
    )
    internal_listen: Address = ours(
        AddressText(bare_port_host=LOOPBACK),
        Address(LOOPBACK, 9093),
        "The address for other nodes. If it is 0.0.0.0, they connect to this machine's address. The default port "
        "is the listen port plus 1.",
    )
    http_listen: Address = ours(
        AddressText(bare_port_host=LOOPBACK),
        Address(LOOPBACK, 9094),
        "The address of the overview page, /metrics, /healthz and /readyz. The default port is the listen port plus 2.",
    )
    http_public_names: tuple[PublicName, ...] | None = ours(
        PublicNamesText(),
        None,
        "The names under which a proxy or an Ingress serves the overview page, such as kafka.example.com or "
        "ops.example.com/kafka. Unset: browsers must use an IP address, localhost or an advertised name.",
    )
    health_listen: Address | None = ours(
        AddressText(bare_port_host=LOOPBACK),
        None,
        "An address for probes, which has only /healthz and /readyz, and never uses TLS. Unset: only http.listen has "
        "these pages.",
    )


@section("The cluster", Scope.NODE)
class ClusterSettings:
    """How nodes find each other, detect failures, replicate, and leave."""

    __slots__ = ()

    join: tuple[Address, ...] | None = ours(
        AddressesText(min_port=1),
        None,
        "The internal.listen addresses of nodes in the cluster to join. Unset: a new data folder starts a new cluster.",
    )
    join_or_found: bool = ours(
        Boolean(),
        False,
        "With a new data folder, create the cluster if no node in join belongs to one yet, and otherwise join. Set "
        "this on one node only. It keeps that node from creating a second cluster if it loses its folder.",
    )
    cluster_secret: HiddenText | None = ours(
        SecretText(LEAST_SECRET_CHARACTERS),
        None,
        "The shared secret that nodes use to authenticate each other. Needed only if internal.listen can be reached "
        "from other machines: otherwise a node with logins, required certificates or ACLs generates its own secret. "
        "Set it in the environment or in a file: other users of the machine can see flags.",
    )
    previous_cluster_secret: HiddenText | None = ours(
        SecretText(LEAST_SECRET_CHARACTERS),
        None,
        "A second secret that is accepted, while cluster.secret is changed one node at a time.",
    )
    lease_ms: int = ours(
        Integer(500, 60_000),
        3_000,
        "How long a lease lasts after the last acknowledged heartbeat. The same on all nodes.",
    )
    lease_margin_ms: int = ours(
        Integer(100, 60_000),
        500,
        "How much longer than lease.ms the controller waits before it declares a silent node dead. This covers "
        "differences between clocks. The same on all nodes.",
    )
    disk_timeout_ms: int = ours(
        Integer(500, 3_600_000),
        3_000,
        "How long one call to the disk may take. After that the disk counts as failing, and in a cluster the other "
        "nodes take over until it works again.",
    )
    replica_lag_time_max_ms: int = kafkas(
        Integer(-MAX_INT64, MAX_INT64),
        2_000,
        "How long a leader waits for a follower before dropping it from the in-sync replicas. A value below 100 "
        "counts as 100. A leader whose own disk is slow waits longer.",
    )
    replica_rejoin_ms: int = ours(
        Integer(0, MAX_INT32),
        10_000,
        "How long a node must be live before it becomes a follower again. This doubles each time it lags.",
        is_changeable=True,
    )
    repair_delay_ms: int = ours(
        Integer(0, MAX_INT64),
        300_000,
        "How long a node may be down before others copy its sealed segments. A segment with fewer than "
        "min.insync.replicas live replicas is copied at once.",
        is_changeable=True,
        scope=Scope.CLUSTER,
    )
    node_draining: bool = ours(
        Boolean(),
        False,
        "Stop giving this node new partitions and segments to lead. `walrusmq node drain ID` sets this until the "
        "node restarts.",
        is_changeable=True,
    )
    drain_on_stop_ms: int = ours(
        Integer(0, MAX_INT32),
        0,
        "How long a node of a cluster may keep serving after SIGTERM. In that time it drains itself, and waits until "
        "the others have a majority and enough replicas without it. Set to 0, it stops at once. Unset, it moves its "
        "partitions for up to 6.5 s. With an object store, a stop that ends the majority uses what is left of this "
        "time for the last upload, in which the cluster takes no records.",
    )
    feature_level_max: int | None = ours(
        Integer(10, because="remove a lower one, since a node serves only from level 10 on"),
        None,
        "Hold the cluster's feature level at this one or below, so that an upgrade can still be rolled back. It can't "
        "be below the present level. Unset: the level rises as soon as all nodes support a higher one.",
    )
    upgrade_without: str | None = ours(
        Text("node ids, with commas between them", r"[0-9]{1,10}(,[0-9]{1,10})*"),
        None,
        "The nodes that an upgrade from 0.9.0 or earlier doesn't wait for. Only the other nodes' retention then "
        "counts, and records without another copy stay offline until their node returns.",
    )
    auto_leader_rebalance_enable: bool = kafkas(
        Boolean(),
        True,
        "Move leaders and followers after nodes join or leave, so that each node has its share, and move data off "
        "filling disks. Pinned partitions only return to their preferred leader.",
        scope=Scope.CLUSTER,
    )
    segment_copy_bytes_per_second: int = ours(
        Integer(1, MAX_INT64),
        50 << 20,
        "How fast a node copies sealed segments from others, to repair them or to take them over.",
        is_changeable=True,
    )


@section("Storage", Scope.NODE)
class StorageSettings:
    """When topics are created and records are synced, and how often background work runs."""

    __slots__ = ()

    auto_create_topics_enable: bool = kafkas(
        Boolean(), True, "Create a topic when a client first asks for it.", scope=Scope.CLUSTER
    )
    delete_topic_enable: bool = kafkas(Boolean(), True, "Whether clients may delete topics.", keeps=more_if_false)
    scrub_bytes_per_second: int = ours(
        Integer(0, MAX_INT64),
        2 << 20,
        "How fast a node rereads its sealed segments, to find corruption before a consumer does. 0 turns that off.",
        is_changeable=True,
    )
    monitor_check_ms: int = ours(Integer(1), 10_000, "How often open segments are checked against their limits.")
    log_retention_check_interval_ms: int = kafkas(
        Integer(1, MAX_INT64), 300_000, "How often retention looks for segments to remove."
    )
    log_cleaner_backoff_ms: int = kafkas(
        Integer(0, MAX_INT64), 15_000, "How often compaction looks for work.", is_changeable=True
    )
    fsync: Literal["batch", "interval", "never"] = ours(
        Choice("batch", "interval", "never"),
        "batch",
        "When data is synced to disk. batch: before each acknowledgement. interval: every fsync.interval.ms. never: "
        "when the operating system decides.",
    )
    fsync_interval_ms: int = ours(Integer(1), 1000, "How often files are synced if fsync is interval.")
    producer_id_expiration_ms: int = kafkas(
        Integer(1),
        86_400_000,
        "How long the sequence numbers of an idle idempotent producer are remembered.",
        is_changeable=True,
        keeps=more_if_higher,
    )
    allow_incomplete_backup: bool = ours(
        Boolean(), False, "Start on a backup although it lacks records. The log names them, and consumers skip them."
    )


@section("TLS", Scope.NODE)
class TlsSettings:
    """The certificates, and the protocols of the ports that ``listeners`` does not cover."""

    __slots__ = ()

    ssl_certificate_location: str | None = ours(
        PathText("a file"),
        None,
        "A PEM file with this node's certificate, followed by any intermediate ones, or a PKCS #12 keystore. The TLS "
        "files are read again when they change. Unset: no port can use TLS.",
    )
    ssl_key_location: str | None = ours(
        PathText("a file"), None, "A PEM file with the certificate's key. Unset: the certificate's file has it."
    )
    ssl_key_password: HiddenText | None = kafkas(
        SecretText(0),
        None,
        "The password of the key or keystore. Set it in the environment or in a file. Unset: it has none.",
    )
    ssl_ca_location: str | None = ours(
        PathText("a file"),
        None,
        "A PEM file or PKCS #12 truststore with the CAs of clients and of other nodes. Unset: none is trusted.",
    )
    ssl_ca_password: HiddenText | None = ours(SecretText(0), None, "The truststore's password. Unset: it has none.")
    ssl_client_auth: Literal["none", "requested", "required"] = kafkas(
        Choice("none", "requested", "required"),
        "none",
        "Whether clients of SSL listeners send a certificate.",
        scope=Scope.CAPABILITY,
    )
    ssl_principal_mapping_rules: str = kafkas(
        AnyText(ConfigType.STRING), "DEFAULT", "How the subject of a client's certificate becomes a user's name."
    )
    ssl_enabled_protocols: str = kafkas(
        AnyText(ConfigType.LIST), "TLSv1.2,TLSv1.3", "The versions of TLS. Older ones are never accepted."
    )
    security_inter_broker_protocol: Literal["PLAINTEXT", "SSL"] | None = kafkas(
        Choice("PLAINTEXT", "SSL", because="nodes log in to each other with cluster.secret"),
        None,
        "The protocol of internal.listen. The same on all nodes. With SSL, nodes also check each other's certificates. "
        "Unset: beyond loopback, it uses TLS if the listeners do.",
    )
    allow_plaintext_nodes: bool = ours(
        Boolean(),
        False,
        "Also talk to nodes without TLS, while security.inter.broker.protocol is changed one node at a time.",
    )
    gateway_security_protocol: str | None = ours(
        Choice(*PROTOCOLS),
        None,
        "The protocol of gateway.listen. Unset: the protocol of the first listener that authenticates clients, or "
        "else of the first listener.",
        scope=Scope.CAPABILITY,
    )
    http_security_protocol: Literal["PLAINTEXT", "SSL"] | None = ours(
        Choice("PLAINTEXT", "SSL"),
        None,
        "The protocol of http.listen and of the schema registry. SSL means HTTPS. Unset: beyond loopback, they use TLS "
        "if the listeners do.",
        scope=Scope.CAPABILITY,
    )


@section("Authorization", Scope.CAPABILITY)
class AclSettings:
    """Whether ACLs are enforced, and who is exempt."""

    __slots__ = ()

    authorizer: str = ours(
        Choice("none", "standard"),
        "none",
        "Whether ACLs are enforced. standard: clients may only do what the ACLs allow, as with Kafka's "
        "StandardAuthorizer.",
    )
    super_users: str | None = kafkas(
        Text(
            "principals such as User:admin, separated by semicolons",
            r"(?!.*,\s*User:)(\s*+User:[^;\s][^;]*+|\s*+)(?>;(?:\s*+User:[^;\s][^;]*+|\s*+))*+",
        ),
        None,
        "The principals that may do everything, whatever the ACLs say: User:admin;User:CN=ops.",
    )
    allow_everyone_if_no_acl_found: bool = kafkas(
        Boolean(), False, "Whether everybody may use a topic, group or other resource that has no ACL."
    )


@section("Consumer groups", Scope.CLUSTER)
class GroupSettings:
    """The limits and timeouts of consumer groups and their committed offsets."""

    __slots__ = ()

    group_min_session_timeout_ms: int = kafkas(
        Integer(1), 6000, "The shortest session timeout that a group member may ask for."
    )
    group_max_session_timeout_ms: int = kafkas(
        Integer(1), 1_800_000, "The longest session timeout that a group member may ask for."
    )
    group_initial_rebalance_delay_ms: int = kafkas(
        Integer(0), 0, "How long the first rebalance of an empty group waits for more members."
    )
    group_max_size: int = kafkas(
        Integer(1), MAX_INT32, "The maximum number of members in a group. max.groups.bytes limits their memory."
    )
    group_consumer_session_timeout_ms: int = kafkas(
        Integer(1), 45_000, "How long a member with group.protocol=consumer stays in its group without a heartbeat."
    )
    group_consumer_min_session_timeout_ms: int = kafkas(
        Integer(1), 45_000, "The lowest value of the group config consumer.session.timeout.ms."
    )
    group_consumer_max_session_timeout_ms: int = kafkas(
        Integer(1), 60_000, "The highest value of the group config consumer.session.timeout.ms."
    )
    group_consumer_heartbeat_interval_ms: int = kafkas(
        Integer(1), 5000, "The time between heartbeats with group.protocol=consumer, while the group is stable."
    )
    group_consumer_min_heartbeat_interval_ms: int = kafkas(
        Integer(1), 5000, "The lowest value of the group config consumer.heartbeat.interval.ms."
    )
    group_consumer_max_heartbeat_interval_ms: int = kafkas(
        Integer(1), 15_000, "The highest value of the group config consumer.heartbeat.interval.ms."
    )
    group_consumer_max_size: int = kafkas(
        Integer(1), MAX_INT32, "The maximum number of members in a group with group.protocol=consumer."
    )
    group_consumer_assignors: str = kafkas(
        AnyText(ConfigType.LIST),
        "uniform,range",
        "The assignors that members with group.protocol=consumer may ask for. The first is the default. Only uniform "
        "and range exist.",
    )
    group_consumer_migration_policy: str = kafkas(
        Text("bidirectional, upgrade, downgrade or disabled", r"\s*(?i:bidirectional|upgrade|downgrade|disabled)\s*"),
        "bidirectional",
        "Whether a running classic group may become a consumer group (upgrade), and the reverse (downgrade).",
    )
    offset_metadata_max_bytes: int = kafkas(
        Integer(0), 4096, "The longest text that a client may store with an offset."
    )
    offsets_retention_minutes: int | None = kafkas(
        Integer(1),
        None,
        "How long committed offsets are kept after the group has lost its last member. If it has members, but none "
        "of them reads the topic, this time counts from the last commit. Unset: they stay as long as their topic.",
        is_changeable=True,
        keeps=more_if_higher,
    )
    offsets_retention_check_interval_ms: int = kafkas(
        Integer(1, MAX_INT64), 600_000, "How often expired offsets are removed.", scope=Scope.NODE
    )
    offsets_commit_timeout_ms: int = kafkas(
        Integer(1), 5000, "How long a commit may take, unless the disk is slow. Then the client is told to retry."
    )
    offsets_topic_num_partitions: int = kafkas(
        Integer(1), 50, "The number of partitions of __consumer_offsets. It can't change once the topic exists."
    )
    offsets_topic_segment_bytes: int = kafkas(
        Integer(1_048_576), 104_857_600, "The segment.bytes of __consumer_offsets when it is created."
    )
    max_groups_bytes: int = ours(
        Integer(1 << 20, MAX_INT64),
        536_870_912,
        "The memory for consumer groups and committed offsets. Clients at one address may use at most half of the "
        "memory that other addresses leave free. Above 40%, groups that were idle for over a week are removed, the "
        "oldest first.",
        scope=Scope.NODE,
    )


@section("The schema registry", Scope.NODE)
class RegistrySettings:
    """The node's own schema registry, or an external one for the overview page."""

    __slots__ = ()

    schema_registry: bool = ours(
        Boolean(),
        False,
        "Serve a schema registry with Confluent's API, on port 8081. It takes over the topic _schemas. As a flag, it "
        "needs no value.",
    )
    schema_registry_listen: Address | None = ours(
        AddressText(bare_port_host=LOOPBACK),
        None,
        "The address of the schema registry. Setting it also turns the registry on. Unset: port 8081, on the host of "
        "the first listener.",
    )
    schema_registry_url: str | None = ours(
        EndpointText(),
        None,
        "An outside schema registry, with which the overview page decodes records and shows schemas. Unset: the page "
        "uses this cluster's own registry, if that is on.",
    )
    schema_registry_username: str | None = ours(
        Text(), None, "The user name or API key for schema.registry.url. Unset: the page doesn't log in."
    )
    schema_registry_password: HiddenText | None = ours(
        SecretText(1), None, "The password for schema.registry.url. Set it in the environment or in a file."
    )


@section("Connections and memory", Scope.NODE)
class LimitSettings:
    """How much of the node its clients may use."""

    __slots__ = ()

    socket_request_max_bytes: int = kafkas(
        Integer(1),
        104_857_600,
        "The largest request. A larger one closes its connection. Only Produce requests may have more than 8 MB.",
    )
    fetch_max_bytes: int = kafkas(
        Integer(1024), 57_671_680, "The maximum number of record bytes in one Fetch response."
    )
    max_connections: int = kafkas(Integer(0), 10_000, "The maximum number of client connections.", is_changeable=True)
    max_connections_per_ip: int = kafkas(
        Integer(0), MAX_INT32, "The maximum number of client connections from one address.", is_changeable=True
    )
    max_connections_per_ip_overrides: str = kafkas(
        AddressLimits(),
        "",
        "Other limits for single IP addresses, such as 10.0.0.7:200,10.0.0.8:0. 0 blocks an address. An entry with a "
        "host name has no effect.",
        is_changeable=True,
    )
    connections_max_idle_ms: int = kafkas(
        Integer(1, MAX_INT64), 600_000, "The idle time after which a client's connection is closed."
    )
    max_unanswered_requests: int = ours(
        Integer(1),
        256,
        "The maximum number of requests in progress on one connection. The node stops reading from it until some are "
        "answered.",
    )
    max_unanswered_bytes: int = ours(
        Integer(1),
        16_777_216,
        "The maximum number of bytes in the requests in progress on one connection. The node stops reading from it "
        "until some are answered.",
    )
    max_buffered_bytes: int = ours(
        Integer(1, MAX_INT64),
        268_435_456,
        "The maximum number of bytes held in memory for all connections. Above this the node stops reading, and "
        "disconnects clients that don't read their responses. The default shrinks to fit a cgroup's memory limit.",
    )
    max_incremental_fetch_session_cache_slots: int = kafkas(
        Integer(0), 1000, "The number of fetch sessions that are kept (KIP-227)."
    )
    max_open_files: int = dataclasses.field(
        default_factory=share_of_segments,
        metadata={
            "row": (
                Integer(16),
                None,
                "The number of segment files that are kept open. Unset: half of what the operating system allows this "
                "process.",
                False,
            )
        },
    )


@section("Logs and metrics", Scope.NODE)
class LoggingSettings:
    """What the node reports about itself."""

    __slots__ = ()

    metrics_partitions: int = ours(
        Integer(0, MAX_INT32),
        10_000,
        "The maximum number of topic partitions, and of consumer group partitions, with their own series in "
        "/metrics/kafka. It also limits the topics in /metrics. Totals always include every partition.",
        is_changeable=True,
    )
    log_level: Literal["debug", "info", "warning", "error"] = ours(
        Choice("debug", "info", "warning", "error"),
        "info",
        "The lowest level of messages that are logged to standard error.",
    )
    log_format: Literal["text", "json"] = ours(
        Choice("text", "json"), "text", "The format of the log: key=value pairs (shorter on a terminal), or JSON lines."
    )
    slow_request_ms: int = ours(
        Integer(-1),
        -1,
        "Log requests that take at least this long, and where their time went. -1: off. While it is on, each request "
        "costs more CPU.",
        is_changeable=True,
    )
