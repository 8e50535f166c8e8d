"""The topics and users that the variables of Kafka's images list."""

import pytest
from support.nodes.bench import untimed

from walrusmq.broker.assembly.listed_topics import make_listed_topics
from walrusmq.broker.assembly.listed_users import FILE_NAME, remove_unlisted, set_listed
from walrusmq.broker.metadata.users import setting
from walrusmq.broker.settings import SettingError
from walrusmq.broker.settings.value_types import HiddenText
from walrusmq.protocol.errors import RequestTimedOut, ResourceNotFound, TopicAlreadyExists
from walrusmq.protocol.scram import Credential, ScramMechanism
from walrusmq.runtime.disk.files import OsFiles


async def test_each_listed_topic_is_created_once_with_the_replicas_that_the_cluster_can_give(bench):
    bench.build(nodes=2).create("old", 1)
    settings = bench.parts.settings
    usual = [(name, 1, 1, None) for name in ("old", "raced", "late")]
    settings.listed_topics = [*usual, ("one", 3, 1, "compact"), ("two", 1, 2, None), ("many", 1, 3, None)]
    bench.refusals = [TopicAlreadyExists(), RequestTimedOut("no leader")]

    diary = untimed(await bench.during(make_listed_topics(settings, bench.image, bench.parts.proposer)))
    assert [line for line in diary if line.startswith("ERROR")] == [
        "ERROR can't create the topic late, which KAFKA_CREATE_TOPICS lists: no leader"
    ]
    assert [command.name for command in bench.proposed] == ["raced", "late", "one", "two", "many"]

    one, two = (bench.image.topics_by_name[name] for name in ("one", "two"))
    assert (len(one.partitions), one.configs, two.configs) == (3, {"cleanup.policy": "compact"}, {})
    assert [len(bench.partition(name).open.members) for name in ("one", "two")] == [1, 2]
    assert "many" in bench.image.topics_by_name


async def start_with(bench, **passwords):
    parts = bench.parts
    parts.settings.listed_users = {name: HiddenText(text) for name, text in passwords.items()}
    for step in (remove_unlisted, set_listed):
        await step(parts.settings, bench.image, parts.proposer, OsFiles())
    return untimed(bench.diary())


async def test_a_listed_user_lasts_as_long_as_the_list_unless_its_password_was_changed_otherwise(bench):
    bench.build(nodes=1)
    assert await start_with(bench) == []
    assert not (bench.folder / FILE_NAME).exists()

    await start_with(bench, ann="a", bob="b", cy="c")
    assert await start_with(bench, ann="a", bob="b", cy="c") == []

    bench.apply(setting("cy", [Credential.of_password(mechanism, "mine") for mechanism in ScramMechanism]))
    assert [line for line in await start_with(bench, ann="new") if not line.startswith("propose")] == [
        "WARNING removed the password of 'bob', whom Kafka's settings no longer list",
        "INFO set the password of 'ann', whom Kafka's settings list",
        "WARNING users that Kafka's settings don't list can log in too, until `walrusmq users delete NAME`: 'cy'",
    ]
    assert sorted(bench.image.users.by_name) == ["ann", "cy"]
    assert [each.has_password("new") for each in bench.image.users.by_name["ann"].values()] == [True, True]

    bench.refusals = [ResourceNotFound(), ResourceNotFound()]
    assert (await start_with(bench))[2:] == [
        "WARNING removed the password of 'ann', whom Kafka's settings no longer list"
    ]


@pytest.mark.parametrize("content", ["[", "1"])
async def test_a_damaged_record_of_the_listed_users_stops_the_start(bench, content):
    bench.build(nodes=1)
    (bench.folder / FILE_NAME).write_text(content)

    with pytest.raises(SettingError, match="is damaged"):
        await start_with(bench)
