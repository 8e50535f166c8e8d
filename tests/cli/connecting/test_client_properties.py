"""Reading a client.properties, as Java and librdkafka write it and as people save it."""

import pytest

from walrusmq.cli.connecting.client_properties import read_client_properties
from walrusmq.runtime.text.saved_text import UnreadableText

MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"
PASSWORD = r"""p"a\s é#='"""
MEANT = {
    "security.protocol": "SASL_SSL",
    "sasl.username": "ada",
    "sasl.password": PASSWORD,
    "ssl.ca.location": "ca.pem",
}
JAVA = rf"""
! for Kafka's tools
security.protocol: SASL_SSL
acks=all
sasl.jaas.config = {MODULE} required \
    username='ada' \
    password="p\\"a\\\\s \u00e9#='";
ssl.truststore.type=PEM
ssl.truststore.location ca.pem
"""
LIBRDKAFKA = f"""
# for kcat
security.protocol=PLAINTEXT
security.protocol="SASL_SSL"  # the last one counts
SASL_USERNAME=ada
sasl.password={PASSWORD}
sasl.oauthbearer.method=default
ssl.ca.location=ca.pem
"""


def read_as_file(tmp_path, text, encoding="utf-8", newline="\n"):
    (tmp_path / "file").write_text(text, encoding, newline=newline)
    return read_client_properties(str(tmp_path / "file"))


@pytest.mark.parametrize("text", [JAVA, LIBRDKAFKA], ids=["java", "librdkafka"])
@pytest.mark.parametrize(("encoding", "newline"), [("utf-8", "\n"), ("utf-8-sig", " \r\n"), ("utf-16", "\r\n")])
def test_both_forms_mean_the_same(tmp_path, text, encoding, newline):
    assert read_as_file(tmp_path, text.replace("\n", newline), encoding) == MEANT


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("acks=all", "no property that says how to connect"),
        ('{"sasl.password": "secret"}', "line 1 isn't name=value"),
        ("\nsasl.pasword=secret", "line 2 .* did you mean sasl.password"),
        (f'sasl.jaas.config={MODULE} required username="a" password=“secret”;', "straight quotes"),
        (f'sasl.jaas.config={MODULE} required username="a" password="secret;', "must look like"),
        (f'sasl.jaas.config={MODULE} required\nusername="a" password="secret";', "on one line"),
        ("sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required;", "must be one of"),
        ("sasl.password=${file:/secret:password}", "placeholder"),
    ],
)
def test_a_mistake_is_named_and_no_value_is_repeated(tmp_path, text, complaint):
    with pytest.raises(UnreadableText, match=complaint) as raised:
        read_as_file(tmp_path, text)
    assert "secret" not in str(raised.value)


@pytest.mark.parametrize(("user", "password"), [('"ada"', "secret"), ("ada", '"secret"')])
def test_quotes_belong_to_a_password_unless_the_name_has_them_too(tmp_path, user, password):
    found = read_as_file(tmp_path, f'sasl.username={user}\nsasl.password="secret"')
    assert found == {"sasl.username": "ada", "sasl.password": password}
