"""A `Call` is one request to the schema registry: its parameters, its client's permissions, and the stored state."""

import json
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from walrusmq.broker.coordination.records import StateRecord
from walrusmq.broker.registry.content import LATEST, Json, is_number
from walrusmq.broker.registry.errors import Code, Refused, no_subject, no_version
from walrusmq.broker.registry.names import DEFAULT_CONTEXT, split, topic_of, within
from walrusmq.broker.registry.parsing import Parser, source_of
from walrusmq.broker.registry.shard import RegistryShard, Version
from walrusmq.broker.security.authorizer import Access
from walrusmq.protocol.acls import Operation, ResourceType
from walrusmq.runtime.timing.time_slicer import TimeSlicer
from walrusmq.schemas.sources import FORMS, Sources

MAX_STORED_BYTES = 256 << 20
"""The limit on the memory for all schemas. Over this limit, only deleting works."""
MAX_BODY_VALUES = 5000
"""The limit on JSON values in a body, which the event loop has to process.

A schema's text counts as one value, and each reference as four.
"""


class Text(str):
    """An answer that is sent as it is, and not as a JSON string."""

    __slots__ = ()


@dataclass(slots=True)
class Call:
    """One request. Its handler must not modify ``shard``, the stored state, but appends records to ``changes``.

    The response is sent once those records are stored.
    """

    shard: RegistryShard
    parser: Parser
    slicer: TimeSlicer
    access: Access
    cluster_id: str
    query: dict[str, list[str]]
    body: bytes
    context: str = DEFAULT_CONTEXT
    """The schema context from the path's prefix, ``/contexts/NAME``."""
    changes: list[StateRecord] = field(default_factory=list)
    _not_imported: set[Version] = field(default_factory=set)

    def parameter(self, name: str) -> str:
        """Return a query parameter, or the empty string if it is missing."""
        return self.query.get(name, [""])[0]

    def flag(self, name: str) -> bool:
        return self.parameter(name).lower() == "true"

    def page[T](self, entries: Sequence[T]) -> list[T]:
        """The part that ``offset`` and ``limit`` ask for. A limit below 1 means all."""
        offset, limit = (integer(self.parameter(name) or usual) for name, usual in (("offset", "0"), ("limit", "-1")))
        if offset is None or limit is None:
            raise Refused(Code.BAD_REQUEST, "offset and limit must be whole numbers.")
        return list(entries[max(offset, 0) :][: None if limit < 1 else limit])

    def fields(self) -> Json:
        """Decode the body, which must be a JSON object. Raises Refused."""
        try:
            _check_value_count(self.body)
            fields = json.loads(self.body.decode("utf-8-sig") or "null")
            if b"\\ud" in self.body or b"\\uD" in self.body:
                json.dumps(fields, ensure_ascii=False).encode()  # half a surrogate pair couldn't be stored
        except (ValueError, RecursionError) as error:
            raise Refused(Code.BAD_REQUEST, f"The body isn't valid JSON: {error}") from None
        if not isinstance(fields, dict):
            raise Refused(Code.BAD_REQUEST if fields else Code.UNPROCESSABLE, "The body must be a JSON object.")
        return fields

    def subject(self, given: str, operation: Operation = Operation.DESCRIBE) -> str:
        """Resolve a name or an alias to a subject. Raises Refused unless the client may do ``operation`` on it."""
        self.require(operation, subject := self.resolve_subject(given))
        return subject

    def resolve_subject(self, given: str) -> str:
        """Like `subject`, for a caller that checks the permissions itself."""
        subject = within(self.context, given)
        if alias := self.shard.configs.get(subject, {}).get("alias"):
            subject = within(split(subject)[0], str(alias))
        return subject

    def require(self, operation: Operation, subject: str) -> None:
        """Raise Refused unless the operation is allowed.

        A subject uses its topic's ACLs. Anything else uses the cluster's ACLs.
        """
        if split(subject)[1]:
            what = f"the topic '{topic_of(subject)}'"
            refusal = self.access.refusal(operation, ResourceType.TOPIC, topic_of(subject))
        else:
            what = "the cluster"
            refusal = self.access.refusal(operation, ResourceType.CLUSTER)
        if refusal is not None:
            raise Refused(Code.FORBIDDEN, f"User is denied operation: this needs {operation.name} on {what}.")

    def may(self, operation: Operation, subject: str) -> bool:
        """Whether the client may do this with a subject."""
        return self.access.allows(operation, ResourceType.TOPIC, topic_of(subject))

    def sees(self, subject: str) -> bool:
        """Whether the client may read all versions of a subject."""
        return self.may(Operation.DESCRIBE, subject)

    async def find_imports(self, versions: Iterable[Version]) -> list[Version]:
        """Return the versions that a readable subject refers to. The client may read those versions too.

        Indirect references count too.
        """
        return [version async for version in self.slicer.each(list(versions)) if await self._is_imported(version)]

    async def _is_imported(self, version: Version) -> bool:
        waiting = [version]
        reached = {version}
        async for target in self.slicer.each(waiting):
            if target is not version and self.sees(target.subject):
                return True
            if target not in self._not_imported:
                users = self.shard.referrers.get((target.subject, target.number), ())
                waiting += [user for user in users if user not in reached]
                reached.update(users)
        self._not_imported |= reached
        return False

    async def require_readable(self, subject: str, number: int, *, deleted: bool = False) -> None:
        """Raise Refused unless the client may read this version. A refusal doesn't tell whether it exists."""

        def named() -> Version | None:
            shard = self.shard
            return shard.latest(subject, deleted=deleted) if number == LATEST else shard.version(subject, number)

        found = named()  # Another version may become the latest while we search.
        if self.sees(subject) or found is None or not await self._is_imported(found) or named() is not found:
            self.require(Operation.DESCRIBE, subject)

    def require_writable(self, subject: str) -> None:
        if self.shard.mode(subject).startswith("READONLY"):
            raise Refused(Code.NOT_PERMITTED, f"Subject {subject or 'null'} is in read-only mode")

    def require_room(self) -> None:
        if self.shard.size_bytes >= MAX_STORED_BYTES:
            why = f"The registry is full at {MAX_STORED_BYTES} bytes. Delete unused subjects permanently."
            raise Refused(Code.NOT_PERMITTED, why)

    def version(self, subject: str, given: str, *, deleted: bool = False) -> Version:
        """The version that a path names."""
        number = version_number(given)
        latest = self.shard.latest(subject, deleted=deleted)
        if latest is None:
            raise no_subject(subject)
        found = latest if number == LATEST else self.shard.version(subject, number)
        if found is None or (found.is_deleted and not deleted):
            raise no_version(number)
        return found

    async def schema_of(self, version: Version) -> Json:
        """The fields that describe a schema, with its text in the ``format`` that was asked for."""
        fields = {"guid": version.guid, **version.content.fields()}
        if self.parameter("format").lower() == FORMS.get(version.content.schema_type):
            source = source_of(self.shard, version.context, version.content)
            fields["schema"] = await self.parser.run(Sources.other_form, source)
        return fields

    async def describe_version(self, version: Version) -> Json:
        """The fields that describe a version."""
        place: dict[str, Any] = {"subject": version.subject, "version": version.number, "id": version.id}
        return place | await self.schema_of(version) | ({"deleted": True} if version.is_deleted else {})


def _check_value_count(body: bytes) -> None:
    """Count the commas and brackets outside of strings, which is far quicker than decoding."""
    most_quotes = 4 * (MAX_BODY_VALUES + 1)  # each value may be a quoted string with a quoted name
    pieces = body.replace(b"\\\\", b"").replace(b'\\"', b"").split(b'"', most_quotes)
    if sum(map(b"".join(pieces[::2]).count, b",[{")) > MAX_BODY_VALUES:
        raise Refused(Code.UNPROCESSABLE, f"A body has at most {MAX_BODY_VALUES} JSON values. Send less metadata.")


def integer(text: str) -> int | None:
    """Parse an integer of up to 19 digits, or return None."""
    return int(text) if re.fullmatch(r"-?[0-9]{1,19}", text) else None


def version_number(given: str) -> int:
    """A version in a path, which may be `LATEST`."""
    number = LATEST if given.strip().lower() == "latest" else integer(given.strip())
    if number is None or not (number == LATEST or is_number(number)):
        raise Refused(
            Code.INVALID_VERSION,
            f"The specified version '{given}' is not a valid version id. Use a number from 1 on, or 'latest'.",
        )
    return number
