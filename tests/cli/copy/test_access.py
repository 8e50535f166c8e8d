"""``copy`` says what ACLs may hide from it, and copies or counts access rules, quotas and users."""

import pytest
from support.processes.copying import SMALL
from support.waiting import eventually

from walrusmq.blocking import Admin
from walrusmq.cli import main
from walrusmq.client import Acl
from walrusmq.testing import Broker

pytestmark = pytest.mark.medium

PASSWORD = "a long secret"
READING = [Acl.allow("mover", right, topic="t") for right in ("Read", "DescribeConfigs")]
EVERYTHING = [Acl.allow("mover", "All", **{kind: "*"}) for kind in ("topic", "group")]
EVERYTHING += [Acl.allow("mover", "All", cluster=True)]


@pytest.fixture
def copy(tmp_path, capsys):
    (tmp_path / "password").write_text(PASSWORD)

    def run(source, target, *words):
        for side, broker in (("from", source), ("to", target)):
            words += f"--{side}", broker.bootstrap_servers, f"--{side}-user", "mover"
            words += f"--{side}-password-file", str(tmp_path / "password")
        return main(["copy", *words]), "".join(reversed(capsys.readouterr()))

    return run


def secured(acls, *users):
    return Broker(users=dict.fromkeys(("mover", *users), PASSWORD), acls=acls, **SMALL)


@pytest.mark.parametrize(
    ("more", "words", "hidden"),
    [
        ([], ["t"], "groups"),
        ([], ["t", "--no-groups"], None),
        ([Acl.allow("mover", "Describe", cluster=True)], ["t"], None),
        ([], ["--all", "--no-groups"], "topics"),
        ([Acl.allow("mover", "Describe", topic="*")], ["t*", "--no-groups"], None),
    ],
)
def test_what_acls_may_hide_is_a_difference(copy, more, words, hidden):
    with secured(READING + more) as source, secured(EVERYTHING) as target:
        source.send("t", "a")
        code, said = copy(source, target, *words)
    assert (code, f"the source's ACLs may hide {hidden}" in said) == ((1, True) if hidden else (0, False)), said


def test_rules_and_quotas_are_counted_or_copied_and_users_are_named(copy):
    rules = [*EVERYTHING, Acl.allow("billing", "Read", topic="t"), Acl.deny("eve", "All", topic="*")]
    with (
        secured(rules, "billing", "unused") as source,
        secured(EVERYTHING, "eve") as target,
        Admin(**source.client_config("walrusmq", "mover")) as theirs,
        Admin(**target.client_config("walrusmq", "mover")) as ours,
    ):
        source.send("t", "a")
        theirs.alter_quotas({"producer_byte_rate": 1e6}, user="billing")

        code, said = copy(source, target, "t")
        assert (code, "the target lacks 2 ACLs and 1 quota of the source: --acls copies them" in said) == (0, True)
        assert "certificates or tokens: billing, unused\n" in said
        assert copy(source, target, "t", "--acls", "--check")[0] == 1

        assert copy(source, target, "t", "--acls")[0] == 0
        assert (ours.list_acls(), ours.list_quotas()) == (theirs.list_acls(), theirs.list_quotas())


def rules_of(broker):
    with Admin(broker.bootstrap_servers) as admin:
        return set(admin.list_acls())


class TestFollowing:
    @pytest.fixture
    def source(self):
        with Broker(authorizer="standard", allow_everyone_if_no_acl_found="true", **SMALL) as broker:
            yield broker

    @pytest.fixture
    def target(self):
        with Broker(authorizer="standard", allow_everyone_if_no_acl_found="true", **SMALL) as broker:
            yield broker

    @pytest.mark.slow
    def test_only_a_copied_rule_of_a_mirror_is_removed(self, source, target, copier):
        for topic in ("t1", "t2", "promoted"):
            source.send(topic, "a")
        own = Acl.allow("own", "Read", topic="t1")
        going = [Acl.allow("shop", "Read", topic="t1"), Acl.allow("shop", "Read", topic="t", prefixed=True)]
        staying = [Acl.allow("shop", "Read", topic=name) for name in ("promoted", "unknown", "*", "secret")]
        staying += [Acl.allow("shop", "Read", group="t1"), own]
        ours = Acl.allow("ANONYMOUS", "All", topic="*"), Acl.allow("ANONYMOUS", "All", group="*")
        ours += (Acl.deny("ANONYMOUS", "DescribeConfigs", topic="secret"),)

        with Admin(source.bootstrap_servers) as admin, Admin(target.bootstrap_servers) as other:
            admin.create_acls([*ours, *going, *staying])
            other.create_topic("secret")
            other.create_acls([own, *ours])
            follower = copier.follow("--all", "--acls")
            eventually(lambda: rules_of(target) == rules_of(source))
            assert copier("promoted", "--promote")[0] == 0
            admin.delete_acls([*going, *staying])

        follower.says("the target keeps")
        eventually(lambda: rules_of(target).isdisjoint(going))
        assert rules_of(target) == {*ours, *staying}

    @pytest.mark.slow
    def test_rules_that_can_no_longer_be_read_stay(self, source, target, copier):
        source.send("t", "a")
        rule = Acl.allow("ANONYMOUS", "All", topic="t")
        with Admin(source.bootstrap_servers) as admin:
            admin.create_acls([rule])
            follower = copier.follow("t", "--acls")
            eventually(lambda: rules_of(target) == {rule})
            admin.create_acls([Acl.allow("admin", "All", cluster=True)])

        follower.says("the source's ACLs can't be read")
        follower.interrupt()
        assert rules_of(target) == {rule}
