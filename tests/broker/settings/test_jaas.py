"""JAAS text and lists of users are read exactly, or refused."""

import pytest

from walrusmq.broker.settings import SettingError, Settings
from walrusmq.kafka_images.settings.jaas import read_modules, read_user_lists
from walrusmq.runtime.text.saved_text import UnreadableText

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
OAUTH = "org.apache.kafka.common.security.oauthbearer"
SECTION = f'KafkaServer {{ {PLAIN} user_ann="hunter2"; }};\n'
SASL = {"WALRUS_KAFKA_VARIABLES": "true", "KAFKA_LISTENERS": "SASL_PLAINTEXT://:9092"}
TOKENS = SASL | {"KAFKA_SASL_ENABLED_MECHANISMS": "OAUTHBEARER"}
OF_LISTENER = "KAFKA_LISTENER_NAME_SASL__PLAINTEXT_OAUTHBEARER_SASL_"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "is empty"),
        (SECTION + SECTION, "two sections"),
        (SECTION + SECTION.replace("KafkaServer", "kafkaserver"), "two sections"),
        (SECTION.replace("};", ""), "doesn't end with"),
        (SECTION.replace('";', '"'), "semicolon"),
        (SECTION.replace("user_ann", "\n# user_ann"), "comments begin with //"),
        (SECTION.replace('";', '" user_ann="other";'), "twice"),
        (SECTION.replace('";', '"; user_bob="hunter2";'), "end it with one ;"),
        (SECTION.replace("hunter2", "hunter2\n"), "straight quotes"),
        (SECTION.replace("hunter2", ""), "straight quotes"),
        (SECTION + "/* hunter2", "comment that doesn't end"),
        (f'{PLAIN} user_ann="hunter2";', "must consist of sections"),
    ],
)
def test_a_jaas_file_that_could_be_misread_stops_the_start(text, reason, tmp_path):
    (tmp_path / "jaas.conf").write_text(text)
    with pytest.raises(SettingError, match=reason) as error:
        Settings.load({}, SASL | {"KAFKA_OPTS": f"-Djava.security.auth.login.config={tmp_path}/jaas.conf"})
    assert "hunter2" not in str(error.value)


def test_escapes_mean_what_they_do_in_java():
    (module,) = read_modules(rf"""{PLAIN} user_a="x\"y\\z\101\u0041" "user_b c"='it\'s';""")
    assert module.options == {"user_a": 'x"y\\zAu0041', "user_b c": "it's"}


@pytest.mark.parametrize(
    ("users", "passwords"),
    [("a,b", '"1,2"'), ("a,b", "'1','2'"), ("[a,b]", "1,2"), ("a,b", "[1,2]"), ("a,a", "1,2"), ("a,b", "1,,2")],
)
def test_lists_that_could_be_misread_are_refused(users, passwords):
    assert read_user_lists('"a, b"', "1';2\r") == {"a": "1'", "b": "2"}
    with pytest.raises(UnreadableText):
        read_user_lists(users, passwords)


def test_checks_of_tokens_among_the_options_are_refused_but_kafkas_own_validator_is_taken():
    module = f'{OAUTH}.OAuthBearerLoginModule required clientId="broker"'
    handler = {f"{OF_LISTENER}SERVER_CALLBACK_HANDLER_CLASS": f"{OAUTH}.OAuthBearerValidatorCallbackHandler"}
    assert Settings.load({}, TOKENS | handler | {f"{OF_LISTENER}JAAS_CONFIG": f"{module};"}).has_logins
    with pytest.raises(SettingError, match="may check tokens"):
        Settings.load({}, TOKENS | {f"{OF_LISTENER}JAAS_CONFIG": f'{module} oauth.custom.claim.check="x";'})


def test_an_error_ends_before_a_password_that_has_slipped_onto_its_line():
    with pytest.raises(SettingError, match="listeners is") as error:
        Settings.load({"listeners": f'SASL_SSL://:9092 {PLAIN} user_ann="hunter2";'})
    assert "hunter2" not in str(error.value)
