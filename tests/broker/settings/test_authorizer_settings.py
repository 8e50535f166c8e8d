"""The settings of the authorizer."""

from logging import INFO

import pytest
from support.nodes.embedded import running_node

from walrusmq.broker.settings import Settings
from walrusmq.broker.settings.sources import SettingError


def test_kafkas_class_name_turns_the_authorizer_on_and_an_empty_one_never_turns_it_off() -> None:
    variable = {"WALRUS_AUTHORIZER_CLASS_NAME": "org.apache.kafka.metadata.authorizer.StandardAuthorizer"}
    assert Settings.load({"authorizer.class.name": ""}, variable).authorizer == "standard"
    assert Settings.load({"authorizer.class.name": ""}).authorizer == "none"


@pytest.mark.parametrize("text", ["admin", "User:a,User:b", "User:a;b", "User:", "user:a", "User:a;User: b", "Group:a"])
def test_super_users_that_would_match_nobody_are_refused(text: str) -> None:
    with pytest.raises(SettingError, match="separated by semicolons"):
        Settings.load({"super.users": text})


@pytest.mark.parametrize("name", ["a\udcffb", "a\0b", "a\nb"])
def test_a_first_user_that_could_not_log_in_is_refused(name: str) -> None:
    with pytest.raises(SettingError, match="printable"):
        Settings.load({"first.user": name})


@pytest.mark.parametrize(
    ("given", "warning"),
    [
        ({"authorizer": "none", "super_users": "User:ada"}, None),
        ({"authorizer": "standard"}, "nobody may do anything"),
        ({"authorizer": "standard", "super_users": "User:ada"}, None),
        ({}, None),
    ],
)
async def test_a_node_whose_acls_lock_everybody_out_says_so(tmp_path, caplog, given, warning) -> None:
    async with running_node(tmp_path, fsync="never", **given):
        lines = [each.message for each in caplog.records if each.name == "walrusmq.logins" and each.levelno > INFO]
    assert [warning in line for line in lines] == ([True] if warning else [])
