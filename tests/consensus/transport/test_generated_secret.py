"""The secret that a node makes for itself: its file, whose files it trusts, and when it begins to require proofs."""

import os
import stat
from itertools import product
from pathlib import Path

import pytest

from walrusmq.consensus.transport import generated_secret
from walrusmq.consensus.transport.generated_secret import SECRET_NAME, GeneratedSecret
from walrusmq.consensus.transport.secret import Role, Secret
from walrusmq.runtime.disk.whole_files import UNFINISHED

NONCE = bytes(32)


def secret_in(folder, *, is_protected=True):
    folder.mkdir(exist_ok=True)
    return GeneratedSecret(str(folder), is_protected=is_protected)


def are_same(one, other):
    return one.fingerprint(NONCE) == other.fingerprint(NONCE)


def reads(dialer, acceptor, path=None, *, is_joining=False):
    found = dialer.of_acceptor(path or acceptor.path, acceptor.fingerprint(NONCE), NONCE, is_joining=is_joining)
    return are_same(found, acceptor)


def test_a_secret_survives_restarts_until_it_is_replaced_or_damaged(tmp_path, caplog):
    first, other = secret_in(tmp_path), secret_in(tmp_path / "other")
    assert are_same(secret_in(tmp_path), Secret(Path(first.path).read_text().strip()))
    assert are_same(secret_in(tmp_path), first)

    Path(first.path + UNFINISHED).write_text("left by a crash")
    first.adopt(other)
    assert are_same(first, other)
    assert are_same(secret_in(tmp_path), other)

    Path(first.path).write_text(Path(first.path).read_text() + "\n")
    assert not are_same(secret_in(tmp_path), other)
    assert not caplog.records


@pytest.mark.posix("it tests modes and owners")
def test_a_dialer_trusts_only_a_private_file_of_the_right_name(tmp_path):
    dialer, acceptor = secret_in(tmp_path / "1"), secret_in(tmp_path / "2")
    assert reads(dialer, acceptor)
    assert dialer.of_acceptor(None, b"", NONCE, is_joining=False) is dialer
    assert dialer.of_acceptor(acceptor.path, dialer.fingerprint(NONCE), NONCE, is_joining=False) is dialer

    os.link(acceptor.path, tmp_path / "another name")
    (tmp_path / SECRET_NAME).mkdir(mode=0o700)
    for path in tmp_path / "another name", tmp_path / SECRET_NAME, tmp_path / "\0" / SECRET_NAME:
        assert not reads(dialer, acceptor, str(path))

    os.chmod(acceptor.path, 0o640)
    assert not reads(dialer, acceptor)

    assert are_same(secret_in(tmp_path / "2"), acceptor)
    assert stat.S_IMODE(os.stat(acceptor.path).st_mode) == 0o600


@pytest.mark.posix("it tests modes and owners")
@pytest.mark.parametrize(("is_protected", "was_called"), list(product([False, True], repeat=2)))
def test_another_users_file_serves_only_for_a_join_that_the_operator_has_asked_for(
    tmp_path, monkeypatch, is_protected, was_called
):
    dialer, acceptor = secret_in(tmp_path / "1", is_protected=is_protected), secret_in(tmp_path / "2")
    if was_called:
        dialer.distrust_other_users()

    monkeypatch.setattr(generated_secret.system, "user_id", lambda: os.geteuid() + 1)

    assert not reads(dialer, acceptor)
    assert reads(dialer, acceptor, is_joining=True) == (not (is_protected and was_called))


@pytest.mark.posix("it tests modes and owners")
def test_a_file_that_cannot_be_written_or_made_private_is_only_logged(tmp_path, monkeypatch, caplog):
    GeneratedSecret(str(tmp_path / "missing"), is_protected=True)
    assert ["can't write" in line for line in caplog.messages] == [True]

    monkeypatch.setattr(generated_secret.system, "user_id", lambda: os.geteuid() + 1)
    secret_in(tmp_path)
    assert "can't be made private" in caplog.messages[1]


def test_a_member_has_proven_the_secret_once_its_latest_hellos_in_both_roles_have(tmp_path):
    secret = secret_in(tmp_path)
    secret.record_hello(2, Role.DIALER, is_proven=True)
    assert secret.unproven({3, 2}) == [2, 3]

    secret.record_hello(2, Role.ACCEPTOR, is_proven=True)
    assert secret.unproven({3, 2}) == [3]

    secret.record_hello(2, Role.DIALER, is_proven=False)
    assert secret.unproven({2}) == [2]


def test_proofs_stay_required_through_restarts_until_the_node_is_unprotected(tmp_path):
    def exempted(secret):
        return secret.exempts(is_member=True), secret.exempts(is_member=False)

    secret = secret_in(tmp_path)
    assert exempted(secret) == (True, False)

    secret.require()
    assert exempted(secret) == exempted(secret_in(tmp_path)) == exempted(secret_in(tmp_path)) == (False, False)

    assert exempted(secret_in(tmp_path, is_protected=False)) == (True, True)
    assert exempted(secret_in(tmp_path)) == (True, False)
