"""What ``walrusmq node set`` would do that its user may not mean."""

from walrusmq.broker.settings import SETTINGS
from walrusmq.broker.settings.sources import KAFKAS_NAMES, MS_PER_UNIT
from walrusmq.cli.output.configs import OF_TOPIC, SET_FOR_ALL, source_text
from walrusmq.cli.parsing.commands import MAX_LISTED, in_brokers_words
from walrusmq.cli.parsing.doubts import Doubts
from walrusmq.cli.topics.losses import KEEPS_ALL, Change, warn_of_losses
from walrusmq.cli.topics.setting_effects import DELETING_CONFIGS
from walrusmq.client.admin.admin import Admin
from walrusmq.client.admin.node_reports import describe_walrusmq
from walrusmq.client.admin.topic_reports import find_settings
from walrusmq.client.configs import BROKER, TOPIC
from walrusmq.client.errors import BrokerError
from walrusmq.protocol.error_codes import ErrorCode

CONFIG_OF = {f"log.{name}": name for name in DELETING_CONFIGS}
"""The settings that delete the records of all topics without a value of their own."""


async def warn_of_change(admin: Admin, given_name: str, value: str | None, doubts: Doubts) -> None:
    """Warn of the stored records that a value would delete. None is a reset, which may bring back a forgotten value."""
    name = KAFKAS_NAMES.get(given_name, given_name)
    if value is None:
        with in_brokers_words():
            cluster = await describe_walrusmq(admin, with_settings=True)
        for note in cluster.unstated_values:
            if f"a reset of {name} " in note.what:
                doubts.add(f"{note.what}: {note.advice}")

    if name not in CONFIG_OF:
        return
    if value is None:
        value = await _value_after_reset(admin, name)
    elif given_name in MS_PER_UNIT and value.isdecimal():
        value = str(int(value) * MS_PER_UNIT[given_name])
    await _warn_of_topics(admin, CONFIG_OF[name], value, doubts)


async def _value_after_reset(admin: Admin, name: str) -> str:
    """All nodes have one value of such a setting, so any node can tell."""
    node_id = (await admin.describe_cluster()).nodes[0].node_id
    (config,) = (each for each in await find_settings(admin, BROKER, str(node_id), node_id) if each.name == name)

    values = (synonym.value for synonym in config.synonyms if source_text(synonym.source) != SET_FOR_ALL)
    return next(values, None) or SETTINGS[name].render(SETTINGS[name].default) or ""


async def _warn_of_topics(admin: Admin, config_name: str, value: str, doubts: Doubts) -> None:
    for topic in await admin.describe_topics():
        if len(doubts.warnings) >= MAX_LISTED:
            doubts.add("more topics may be affected")
            return

        try:
            configs = await find_settings(admin, TOPIC, topic.name)
        except BrokerError as error:
            if error.code not in (ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
                raise
            configs = []

        if not any(each.name == config_name and source_text(each.source) == OF_TOPIC for each in configs):
            before = {each.name: each.value for each in configs if each.value is not None} or KEEPS_ALL
            await warn_of_losses(admin, Change(topic, before, {**before, config_name: value}), doubts)
