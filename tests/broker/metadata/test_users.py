"""The commands that change users, and the decoys that hide which users exist."""

from dataclasses import replace

import pytest
from support.metadata.image_commands import Applied

from walrusmq.broker.metadata import users
from walrusmq.broker.metadata.users import (
    MAX_NAME_CHARACTERS,
    MAX_SALT_BYTES,
    DeleteCredential,
    ScramParameters,
    setting,
)
from walrusmq.protocol.errors import (
    DuplicateResource,
    PolicyViolation,
    ResourceNotFound,
    UnacceptableCredential,
    UnsupportedSaslMechanism,
)
from walrusmq.protocol.scram import MAX_ITERATIONS, MIN_ITERATIONS, SALT_BYTES, Credential, ScramMechanism

SHORT = Credential(ScramMechanism.SHA_256, MIN_ITERATIONS, b"s", bytes(32), bytes(32))
LONG = Credential(ScramMechanism.SHA_512, MAX_ITERATIONS, bytes(MAX_SALT_BYTES), bytes(64), bytes(64))


@pytest.mark.parametrize(
    ("name", "changes", "error", "why"),
    [
        ("", {}, UnacceptableCredential, "must not be empty"),
        ("n" * (MAX_NAME_CHARACTERS + 1), {}, UnacceptableCredential, "name has at most"),
        ("n", {"mechanism": 3}, UnsupportedSaslMechanism, "Unknown"),
        ("n", {"iterations": MIN_ITERATIONS - 1}, UnacceptableCredential, "Too few"),
        ("n", {"iterations": MAX_ITERATIONS + 1}, UnacceptableCredential, "Too many"),
        ("n", {"salt": b""}, UnacceptableCredential, "a salt has"),
        ("n", {"salt": bytes(MAX_SALT_BYTES + 1)}, UnacceptableCredential, "a salt has"),
        ("n", {"stored_key": bytes(64)}, UnacceptableCredential, "has 32 bytes"),
        ("n", {"server_key": b""}, UnacceptableCredential, "has 32 bytes"),
    ],
    ids=lambda value: value[:20] if isinstance(value, str) else None,
)
def test_one_unfit_credential_refuses_the_whole_command(name, changes, error, why):
    applied = Applied()
    with pytest.raises(error, match=why):
        applied.apply(setting(name, [LONG, replace(SHORT, **changes)]))
    assert applied.image.users.by_name == {}


def test_a_full_cluster_takes_new_passwords_and_a_user_goes_with_the_last_one(monkeypatch):
    monkeypatch.setattr(users, "MAX_USERS", 1)
    name = "n" * MAX_NAME_CHARACTERS
    first = setting(name, [SHORT, LONG], is_first=True)
    applied = Applied(first, setting(name, [SHORT]))
    known = applied.image.users
    assert (known.credentials(name), known.decoy_key) == ([LONG, SHORT], first.decoy_key)

    for command, error in [
        (first, DuplicateResource),
        (setting("other", [SHORT]), PolicyViolation),
        (DeleteCredential(name="other", mechanism=1), ResourceNotFound),
    ]:
        with pytest.raises(error):
            applied.apply(command)

    for mechanism, left in ((1, {name: {2: LONG}}), (2, {})):
        applied.apply(DeleteCredential(name=name, mechanism=mechanism))
        assert known.by_name == left


def test_decoys_look_like_the_present_credentials_and_differ_by_name_and_by_cluster():
    def shapes():
        return {ScramParameters.of(known.decoy(f"user-{number}", SHORT.mechanism)) for number in range(20)}

    known = users.Users(b"key")
    assert shapes() == {(MIN_ITERATIONS, SALT_BYTES)}

    for name in ("a", "b"):
        known.put(name, replace(SHORT, iterations=5000, salt=b"0123456789abcdefghijklmnop"))
    known.put("c", SHORT)
    known.put("d", LONG)
    known.remove("a", SHORT.mechanism)
    assert shapes() == {(5000, 0), (MIN_ITERATIONS, 1)}

    known.put("b", SHORT)
    assert shapes() == {(MIN_ITERATIONS, 1)}

    decoys = [
        users.Users(key).decoy(name, SHORT.mechanism)
        for key, name in [(b"1", "a"), (b"1", "a"), (b"1", "b"), (b"2", "a")]
    ]
    assert (decoys[0], len({each.salt for each in decoys})) == (decoys[1], 3)
