"""What a failed check tells a service that commits too early, depending on its client library."""

from __future__ import annotations

from typing import NamedTuple

PAGE = "docs/at-least-once.md"


class Fix(NamedTuple):
    """Advice, and the section of the page that has the details."""

    advice: str
    anchor: str

    def __str__(self) -> str:
        return f"{self.advice}. See {PAGE}#{self.anchor}"


#: The libraries that the page covers, and what stops their commit timers. A broker can't tell whether a timer is on.
MANUAL_COMMITS = {
    "FastStream": "ack_policy=AckPolicy.NACK_ON_ERROR",
    "aiokafka": "enable_auto_commit=False",
    "kafka-python": "enable_auto_commit=False",
    "confluent-kafka": "enable.auto.commit=false",
}
START_AT_EARLIEST = Fix("set auto.offset.reset to earliest", "fix-your-service")
COMMIT_WHOLE_BATCHES = Fix(
    "commit after the whole batch: a commit covers all earlier records, and without offsets all that were polled",
    "fix-your-service",
)


def library_of(client_id: str, software: str) -> str:
    """The name of a client's library. Empty if the client doesn't tell."""
    for library in MANUAL_COMMITS:
        if client_id.startswith(library.lower()) or software.startswith(library.lower()):
            return library
    return software


def early_commit_fix(library: str, *, is_share_group: bool, is_transactional: bool) -> Fix:
    """The fix for a service that has committed a record before its output was stored."""
    if is_share_group:
        return Fix("accept a record only after its output is stored", "transactions-and-share-groups")
    if is_transactional:
        return Fix("commit offsets only inside the transaction", "transactions-and-share-groups")

    rule = "commit only when the output of all polled records is stored"
    if library in MANUAL_COMMITS:
        return Fix(f"{rule}. If commits are automatic, set {MANUAL_COMMITS[library]}", library.lower())
    return Fix(f"{rule}. If commits are automatic, turn that off", "other-libraries")
