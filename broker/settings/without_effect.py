"""Kafka 4.4's broker and topic settings that have no effect here.

They are accepted, kept and shown, so that scripts written for Kafka keep working. A few are refused unless they have
their default: ignoring them would break a promise about data, such as who may read it.
"""

import re
from collections.abc import Iterator

from walrusmq.broker.settings.share_settings import TAKES_DEAD_LETTERS
from walrusmq.broker.settings.sources import OWN_USERS, Setting, TopicConfig
from walrusmq.broker.settings.topic_defaults import NO_UPLOADS
from walrusmq.broker.settings.value_types import (
    MAX_INT32,
    MAX_INT64,
    AnyText,
    Boolean,
    ConfigType,
    Decimal,
    Fixed,
    Integer,
    SecretText,
    Short,
    Text,
    ValueType,
)
from walrusmq.protocol import mirrors
from walrusmq.protocol.dead_letters import HOLDS_DEAD_LETTERS

MEANING = "One of Kafka's settings. It has no effect here."

_ENTRY = re.compile(r"([a-z0-9.]+)(\*?)(?:=(.*?))?(?:@(-?[0-9]+)\.\.([0-9]*))?")

#: Settings by type, as ``name=default``. A name alone: unset. ``*``: can be changed at run time. ``@1..9``: bounds.
_ACCEPTED: dict[ValueType, str] = {
    Boolean(): """
    controlled.shutdown.enable=true controller.quorum.auto.join.enable=false
    follower.fetch.last.tiered.offset.enable*=false
    log.preallocate*=false sasl.oauthbearer.assertion.claim.jti.include=false
    ssl.allow.dn.changes=false ssl.allow.san.changes=false transaction.partition.verification.enable*=true
    transaction.two.phase.commit.enable=false
    """,
    Integer(-MAX_INT32): """
    broker.heartbeat.interval.ms=2000 broker.session.timeout.ms=9000 controller.socket.timeout.ms=30000
    delete.records.purgatory.purge.interval.requests=1 fetch.purgatory.purge.interval.requests=1000
    initial.broker.registration.timeout.ms=60000 num.replica.alter.log.dirs.threads offsets.topic.compression.codec=0
    producer.purgatory.purge.interval.requests=1000 replica.fetch.min.bytes=1 replica.fetch.wait.max.ms=500
    replica.socket.receive.buffer.bytes=65536 replica.socket.timeout.ms=30000 request.timeout.ms=30000
    sasl.login.connect.timeout.ms sasl.login.read.timeout.ms
    share.coordinator.state.topic.compression.codec=0
    share.fetch.purgatory.purge.interval.requests=1000 socket.receive.buffer.bytes=102400
    socket.send.buffer.bytes=102400
    """,
    Integer(0): """
    add.partitions.to.txn.retry.backoff.max.ms=100
    controller.quorum.append.linger.ms=25 controller.quorum.election.backoff.max.ms=1000
    controller.quorum.election.timeout.ms=1000 controller.quorum.fetch.timeout.ms=2000
    controller.quorum.request.timeout.ms=2000 controller.quorum.retry.backoff.ms=20
    group.consumer.assignment.interval.ms*=1000 group.consumer.max.assignment.interval.ms=15000
    group.consumer.min.assignment.interval.ms=0 group.share.assignment.interval.ms*=1000
    group.share.max.assignment.interval.ms=15000 group.share.min.assignment.interval.ms=0
    group.streams.assignment.interval.ms*=1000 group.streams.initial.rebalance.delay.ms=3000
    group.streams.max.assignment.interval.ms=15000 group.streams.max.standby.replicas=2
    group.streams.min.assignment.interval.ms=0 group.streams.num.standby.replicas=0 log.cleaner.io.buffer.size*=524288
    log.cleaner.threads*=1 log.flush.offset.checkpoint.interval.ms=60000
    log.flush.start.offset.checkpoint.interval.ms=60000 log.index.interval.bytes*=4096 log.roll.jitter.hours=0
    max.connection.creation.rate*=2147483647 metadata.max.idle.interval.ms=500
    remote.log.metadata.custom.metadata.max.bytes=128 replica.fetch.backoff.ms=1000 replica.fetch.max.bytes=1048576
    replica.fetch.response.max.bytes=10485760
    """,
    Integer(1): """
    add.partitions.to.txn.retry.backoff.ms=20 alter.log.dirs.replication.quota.window.num=11
    alter.log.dirs.replication.quota.window.size.seconds=1 background.threads*=10 compression.lz4.level*=9@1..17
    compression.zstd.level*=3@-131072..22 controller.quorum.fetch.max.bytes=1048576
    controller.quorum.fetch.snapshot.max.bytes=1048576 controller.quota.window.num=11
    controller.quota.window.size.seconds=1
    group.coordinator.append.linger.ms=-1@-1.. group.coordinator.background.threads=2
    group.coordinator.cached.buffer.max.bytes*=1048588@524288.. group.coordinator.threads=4
    group.streams.heartbeat.interval.ms=5000
    group.streams.max.heartbeat.interval.ms=15000 group.streams.max.session.timeout.ms=60000
    group.streams.max.size=2147483647 group.streams.min.heartbeat.interval.ms=5000
    group.streams.min.session.timeout.ms=45000 group.streams.session.timeout.ms=45000
    kafka.metrics.polling.interval.secs=10 log.index.size.max.bytes*=10485760@4..
    max.decompressed.message.bytes*=2147483639@1..2147483639 max.request.partition.size.limit=2000
    metadata.log.segment.bytes=1073741824@8388608.. metrics.num.samples=2 num.io.threads*=8
    num.network.threads*=3 num.recovery.threads.per.data.dir*=2 num.replica.fetchers*=1 offsets.load.buffer.size=5242880
    queued.max.requests=500 quota.window.num=11 quota.window.size.seconds=1 remote.fetch.max.wait.ms*=500
    remote.log.manager.copier.thread.pool.size*=10 remote.log.manager.copy.quota.window.num=11
    remote.log.manager.copy.quota.window.size.seconds=1 remote.log.manager.expiration.thread.pool.size*=10
    remote.log.manager.fetch.quota.window.num=11 remote.log.manager.fetch.quota.window.size.seconds=1
    remote.log.manager.follower.thread.pool.size*=2 remote.log.manager.thread.pool.size=2
    remote.log.reader.max.pending.tasks=100 remote.log.reader.threads*=10 replication.quota.window.num=11
    replication.quota.window.size.seconds=1 sasl.oauthbearer.assertion.claim.exp.seconds=300@0..86400
    sasl.oauthbearer.assertion.claim.nbf.seconds=60@0..3600 share.coordinator.append.linger.ms=-1@-1..
    share.coordinator.cached.buffer.max.bytes*=1048588@524288.. share.coordinator.load.buffer.size=5242880
    share.coordinator.snapshot.update.records.per.snapshot=500@0..500 share.coordinator.state.topic.num.partitions=50
    share.coordinator.state.topic.segment.bytes=104857600 share.coordinator.threads=1
    share.coordinator.write.timeout.ms=5000 socket.listen.backlog.size=50 telemetry.max.bytes=1048576
    transaction.abort.timed.out.transaction.cleanup.interval.ms=10000
    transaction.state.log.load.buffer.size=5242880
    transaction.state.log.min.isr=2
    """,
    Integer(-1, 9, but_not=0): "compression.gzip.level*=-1",
    Short(0): """
    sasl.login.refresh.buffer.seconds*=300 sasl.login.refresh.min.period.seconds*=60
    share.coordinator.state.topic.min.isr=2 share.coordinator.state.topic.replication.factor=3
    """,
    Integer(-MAX_INT64, MAX_INT64): """
    log.cleaner.dedupe.buffer.size*=134217728
    log.flush.scheduler.interval.ms=9223372036854775807
    log.remote.copy.lag.bytes*=-1@-1.. log.remote.copy.lag.ms*=0@-1..
    log.roll.jitter.ms* metadata.log.segment.ms=604800000 metadata.max.retention.bytes=104857600
    metadata.max.retention.ms=604800000 queued.max.request.bytes=-1 replica.high.watermark.checkpoint.interval.ms=5000
    sasl.kerberos.min.time.before.relogin*=60000 sasl.login.retry.backoff.max.ms=10000
    sasl.login.retry.backoff.ms=100
    sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=10000 sasl.oauthbearer.jwks.endpoint.retry.backoff.ms=100
    socket.connection.setup.timeout.max.ms=30000 socket.connection.setup.timeout.ms=10000
    """,
    Integer(0, MAX_INT64): """
    follower.replication.throttled.rate*=9223372036854775807 leader.replication.throttled.rate*=9223372036854775807
    metadata.log.max.snapshot.interval.ms=3600000
    replica.alter.log.dirs.io.max.bytes.per.second*=9223372036854775807
    """,
    Integer(1, MAX_INT64): """
    delegation.token.expiry.check.interval.ms=3600000 delegation.token.expiry.time.ms=86400000
    delegation.token.max.lifetime.ms=604800000 leader.imbalance.check.interval.seconds=300
    log.dir.failure.timeout.ms=30000 metadata.log.max.record.bytes.between.snapshots=20971520
    metrics.sample.window.ms=30000 remote.list.offsets.request.timeout.ms*=30000
    remote.log.index.file.cache.total.size.bytes*=1073741824
    remote.log.manager.copy.max.bytes.per.second*=9223372036854775807
    remote.log.manager.fetch.max.bytes.per.second*=9223372036854775807 remote.log.manager.task.interval.ms=30000
    """,
    Decimal(): """
    log.cleaner.io.buffer.load.factor*=0.9 log.cleaner.io.max.bytes.per.second*=1.7976931348623157E308
    sasl.kerberos.ticket.renew.jitter*=0.05 sasl.kerberos.ticket.renew.window.factor*=0.8
    sasl.login.refresh.window.factor*=0.8 sasl.login.refresh.window.jitter*=0.05
    """,
    AnyText(ConfigType.STRING): """
    inter.broker.listener.name
    metrics.recording.level=INFO
    remote.log.metadata.manager.class.name=org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager
    remote.log.metadata.manager.class.path remote.log.metadata.manager.impl.prefix=rlmm.config.
    remote.log.metadata.manager.listener.name remote.log.storage.manager.class.name
    remote.log.storage.manager.class.path remote.log.storage.manager.impl.prefix=rsm.config.
    sasl.kerberos.kinit.cmd*=/usr/bin/kinit sasl.kerberos.service.name* sasl.mechanism.controller.protocol=GSSAPI
    sasl.mechanism.inter.broker.protocol*=GSSAPI sasl.oauthbearer.assertion.algorithm=RS256
    sasl.oauthbearer.assertion.claim.aud sasl.oauthbearer.assertion.claim.iss sasl.oauthbearer.assertion.claim.sub
    sasl.oauthbearer.assertion.file sasl.oauthbearer.assertion.private.key.file sasl.oauthbearer.assertion.template.file
    sasl.oauthbearer.client.credentials.client.id
    sasl.oauthbearer.scope sasl.oauthbearer.scope.claim.name=scope
    sasl.oauthbearer.token.endpoint.url security.providers ssl.endpoint.identification.algorithm*=https
    ssl.keymanager.algorithm*=SunX509 ssl.keystore.type*=JKS ssl.protocol*=TLSv1.3
    ssl.provider* ssl.secure.random.implementation* ssl.trustmanager.algorithm*=PKIX ssl.truststore.type*=JKS
    """,
    AnyText(ConfigType.LIST): """
    config.providers*= controller.listener.names early.start.listeners
    group.coordinator.rebalance.protocols=classic,consumer,streams
    group.share.assignors=simple group.streams.assignors=sticky group.streams.rack.aware.assignment.tags=
    kafka.metrics.reporters= metric.reporters*=org.apache.kafka.common.metrics.JmxReporter process.roles
    sasl.kerberos.principal.to.local.rules*=DEFAULT
    ssl.cipher.suites*=
    """,
    AnyText(ConfigType.CLASS): """
    group.streams.topology.description.plugin.class
    principal.builder.class*=org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder
    sasl.client.callback.handler.class sasl.login.callback.handler.class sasl.login.class
    sasl.oauthbearer.jwt.retriever.class=org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever
    sasl.oauthbearer.jwt.validator.class=org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator
    """,
    SecretText(0): """
    sasl.oauthbearer.assertion.private.key.passphrase sasl.oauthbearer.client.credentials.client.secret
    ssl.keystore.password* ssl.truststore.password*
    """,
}

