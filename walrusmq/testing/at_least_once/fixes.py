"""What a failed check tells a service that commits too early, depending on its client library."""

from typing import NamedTuple


class Fix(NamedTuple):
    """Advice, and the section of the manual that has the details."""

    advice: str
    link: str

    def __str__(self) -> str:
        return f"{self.advice}. See {self.link}"


KAFKA_GO = "kafka-go"
_RULE = "commit only when the output of all polled records is stored"
_IF_AUTOMATIC = f"{_RULE}. If commits are automatic,"
#: The libraries that the manual covers. A broker can't tell whether a commit timer is on.
LIBRARY_FIXES = {
    "FastStream": Fix(
        f"{_IF_AUTOMATIC} set ack_policy=AckPolicy.NACK_ON_ERROR", "docs/guides/at-least-once.md#faststream"
    ),
    "aiokafka": Fix(f"{_IF_AUTOMATIC} set enable_auto_commit=False", "docs/guides/at-least-once.md#aiokafka"),
    "kafka-python": Fix(f"{_IF_AUTOMATIC} set enable_auto_commit=False", "docs/guides/at-least-once.md#kafka-python"),
    "confluent-kafka": Fix(
        f"{_IF_AUTOMATIC} set enable.auto.commit=false", "docs/guides/at-least-once.md#confluent-kafka"
    ),
    KAFKA_GO: Fix(
        f"{_RULE}. ReadMessage commits at once, so call FetchMessage, store the result, and call CommitMessages",
        "docs/guides/at-least-once.md#other-libraries",
    ),
}
START_AT_EARLIEST = Fix("set auto.offset.reset to earliest", "docs/guides/at-least-once.md#fix-your-service")
COMMIT_WHOLE_BATCHES = Fix(
    "commit after the whole batch: a commit covers all earlier records, and without offsets all that were polled",
    "docs/guides/at-least-once.md#fix-your-service",
)


def library_of(client_id: str, software: str) -> str:
    """The name of a client's library. Empty if the client doesn't tell."""
    if client_id.endswith("(github.com/segmentio/kafka-go)"):  # its DefaultClientID
        return KAFKA_GO
    for library in LIBRARY_FIXES:
        if client_id.startswith(library.lower()) or software.startswith(library.lower()):
            return library
    return software


def early_commit_fix(library: str, *, is_share_group: bool, is_transactional: bool) -> Fix:
    """The fix for a service that has committed a record before its output was stored."""
    link = "docs/guides/at-least-once.md#transactions-and-share-groups"
    if is_share_group:
        return Fix("accept a record only after its output is stored", link)
    if is_transactional:
        return Fix("commit offsets only inside the transaction", link)
    return LIBRARY_FIXES.get(library) or Fix(
        f"{_IF_AUTOMATIC} turn that off", "docs/guides/at-least-once.md#other-libraries"
    )
