"""From the settings to the rules for logins, the first user, and the warnings about settings that lock clients out."""

import stat
from dataclasses import asdict

import pytest
from support.nodes.embedded import running_node
from support.nodes.logins import Issuer, login_settings, node_with_logins

from walrusmq import Acl
from walrusmq.broker.assembly import logins
from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.node import Node
from walrusmq.broker.settings import SettingError, Settings
from walrusmq.broker.settings.value_types import HiddenText
from walrusmq.client import Admin
from walrusmq.client.configs import alter_request
from walrusmq.protocol.errors import DuplicateResource, RequestTimedOut, SaslAuthenticationFailed

NO_FIRST_USER = {"first_user": None, "first_password": None}
TOKENS = {"sasl_enabled_mechanisms": "OAUTHBEARER", "sasl_oauthbearer_jwks_endpoint_url": "file"}
ISSUER = {"sasl_oauthbearer_expected_issuer": "tests"}


def test_each_setting_becomes_its_rule(tmp_path):
    settings = login_settings(
        tmp_path,
        sasl_enabled_mechanisms="PLAIN",
        sasl_server_max_receive_size=5000,
        connection_failed_authentication_delay_ms=7,
        connections_max_reauth_ms=8,
    )
    assert asdict(logins.login_rules(settings)) == {
        "mechanisms": ("PLAIN",),
        "max_frame_bytes": 5000,
        "timeout_ms": 60_000,
        "closes_late_logins": True,
        "failure_delay_ms": 7,
        "session_ms": 8,
        "tokens": None,
    }


def test_no_frame_limit_is_too_small_for_a_login(tmp_path):
    rules = logins.login_rules(login_settings(tmp_path, sasl_server_max_receive_size=1))
    assert rules.max_frame_bytes == logins.LEAST_FRAME_BYTES


@pytest.mark.parametrize(
    ("changed", "enabled"), [("OAUTHBEARER,SCRAM-SHA-256", "SCRAM-SHA-256"), ("OAUTHBEARER", "PLAIN")]
)
def test_a_node_without_keys_offers_no_tokens_and_never_nothing(tmp_path, changed, enabled):
    settings = login_settings(tmp_path, sasl_enabled_mechanisms="PLAIN")
    settings.change({}, {"sasl.enabled.mechanisms": changed})
    assert logins.login_rules(settings).mechanisms == (enabled,)


async def test_a_node_without_logins_ignores_their_mechanisms(tmp_path):
    async with running_node(tmp_path, listeners="PLAINTEXT://127.0.0.1:0", sasl_enabled_mechanisms="GSSAPI") as node:
        assert node.services.logins is None


async def test_tokens_can_be_switched_off_and_on_again_at_run_time(tmp_path):
    issuer = Issuer(tmp_path)
    given = issuer.settings() | {"listeners": "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://localhost:0"}
    async with node_with_logins(tmp_path / "data", **given) as node, Admin(node.bootstrap_servers) as admin:
        for mechanism in ("PLAIN", "OAUTHBEARER"):
            await admin.ask(alter_request(4, "1", {"sasl.enabled.mechanisms": mechanism}))
            assert node.services.logins.rules.mechanisms == (mechanism,)
        assert await node.services.logins.check_token(issuer.token(), "here") == "User:ada"


@pytest.mark.parametrize(
    ("given", "complaint"),
    [
        ({"first_password": "\n"}, "first.password is empty"),
        ({"first_password_file": "file"}, "exactly one of"),
        ({"sasl_enabled_mechanisms": "PLAIN,GSSAPI"}, "must be a list of"),
        (TOKENS, r"set sasl.oauthbearer.expected.issuer: .* set sasl.oauthbearer.allow.unverified.issuer=true"),
        (TOKENS | ISSUER, r"expected.audience: .* set sasl.oauthbearer.allow.unverified.audience=true"),
        (TOKENS | ISSUER | {"sasl_oauthbearer_expected_audience": "shop"}, "oauth"),
    ],
)
async def test_a_start_is_refused_before_it_touches_the_folder(tmp_path, monkeypatch, given, complaint):
    monkeypatch.setattr(logins, "find_spec", lambda name: None if name == "jwt" else name)
    with pytest.raises(SettingError, match=f"{complaint}(?!bearer)"):
        await Node(login_settings(tmp_path / "data", **given)).start()
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize(("waived", "claim", "other"), [("issuer", "iss", "aud"), ("audience", "aud", "iss")])
async def test_a_token_may_name_any_issuer_or_audience_if_a_setting_says_so(tmp_path, waived, claim, other):
    issuer = Issuer(tmp_path)
    given = {f"sasl_oauthbearer_expected_{waived}": None, f"sasl_oauthbearer_allow_unverified_{waived}": True}
    async with node_with_logins(tmp_path / "data", **issuer.settings() | given) as node:
        for value in ("elsewhere", None):
            assert await node.services.logins.check_token(issuer.token(**{claim: value}), "here") == "User:ada"
        with pytest.raises(SaslAuthenticationFailed):
            await node.services.logins.check_token(issuer.token(**{other: "elsewhere"}), "here")


class Proposals(list):
    """Takes the place of the metadata log."""

    error = None

    async def propose(self, command):
        self.append(command)
        if self.error is not None:
            raise self.error


async def test_the_first_password_loses_its_line_ending(tmp_path):
    async with node_with_logins(tmp_path, first_password="secret \r\n") as node:
        assert [each.has_password("secret ") for each in node.image.users.credentials("ada")] == [True, True]


@pytest.mark.parametrize(("error", "levels"), [(DuplicateResource("taken"), []), (RequestTimedOut("late"), ["ERROR"])])
async def test_a_first_user_never_replaces_another_and_its_failure_stops_no_start(tmp_path, caplog, error, levels):
    proposals = Proposals()
    proposals.error = error
    await logins.make_first_user(login_settings(tmp_path), ClusterImage(), proposals)

    assert [command.is_first for command in proposals] == [True]
    assert [record.levelname for record in caplog.records] == levels


async def test_a_node_with_tokens_or_listed_users_does_not_say_that_nobody_can_log_in(tmp_path, caplog):
    with_tokens = login_settings(tmp_path, sasl_enabled_mechanisms="OAUTHBEARER", **NO_FIRST_USER)
    with_list = login_settings(tmp_path, **NO_FIRST_USER)
    with_list.listed_users = {"bob": HiddenText("listed")}

    for settings in (with_tokens, with_list):
        await logins.make_first_user(settings, ClusterImage(), Proposals())
    assert caplog.messages == []


def test_a_node_with_rules_or_an_open_default_does_not_say_that_nobody_may_do_anything(tmp_path, caplog):
    image = ClusterImage()
    logins.report_lockout(login_settings(tmp_path, authorizer="standard", allow_everyone_if_no_acl_found=True), image)

    image.acls.add(Acl.allow("a", "read", topic="t"))
    logins.report_lockout(login_settings(tmp_path, authorizer="standard"), image)
    assert caplog.messages == []


@pytest.mark.parametrize(("authorizer", "mode"), [("standard", 0o700), ("none", 0o755)])
def test_a_protected_node_hides_its_metadata_from_the_start(tmp_path, authorizer, mode):
    tmp_path.chmod(0o755)
    logins.hide_credentials(Settings.load({"authorizer": authorizer}, environ={}), ClusterImage(), str(tmp_path))
    assert stat.S_IMODE(tmp_path.stat().st_mode) == mode