#: Settings that must keep their default, with the reason. Any other value asks for behaviour that we don't provide.
_ONLY_DEFAULT: tuple[tuple[str, ValueType, str], ...] = (
    (OWN_USERS, AnyText(ConfigType.CLASS), "sasl.server.callback.handler.class"),
    (OWN_USERS, AnyText(ConfigType.PASSWORD), "sasl.jaas.config*"),
    ("there are no delegation tokens", AnyText(ConfigType.PASSWORD), "delegation.token.secret.key"),
    ("use ssl.certificate.location and ssl.key.password", AnyText(ConfigType.STRING), "ssl.keystore.location*"),
    ("use ssl.ca.location and ssl.ca.password", AnyText(ConfigType.STRING), "ssl.truststore.location*"),
    (
        "TLS takes PEM files: see ssl.certificate.location, ssl.key.location and ssl.ca.location",
        AnyText(ConfigType.PASSWORD),
        "ssl.keystore.certificate.chain* ssl.keystore.key* ssl.truststore.certificates*",
    ),
    ("TLS comes from OpenSSL", AnyText(ConfigType.CLASS), "ssl.engine.factory.class*"),
    (
        "policies written in Java can't run here",
        AnyText(ConfigType.CLASS),
        "alter.config.policy.class.name client.quota.callback.class create.topic.policy.class.name",
    ),
    (
        "nodes find their cluster through the join setting",
        AnyText(ConfigType.LIST),
        "controller.quorum.bootstrap.servers= controller.quorum.voters=",
    ),
    ("all data is in data.dir", AnyText(ConfigType.STRING), "metadata.log.dir"),
    ("`walrusmq node drain ID` keeps new segments off a node", AnyText(ConfigType.LIST), "cordoned.log.dirs*="),
    ("compacted topics are always compacted", Boolean(), "log.cleaner.enable=true"),
    ("remote.storage.url turns on tiered storage", Boolean(), "remote.log.storage.system.enable=false"),
)

