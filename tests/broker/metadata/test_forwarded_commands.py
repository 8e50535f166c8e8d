"""The controller refuses a forwarded command that no client's request could have led to."""

import pytest
from support.metadata.image_commands import create

from walrusmq.broker.metadata import forwarded_commands
from walrusmq.broker.metadata.command_encoding import encode_command
from walrusmq.broker.metadata.commands import FEATURE_LEVEL, CreatePartitions, NamedValue, ResourceType, SetConfigs
from walrusmq.protocol.errors import InvalidTopic, KafkaError, PolicyViolation


def check(command):
    forwarded_commands.check_forwarded(encode_command(command), FEATURE_LEVEL)


def test_a_new_topic_needs_a_valid_name_valid_configs_and_few_enough_partitions(monkeypatch):
    monkeypatch.setattr(forwarded_commands, "MAX_PARTITIONS_PER_REQUEST", 2)
    check(create(partitions=2, retention_ms="5"))
    check(CreatePartitions(partitions=create(partitions=2).partitions))

    misnamed = create()
    misnamed.name = "a b"
    for command, error, why in [
        (misnamed, InvalidTopic, "a b"),
        (create(retention_ms="soon"), KafkaError, "retention.ms"),
        (create(partitions=3), PolicyViolation, "3 partitions"),
        (CreatePartitions(partitions=create(partitions=3).partitions), PolicyViolation, "3 partitions"),
    ]:
        with pytest.raises(error, match=why):
            check(command)


@pytest.mark.parametrize(
    ("kind", "name"),
    [
        (ResourceType.TOPIC, "retention.ms"),
        (ResourceType.GROUP, "share.record.lock.duration.ms"),
        (ResourceType.CLIENT_METRICS, "interval.ms"),
    ],
)
def test_a_config_must_fit_its_kind_of_resource_unless_it_is_deleted(kind, name):
    check(
        SetConfigs(resource_type=kind, configs=[NamedValue(name="x", value=None), NamedValue(name=name, value="20000")])
    )

    with pytest.raises(KafkaError, match=name):
        check(SetConfigs(resource_type=kind, configs=[NamedValue(name=name, value="soon")]))
