"""Changing and describing users: Kafka's errors, snapshots, and other nodes."""

import logging

import pytest
from support.nodes.embedded import Wire, running_node
from support.nodes.logins import PASSWORD, log_in, node_with_logins
from support.waiting import until

from walrusmq.broker.metadata.image import ClusterImage
from walrusmq.broker.metadata.users import DeleteCredential, Users
from walrusmq.protocol.errors import ErrorCode, NotController
from walrusmq.protocol.messages.alter_user_scram_credentials import (
    AlterUserScramCredentialsRequest,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from walrusmq.protocol.messages.describe_user_scram_credentials import DescribeUserScramCredentialsRequest, UserName
from walrusmq.protocol.scram import Credential, ScramMechanism
from walrusmq.runtime.timing.time_slicer import run_to_end


def upsertion(name, **given):
    usual = {"mechanism": 1, "iterations": 4096, "salt": b"salt", "salted_password": bytes(32)}
    return ScramCredentialUpsertion(name=name, **usual | given)


async def altered(wire, upsertions=(), deletions=()):
    deleted = [ScramCredentialDeletion(name=name, mechanism=mechanism) for name, mechanism in deletions]
    response = await wire.ask(AlterUserScramCredentialsRequest(upsertions=list(upsertions), deletions=deleted), 0)
    assert all(bool(each.error_message) == bool(each.error_code) for each in response.results)
    return {each.user: ErrorCode(each.error_code).name for each in response.results}


async def described(wire, *names):
    response = await wire.ask(DescribeUserScramCredentialsRequest(users=[UserName(name=each) for each in names]), 0)
    return {
        user.user: user.error_code or [(each.mechanism, each.iterations) for each in user.credential_infos]
        for user in response.results
    }


async def test_each_user_gets_its_own_outcome(tmp_path):
    async with running_node(tmp_path) as node, await Wire.to(node) as wire:
        wrong = {"few": {"iterations": 4095}, "many": {"iterations": 16_385}, "saltless": {"salt": b""}}
        wrong |= {"empty": {"salted_password": b""}, "": {}, "x" * 1001: {}}
        upsertions = [*(upsertion(name, **given) for name, given in wrong.items()), upsertion("md5", mechanism=0)]
        upsertions += [upsertion("ada"), upsertion("twice"), upsertion("twice")]
        assert await altered(wire, upsertions, [("nobody", 1)]) == {
            **dict.fromkeys(wrong, "UNACCEPTABLE_CREDENTIAL"),
            "md5": "UNSUPPORTED_SASL_MECHANISM",
            "ada": "NONE",
            "twice": "DUPLICATE_RESOURCE",
            "nobody": "RESOURCE_NOT_FOUND",
        }
        await altered(wire, [upsertion("ada", mechanism=2, iterations=8192, salted_password=bytes(64))])
        assert await described(wire) == {"ada": [(1, 4096), (2, 8192)]}
        assert await altered(wire, deletions=[("ada", 1)]) == {"ada": "NONE"}
        assert await described(wire, "ada", "twice") == {"ada": [(2, 8192)], "twice": ErrorCode.RESOURCE_NOT_FOUND}


async def test_a_snapshot_keeps_the_users_and_one_without_a_user_ends_its_sessions(tmp_path):
    async with node_with_logins(tmp_path) as node, await Wire.to(node) as wire:
        await log_in(wire, "SCRAM-SHA-256")
        copy, sha_256 = ClusterImage.restore(node.image.snapshot()), ScramMechanism.SHA_256
        assert copy.users.credential("ada", sha_256).has_password(PASSWORD)
        assert (
            copy.users.decoy("eve", sha_256) == node.image.users.decoy("eve", sha_256) != Users().decoy("eve", sha_256)
        )
        copy.apply(copy.applied_index + 1, DeleteCredential(name="ada", mechanism=sha_256))
        copy.applied_index = node.image.applied_index
        run_to_end(node.image.load_in_steps(copy.snapshot()))
        assert await wire.is_closed_by_peer()


@pytest.mark.slow
async def test_a_user_is_known_and_removed_on_all_nodes(tmp_path):
    async with node_with_logins(tmp_path / "1") as first:
        join = "{}:{}".format(*first.internal_address)
        async with node_with_logins(tmp_path / "2", join=join, first_user="intruder") as second:
            await until(lambda: second.image.users.by_name)
            assert list(second.image.users.by_name) == ["ada"]
            async with await Wire.to(first) as here, await Wire.to(second) as there:
                assert {(await log_in(wire, "SCRAM-SHA-256"))[-1].error_code for wire in (here, there)} == {0}
                assert await altered(here, deletions=[("ada", 1)]) == {"ada": "NONE"}
                assert await there.is_closed_by_peer()


def test_a_decoy_looks_like_the_salts_of_javas_tools():
    users, mechanism = Users(b"key"), ScramMechanism.SHA_512
    users.put("ada", Credential.of_salted(mechanism, 8192, b"1b2xq4m9z0c7v5n3l8k6j4h2g", bytes(64)))
    for name in "abcdefgh":
        decoy = users.decoy(name, mechanism)
        assert (decoy.iterations, decoy.salt.isalnum(), 22 < len(decoy.salt) <= 26) == (8192, True, True)


async def test_the_answer_waits_for_the_other_nodes_and_a_failed_change_is_reported(tmp_path, monkeypatch, caplog):
    caplog.set_level(logging.INFO, "walrusmq.audit")
    known_at_wait = []

    async def note_wait():
        known_at_wait.append(list(node.image.users.by_name))

    async def refuse(*_):
        raise NotController("no leader")

    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        with monkeypatch.context() as patch:
            patch.setattr(node.services.proposer, "others_have_applied", note_wait)
            assert await altered(wire, [upsertion("ada")]) == {"ada": "NONE"}
            assert known_at_wait == [["ada"]]

            patch.setattr(node.services.proposer, "propose", refuse)
            assert await altered(wire, [upsertion("bob")]) == {"bob": "NOT_CONTROLLER"}
    assert ("of user ada" in caplog.text, "of user bob" in caplog.text) == (True, False)


async def test_a_user_that_is_named_twice_and_a_request_over_the_limit_change_nothing(tmp_path, monkeypatch):
    monkeypatch.setattr("walrusmq.broker.handlers.alter_user_scram_credentials.MAX_CHANGES", 2)
    async with running_node(tmp_path, fsync="never") as node, await Wire.to(node) as wire:
        assert await altered(wire, [upsertion("a"), upsertion("b")]) == dict.fromkeys("ab", "NONE")
        before = node.image.applied_index

        assert await altered(wire, map(upsertion, "cd"), [("a", 1)]) == dict.fromkeys("acd", "POLICY_VIOLATION")
        assert await altered(wire, [upsertion("a", mechanism=2)], [("a", 1)]) == {"a": "DUPLICATE_RESOURCE"}
        assert await altered(wire, [upsertion("a", salt=b""), upsertion("a")]) == {"a": "UNACCEPTABLE_CREDENTIAL"}
        assert await altered(wire, deletions=[("a", 2)]) == {"a": "RESOURCE_NOT_FOUND"}
        assert node.image.applied_index == before

        assert await described(wire, "a", "a") == {"a": ErrorCode.DUPLICATE_RESOURCE}
        assert await described(wire, "b") == {"b": [(1, 4096)]}


async def test_a_client_without_the_right_gets_a_refusal_for_each_user(tmp_path):
    async with running_node(tmp_path, fsync="never", authorizer="standard") as node, await Wire.to(node) as wire:
        assert await altered(wire, [upsertion("a")], [("b", 1)]) == dict.fromkeys("ab", "CLUSTER_AUTHORIZATION_FAILED")
