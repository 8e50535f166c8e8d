"""Creates a dead-letter topic that is never compacted, and treats its records no worse than their own topics do.

Its retention and ``max.message.bytes`` are the highest of the consumer's topics, or the cluster's default if that is
higher. A topic that is only compacted counts as having no limit. Uploads are off if one of those topics turns them off.
A topic whose configs the consumer may not read is left out, with a warning.
"""

import logging
import math
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from walrusmq.client.admin.descriptions import Config
from walrusmq.client.configs import TOPIC, configs_in, describe_request
from walrusmq.client.errors import BrokerError, ClientError, check, the_one
from walrusmq.client.network.backoff import RequestBackoff
from walrusmq.client.network.cluster import Cluster
from walrusmq.protocol.dead_letters import HOLDS_DEAD_LETTERS
from walrusmq.protocol.error_codes import ErrorCode
from walrusmq.protocol.messages.create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest

CLEANUP = "cleanup.policy"
RETENTION = "retention.ms"
RETENTION_BYTES = "retention.bytes"
MAX_MESSAGE = "max.message.bytes"
NO_UPLOADS = {"remote.storage.enable": "false", "remote.log.copy.disable": "true"}
USUAL_DEFAULTS = {RETENTION: "604800000", RETENTION_BYTES: "-1", MAX_MESSAGE: "1048588"}
"""Kafka's. They apply if the broker doesn't tell its own."""
HEADERS_BYTES = 16 << 10
"""Room for the headers that a dead letter adds to its record."""
MAX_INT32 = 2**31 - 1
CLUSTER_DEFAULT = -1

log = logging.getLogger("walrusmq.client")


def configs_for(sources: Sequence[Mapping[str, Config]], defaults: Mapping[str, str]) -> dict[str, str]:
    """The configs of a topic for the dead letters of topics with these configs. It follows the defaults if it can."""
    wanted = {CLEANUP: "delete"}
    for source in sources:
        own = {name: config.value for name, config in source.items() if config.value and not config.is_default}
        wanted |= {name: value for name, value in NO_UPLOADS.items() if own.get(name, "").lower() == value}

        limits = {name: _limit_of(own[name]) for name in USUAL_DEFAULTS if name in own}
        if MAX_MESSAGE in limits:
            limits[MAX_MESSAGE] = min(limits[MAX_MESSAGE] + HEADERS_BYTES, MAX_INT32)
        if CLEANUP in source and "delete" not in (source[CLEANUP].value or ""):
            limits[RETENTION] = limits[RETENTION_BYTES] = math.inf

        for name, limit in limits.items():
            if limit > _limit_of(wanted.get(name) or defaults[name]):
                wanted[name] = "-1" if limit == math.inf else str(limit)
    return wanted


def _limit_of(value: str) -> float:
    return int(value) if int(value) >= 0 else math.inf


async def create_if_missing(
    cluster: Cluster, topic: str, sources: Collection[str], timeout_s: float, *, is_final: bool
) -> None:
    """Raises a ClientError after the timeout. A refusal is only logged, since the broker may still auto-create it.

    ``is_final`` says that its records get no further attempts.
    """
    backoff = RequestBackoff(timeout_s)
    while True:
        try:
            return await _create_if_missing(cluster, topic, sources, is_final=is_final)
        except ClientError as error:
            if error.is_retriable:
                await backoff.wait(f"creating topic {topic}", error)
                continue

            if not isinstance(error, BrokerError) or error.code != ErrorCode.TOPIC_ALREADY_EXISTS:
                log.warning("the dead-letter topic can't be created with the configs of its records: %s", error)
            return None


async def _create_if_missing(cluster: Cluster, topic: str, sources: Collection[str], *, is_final: bool) -> None:
    code = (await cluster.refresh([topic])).get(topic)
    if code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        return

    preview = await _ask_to_create(cluster, topic, {}, validate_only=True)
    defaults = USUAL_DEFAULTS | {config.name: config.value for config in preview.configs or () if config.value}
    configs = configs_for([await _describe(cluster, source, topic) for source in sorted(sources)], defaults)
    if is_final and HOLDS_DEAD_LETTERS in defaults:  # only WalrusMQ has it
        configs[HOLDS_DEAD_LETTERS] = "true"
    await _ask_to_create(cluster, topic, configs, validate_only=False)


async def _describe(cluster: Cluster, source: str, topic: str) -> dict[str, Config]:
    request = describe_request(TOPIC, source, [CLEANUP, *USUAL_DEFAULTS, *NO_UPLOADS])
    response = await cluster.ask(request)
    try:
        return configs_in(response, f"the configs of {source}")
    except BrokerError as error:
        log.warning("%s doesn't get the retention and the upload settings of %s: %s", topic, source, error)
        return {}


async def _ask_to_create(cluster: Cluster, name: str, configs: Mapping[str, str], *, validate_only: bool) -> Any:
    topic = CreatableTopic(name=name, num_partitions=CLUSTER_DEFAULT, replication_factor=CLUSTER_DEFAULT)
    topic.configs = [CreatableTopicConfig(name=key, value=value) for key, value in configs.items()]
    timeout_ms = int(cluster.request_timeout_s * 1000)
    request = CreateTopicsRequest(topics=[topic], timeout_ms=timeout_ms, validate_only=validate_only)

    what = f"creating topic {name}"
    result = the_one((await cluster.ask(request)).topics, what)
    if result.error_code == ErrorCode.NOT_CONTROLLER:  # a cluster with ZooKeeper
        result = the_one((await cluster.ask_node(cluster.metadata.controller_id, request)).topics, what)

    check(result.error_code, what, result.error_message)
    return result
