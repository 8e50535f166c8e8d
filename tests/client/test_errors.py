"""The texts and the fields of the clients' errors, and the checks that raise them."""

import pytest

from walrusmq.client import BrokerError, ConnectError, NotAcknowledged, WrongHandler
from walrusmq.client.errors import check_offset, none_reached, the_one
from walrusmq.client.threads.user_threads import call_in_thread


@pytest.mark.parametrize(
    ("code", "message", "text", "known_code", "is_retriable"),
    [
        (3, None, "x: UNKNOWN_TOPIC_OR_PARTITION (create it with Admin.create_topic)", 3, True),
        (3, "why", "x: UNKNOWN_TOPIC_OR_PARTITION (why)", 3, True),
        (44, "", "x: POLICY_VIOLATION", 44, False),
        (9999, None, "x: error 9999", -1, False),
    ],
)
def test_a_refusal_has_the_brokers_explanation_or_else_a_hint(code, message, text, known_code, is_retriable):
    error = BrokerError(code, "x", message)
    assert (str(error), error.code, error.is_retriable) == (text, known_code, is_retriable)
    assert (error.what, error.message) == ("x", message)


@pytest.mark.parametrize(("reason", "is_retriable"), [("login", False), ("version", False), ("refused", True)])
def test_addresses_share_their_message_and_the_first_problem_decides_about_a_retry(reason, is_retriable):
    others = [("b", "slow"), ("c", "no"), ("", "no")]
    error = none_reached([ConnectError(reason, "a", "no"), *(ConnectError("timeout", *each) for each in others)])
    assert str(error) == "no broker can be reached: a, c: no; b: slow"
    assert (error.reason, error.address, error.is_retriable) == (reason, "", is_retriable)


@pytest.mark.parametrize(("count", "more"), [(1, ""), (2, " (and 1 more failure)")])
def test_the_first_failed_acknowledgement_is_named_and_the_others_are_counted(count, more):
    error = NotAcknowledged([("t", 1, 2, "accept", "why")], count)
    assert (str(error), error.count) == (f"couldn't accept t-1 at offset 2, which may come again{more}: why", count)


def test_an_offset_fits_eight_bytes_and_a_request_about_one_thing_has_one_result():
    assert (check_offset(0), check_offset(2**63 - 1), the_one([5], "x")) == (None, None, 5)
    for offset in (-1, 2**63, 1.0):
        with pytest.raises(ValueError, match=f"not {offset}$"):
            check_offset(offset)
    for results in ([], [5, 6]):
        with pytest.raises(BrokerError, match=f"^x: UNKNOWN_SERVER_ERROR .the broker sent {len(results)} results"):
            the_one(results, "x")


async def awaits(_):
    pass


def yields(_):
    yield


async def awaits_and_yields(_):
    yield


@pytest.mark.parametrize(
    ("handler", "kind", "text"),
    [
        (awaits, WrongHandler, "can't await"),
        (yields, WrongHandler, "with yield"),
        (awaits_and_yields, WrongHandler, "with yield"),
        (next, RuntimeError, "raised StopIteration"),
    ],
)
def test_a_handler_in_a_thread_must_do_its_work_when_it_is_called(handler, kind, text):
    with pytest.raises(kind, match=text):
        call_in_thread(handler, iter(()))
