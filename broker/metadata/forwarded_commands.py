"""The controller's validation of commands that other nodes forward.

Each node validates its own clients' requests. But every node applies a logged command, and replays it at startup, so
the controller doesn't take it on trust.
"""

from collections.abc import Callable

from walrusmq.broker.metadata.command_encoding import decode_command
from walrusmq.broker.metadata.commands import CreatePartitions, CreateTopic, NamedValue, ResourceType, SetConfigs
from walrusmq.broker.metadata.topics import MAX_PARTITIONS_PER_REQUEST, validate_topic_name
from walrusmq.broker.settings import client_metrics, group_configs
from walrusmq.broker.settings.topic_configs import validate
from walrusmq.protocol.errors import PolicyViolation


def check_forwarded(payload: bytes, feature_level: int) -> None:
    """Raise a KafkaError if the command is refused: UnreadableCommand, InvalidTopic, InvalidConfig …"""
    match decode_command(payload, feature_level):
        case CreateTopic(name=name, partitions=partitions, configs=configs):
            validate_topic_name(name)
            _check_count(len(partitions))
            _check_configs(configs)
        case CreatePartitions(partitions=partitions):
            _check_count(len(partitions))
        case SetConfigs(resource_type=ResourceType.TOPIC, configs=configs):
            _check_configs(configs)
        case SetConfigs(resource_type=ResourceType.GROUP, configs=configs):
            _check_configs(configs, group_configs.validate)
        case SetConfigs(resource_type=ResourceType.CLIENT_METRICS, configs=configs):
            _check_configs(configs, client_metrics.validate)


def _check_count(partitions: int) -> None:
    if partitions > MAX_PARTITIONS_PER_REQUEST:
        raise PolicyViolation(
            f"{partitions} partitions can't be created at once: {MAX_PARTITIONS_PER_REQUEST} are allowed"
        )


def _check_configs(configs: list[NamedValue], check: Callable[[str, str], None] = validate) -> None:
    for config in configs:
        if config.value is not None:
            check(config.name, config.value)
