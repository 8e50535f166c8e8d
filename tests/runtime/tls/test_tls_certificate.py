"""Names and dates of certificates. The expected names are those that Java's X500Principal gives."""

import ssl

import pytest
from cryptography import x509
from hypothesis import given
from hypothesis import strategies as st
from support.nodes.tls import issue

from walrusmq.certificates import make_certificates
from walrusmq.runtime.tls.certificate import host_names, read_certificate

SUBJECTS = [
    ("CN=alice,OU=shop,O=Example,L=Kiel,ST=SH,C=DE", None),
    ("UID=7,DC=example,DC=org", None),
    (r"CN=Smith\, J\+J \<x\>\;\"\\,O=Öl 海", None),
    ("CN=a=b#c", r"CN=a\=b\#c"),
    (r"CN=\ a b\ ", None),
    ("CN=a+OU=b,O=c", None),
    ("1.2.840.113549.1.9.1=a@b.c,CN=x", "1.2.840.113549.1.9.1=#16056140622e63,CN=x"),
]


@pytest.fixture(scope="module")
def made(tmp_path_factory):
    return make_certificates(tmp_path_factory.mktemp("tls"), ["kafka.example.org", "10.0.0.1", "::1"])


def der_of(pair):
    return ssl.PEM_cert_to_DER_cert(pair.certificate.read_text())


@pytest.mark.parametrize(("subject", "expected"), SUBJECTS)
def test_a_subject_reads_as_in_kafka(made, subject, expected):
    assert read_certificate(der_of(issue(made, "a", subject=subject))).subject == (expected or subject)


@pytest.mark.parametrize("days", [1, 20_000], ids=["two digits for the year", "four"])
def test_dates_and_hosts_are_those_of_the_certificate(made, days):
    der = der_of(issue(made, "a", days=(-1, days)))
    ours, theirs = read_certificate(der), x509.load_der_x509_certificate(der)
    assert ours.not_before_s == theirs.not_valid_before_utc.timestamp()
    assert ours.not_after_s == theirs.not_valid_after_utc.timestamp()
    assert host_names(der_of(made.node)) == ["kafka.example.org", "10.0.0.1", "::1"]


@given(at=st.integers(0, 400), size=st.integers(0, 3), replacement=st.binary(max_size=3))
def test_a_damaged_certificate_gives_a_value_or_a_value_error(made, at, size, replacement):
    der = der_of(made.node)
    for read in (read_certificate, host_names):
        try:
            assert read(der[:at] + replacement + der[at + size :]) is not None
        except ValueError as error:
            assert "can't be read" in str(error)  # noqa: PT017