#: Topic settings, with the broker settings that supply their defaults.
_OF_TOPICS = """
    compression.gzip.level=compression.gzip.level compression.lz4.level=compression.lz4.level
    compression.zstd.level=compression.zstd.level
    index.interval.bytes=log.index.interval.bytes max.decompressed.message.bytes=max.decompressed.message.bytes
    preallocate=log.preallocate remote.copy.lag.bytes=log.remote.copy.lag.bytes
    remote.copy.lag.ms=log.remote.copy.lag.ms segment.index.bytes=log.index.size.max.bytes
"""
#: Topic settings that have no broker equivalent, in the same format.
_OF_TOPICS_ALONE: dict[ValueType, str] = {
    Boolean(): "remote.log.delete.on.disable=false",
    Integer(0, MAX_INT64): "segment.jitter.ms=0",
    AnyText(ConfigType.LIST): "follower.replication.throttled.replicas= leader.replication.throttled.replicas=",
}


def _settings(value_type: ValueType, table: str) -> Iterator[Setting]:
    """The settings in one part of a table."""
    for entry in table.split():
        parts = _ENTRY.fullmatch(entry)
        assert parts is not None, entry
        name, star, default, minimum, maximum = parts.groups()
        kind = value_type
        if minimum:
            assert isinstance(value_type, Integer)
            kind = Integer(int(minimum), int(maximum or value_type.maximum))
        yield Setting(name, kind, None if default is None else kind.parse(default), MEANING, True, bool(star))


