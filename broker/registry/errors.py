"""The registry's refusals, with Confluent's codes. The HTTP status is a code's first three digits."""

from enum import IntEnum

from walrusmq._pickling import PicklableError


class Code(IntEnum):
    """The ``error_code`` of an answer."""

    BAD_REQUEST = 400
    FORBIDDEN = 40301
    NO_ROUTE = 404
    NO_SUBJECT = 40401
    NO_VERSION = 40402
    NO_SCHEMA = 40403
    SUBJECT_IS_DELETED = 40404
    SUBJECT_IS_NOT_DELETED = 40405
    VERSION_IS_DELETED = 40406
    VERSION_IS_NOT_DELETED = 40407
    NO_CONFIG = 40408
    NO_MODE = 40409
    WRONG_METHOD = 405
    INCOMPATIBLE = 409
    UNPROCESSABLE = 422
    INVALID_SCHEMA = 42201
    INVALID_VERSION = 42202
    INVALID_LEVEL = 42203
    INVALID_MODE = 42204
    NOT_PERMITTED = 42205
    IS_REFERRED_TO = 42206
    INVALID_SUBJECT = 42208
    TOO_LARGE = 42209
    INVALID_RULES = 42210
    STORE_FAILED = 50001
    TIMED_OUT = 50002
    FORWARDING_FAILED = 50003


class Refused(PicklableError):
    """A request is answered with an error."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code


def no_subject(subject: str) -> Refused:
    """The error for a missing subject. Clients match its wording, and that of `no_version`."""
    return Refused(Code.NO_SUBJECT, f"Subject '{subject}' not found.")


def no_version(number: int) -> Refused:
    return Refused(Code.NO_VERSION, f"Version {number} not found.")
