"""The SASL mechanisms' messages: the examples of their RFCs, wrong ones, and random ones."""

import hmac
import random
from base64 import b64decode, b64encode

import pytest
from support.seeds import seeds

from walrusmq.broker.server.mechanisms import Refused, ScramExchange, read_bearer, read_plain
from walrusmq.protocol.scram import Credential, ScramMechanism

# RFC 7677, section 3
FIRST = b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO"
SERVER_NONCE = b"%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
CHALLENGE = b"r=rOprNGfwEbeRWgbNEkqO" + SERVER_NONCE + b",s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
FINAL = b"c=biws,r=rOprNGfwEbeRWgbNEkqO" + SERVER_NONCE + b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
SALT = b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
SHA_256 = ScramMechanism.SHA_256
PENCIL = Credential.of_salted(SHA_256, 4096, SALT, SHA_256.hash_password("pencil", SALT, 4096))
BEARER = b"n,a=ada,\x01host=example.com\x01auth=Bearer a.b-c_d==\x01\x01"


def scram(first=FIRST, final=FINAL, server_nonce=SERVER_NONCE):
    exchange = ScramExchange(first)
    exchange.challenge(PENCIL, server_nonce)
    return exchange.finish(final)


def test_scram_gives_the_messages_of_its_rfc():
    assert ScramExchange(FIRST).challenge(PENCIL, SERVER_NONCE) == CHALLENGE
    assert scram() == b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
    assert (PENCIL.has_password("pencil"), PENCIL.has_password("Pencil")) == (True, False)


def test_a_recorded_scram_login_cannot_be_replayed():
    with pytest.raises(Refused, match="wrong nonce"):
        scram(server_nonce=b"another")
    assert scram(final=FINAL.replace(SERVER_NONCE, b"another"), server_nonce=b"another") is None


def test_an_older_librdkafka_may_repeat_its_nonce_and_any_client_may_add_extensions():
    first = b"y,a=user," + FIRST[3:] + b",x=1"
    signed = b"c=%s,r=%s%s%s,y=2" % (b64encode(b"y,a=user,"), FIRST[12:], FIRST[12:], SERVER_NONCE)
    transcript = b",".join([FIRST[3:] + b",x=1", CHALLENGE, signed])
    client_key = hmac.digest(SHA_256.hash_password("pencil", SALT, 4096), b"Client Key", "sha256")
    signature = hmac.digest(PENCIL.stored_key, transcript, "sha256")
    proof = bytes(a ^ b for a, b in zip(client_key, signature, strict=True))

    assert scram(first, signed + b",p=" + b64encode(proof)) == b"v=" + b64encode(PENCIL.server_signature(transcript))


def test_names_are_unescaped_once():
    assert ScramExchange("y,a=a=2Cb=3D2Cé,n=a=2Cb=3D2Cé,r=x,other=1".encode()).name == "a,b=2Cé"
    assert read_plain("é\0é\0 pass,word=".encode()) == ("é", " pass,word=")
    assert read_bearer(BEARER) == ("ada", "a.b-c_d==")


@pytest.mark.parametrize(
    ("read", "message", "why"),
    [
        (read_plain, b"", "needs a name"),
        (read_plain, b"\0ada\0", "needs a name"),
        (read_plain, b"\0\0secret", "needs a name"),
        (read_plain, b"\0ada\0secret\0", "needs a name"),
        (read_plain, b"root\0ada\0secret", "authorization id"),
        (read_plain, b"\0ada\0secret\xff", "UTF-8"),
        (read_plain, b"\0ada\0" + b"secret" * 2000, "more than"),
        (ScramExchange, b"p=tls-unique,,n=ada,r=x", "channel binding"),
        (ScramExchange, b"n,a=root,n=ada,r=x", "authorization id"),
        (ScramExchange, b"n,,m=must,n=ada,r=x", "malformed"),
        (ScramExchange, b"n,,n=a=da,r=x", "malformed"),
        (ScramExchange, b"n,,n=ada,r=", "malformed"),
        (ScramExchange, b"n,,n=ada,r=x,tokenauth=true", "delegation tokens"),
        (lambda final: scram(final=final), FINAL.replace(b"biws", b"eSws"), "doesn't match"),
        (ScramExchange, b"n,,n=ada,r=x,TokenAuth=TRUE", "delegation tokens"),
        (ScramExchange, b"n,,n=ada,r=" + b"x" * 9000, "more than"),
        (lambda final: scram(final=final), FINAL + b"A" * 9000, "more than"),
        (lambda final: scram(final=final), FINAL + b"!", "malformed"),
        (read_bearer, BEARER + b"secret", "malformed"),
        (read_bearer, b"n,,\x01other=auth=Bearer secret\x01\x01", "malformed"),
        (read_bearer, b"\x01", "malformed"),
    ],
    ids=lambda value: value[:20] if isinstance(value, str) else "",
)
def test_a_wrong_message_is_refused_without_being_repeated(read, message, why):
    with pytest.raises(Refused, match=why) as raised:
        read(message)
    assert "secret" not in str(raised.value) + raised.value.logged


def mutated(message: bytes, chance: random.Random) -> bytes:
    changed = bytearray(message)
    pieces = [b",", b"=", b"\0", b"\x01", b"=2C", b"=3", b",p=", b",r=", b"a=", b"\xff", b"\n", b"n,,", b""]
    for _ in range(chance.randint(1, 3)):
        at = chance.randint(0, len(changed))
        piece = chance.choice([chance.choice(pieces), chance.randbytes(1), changed[chance.randint(0, at) : at]])
        changed[at : at + chance.choice([0, 0, 1, 1, 5, 200])] = piece * chance.choice([1, 1, 1, 2, 300])
    return bytes(changed)


@pytest.mark.parametrize("seed", seeds(2, 200))
def test_any_bytes_are_read_or_refused_and_no_changed_scram_message_gets_in(seed):
    chance, outcomes = random.Random(seed), set()
    for _ in range(1500):
        first, final = mutated(FIRST, chance), mutated(FINAL, chance)
        for name, attempt, message in (
            ("plain", read_plain, mutated(b"ada\0ada\0pencil", chance)),
            ("bearer", read_bearer, mutated(BEARER, chance)),
            ("first", scram, first),
            ("final", lambda message: scram(final=message), final),
        ):
            try:
                result = attempt(message)
            except Refused:
                outcomes.add((name, "refused"))
                continue
            outcomes.add((name, "read"))
            if result is not None and name in ("first", "final") and message not in (FIRST, FINAL):
                signed, _, proof = message.rpartition(b",p=")  # base64 can spell the same proof in several ways
                assert (signed, b64decode(proof)) == (FINAL[:-47], b64decode(FINAL[-44:]))
    assert len(outcomes) == 8