def _allow_only_default(because: str, setting: Setting) -> Setting:
    """The same setting, with only its default allowed."""
    meaning = f"{MEANING} Only the default is accepted: {because}."
    return setting._replace(type=Fixed(setting.type, setting.render(setting.default), because), meaning=meaning)


SETTINGS_WITHOUT_EFFECT: dict[str, Setting] = {
    **{setting.name: setting for value_type, table in _ACCEPTED.items() for setting in _settings(value_type, table)},
    **{
        setting.name: _allow_only_default(because, setting)
        for because, value_type, table in _ONLY_DEFAULT
        for setting in _settings(value_type, table)
    },
}

TOPIC_CONFIGS_WITHOUT_EFFECT: dict[str, TopicConfig] = {
    **{
        name: TopicConfig(name, SETTINGS_WITHOUT_EFFECT[node_config].type, node_config, MEANING)
        for name, node_config in (entry.split("=") for entry in _OF_TOPICS.split())
    },
    **{
        setting.name: TopicConfig(setting.name, setting.type, None, MEANING, setting.render(setting.default))
        for value_type, table in _OF_TOPICS_ALONE.items()
        for setting in _settings(value_type, table)
    },
    # These do have an effect. They are listed here because they have no node setting as their default.
    NO_UPLOADS: TopicConfig(
        NO_UPLOADS, Boolean(), None, "Whether to upload nothing more. What the object store has stays there.", "false"
    ),
    TAKES_DEAD_LETTERS: TopicConfig(
        TAKES_DEAD_LETTERS, Boolean(), None, "Whether share groups may write dead letters to the topic.", "false"
    ),
    HOLDS_DEAD_LETTERS: TopicConfig(
        HOLDS_DEAD_LETTERS,
        Boolean(),
        None,
        "Whether the records are reported as waiting dead letters until `redrive` has sent them back. "
        f"If it isn't set, {TAKES_DEAD_LETTERS} decides.",
        "false",
    ),
    mirrors.SOURCE: TopicConfig(
        mirrors.SOURCE,
        Text("the source's address", ".{0,1000}"),
        None,
        "The cluster that `walrusmq copy` feeds this topic from. Other producers are refused. Empty: none.",
        "",
    ),
    mirrors.FED_MS: TopicConfig(mirrors.FED_MS, Integer(0, MAX_INT64), None, "When a mirror was last fed.", "0"),
    mirrors.LAG: TopicConfig(mirrors.LAG, Integer(0, MAX_INT64), None, "How many offsets it lacked then.", "0"),
    mirrors.DROPPED_MS: TopicConfig(
        mirrors.DROPPED_MS, Integer(0, MAX_INT64), None, "When a mirror first dropped records with acks=0.", "0"
    ),
}
