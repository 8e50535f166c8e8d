"""The headers that a consumer adds to a record that it gives up, and that ``walrusmq redrive`` reads."""

from walrusmq.client.records import Record

ORIGIN = "dead-letter-topic"
GROUP = "dead-letter-group"
RETRY_AT = "dead-letter-retry-at"
"""When a copy in a retry topic gets its attempt, in ms since 1970. The last has `GIVEN_UP`."""
GIVEN_UP = "dead-letter-given-up"
MAX_ROUNDS = 20
"""How often one record is sent to a dead-letter topic. In a retry topic, the last copy is the record given up."""


def origins_of(record: Record) -> list[str]:
    """The topics in which a record has failed, in order."""
    return [(value or b"").decode(errors="replace") for name, value in record.headers if name == ORIGIN]


def latest_header(record: Record, wanted: str) -> bytes | None:
    """A header that the latest failure has added. Those of earlier failures are outdated."""
    for name, value in reversed(record.headers):
        if name == wanted:
            return value
        if name == ORIGIN:
            break
    return None
