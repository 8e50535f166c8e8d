"""The schema registry's state in memory, with an index for each lookup. It has no I/O, and parses no schema.

It implements `Shard` (``coordination/effects.py``) for the only partition of ``_schemas``.
"""

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from walrusmq.broker.coordination.effects import NO_PRODUCER_ID, Effect, Pause, Reply, Write
from walrusmq.broker.coordination.records import StateRecord, UnknownRecord
from walrusmq.broker.registry import records
from walrusmq.broker.registry.content import MAX_NUMBER, Content, Json, is_number
from walrusmq.broker.registry.errors import Code, Refused
from walrusmq.broker.registry.names import DEFAULT_CONTEXT, GLOBAL, join_subject, split, within
from walrusmq.broker.registry.records import CLEAR_SUBJECT, CONFIG, COUNTER, DELETE_SUBJECT, MODE, NOOP, SCHEMA
from walrusmq.protocol.errors import KafkaError
from walrusmq.runtime.timing.time_slicer import Steps

RESTORE_GAP = 100_000
"""After a restore from a backup, at least this many ids are skipped. They may have been used since the backup."""
ENTRY_BYTES = 1024
"""About what a version, a configuration or a mode takes in memory, besides its texts."""
_NAMES_IN_CONFIGS = ("compatibilityLevel", "compatibilityGroup", "alias")


@dataclass(slots=True, eq=False)
class Version:
    """One version of a subject."""

    subject: str
    number: int
    id: int
    guid: str
    content: Content
    is_deleted: bool
    digests: dict[bool, bytes] = field(default_factory=dict)
    """The cached digests that identify equivalent schemas, without and with normalization."""

    @property
    def context(self) -> str:
        return split(self.subject)[0]

    @property
    def targets(self) -> list[tuple[str, int]]:
        """The subjects and versions that it refers to."""
        return [(within(self.context, reference.subject), reference.version) for reference in self.content.references]


type Versions = dict[Version, None]
"""An ordered set."""


class RegistryShard:
    """The acknowledged records of ``_schemas``. State changes only in `replay`, so a load gives the same state.

    A schema id never changes its meaning: `next_id` is above every id that the context has ever used.
    """

    def __init__(self, index: int = 0, last_restore: Callable[[], int] = lambda: 0) -> None:
        """``last_restore`` returns a number that grows with each restore or loss of records, or 0 if there was none."""
        self.index = index
        self.effects: deque[Effect] = deque()
        self.subjects: dict[str, dict[int, Version]] = {}
        """Each subject's versions in their order, soft-deleted ones too."""
        self.by_id: dict[tuple[str, int], Versions] = {}
        self.by_content: dict[tuple[str, Content], Versions] = {}
        """``by_id`` and ``by_content`` are keyed by the schema context, together with the id or the content."""
        self.by_guid: dict[str, Versions] = {}
        self.referrers: dict[tuple[str, int], Versions] = {}
        self.configs: dict[str, Json] = {}
        self.modes: dict[str, Json] = {}
        self.highest_ids = {DEFAULT_CONTEXT: 0}
        self.size_bytes = self.version_count = 0
        self._keys: dict[tuple[str, str, int | None], set[bytes]] = {}
        """The exact bytes of each live record's keys, for tombstones.

        Other registries encode the same key differently.
        """
        self._last_restore = last_restore
        self._known_restore = 0
        self._floor = 0
        """No context gives out this id or a lower one."""

    def version(self, subject: str, number: int) -> Version | None:
        """Return a version of a subject, even if it is soft-deleted."""
        return self.subjects.get(subject, {}).get(number)

    def versions(self, subject: str, *, deleted: bool = False) -> list[Version]:
        """List a subject's versions, the oldest first. ``deleted`` includes the soft-deleted ones."""
        return [version for version in self.subjects.get(subject, {}).values() if deleted or not version.is_deleted]

    def latest(self, subject: str, *, deleted: bool = False) -> Version | None:
        """The last of `versions`."""
        newest_first = reversed(self.subjects.get(subject, {}).values())
        return next((version for version in newest_first if deleted or not version.is_deleted), None)

    def config(self, subject: str) -> Json:
        """Return a subject's effective configuration.

        The subject's own settings take priority, then its context's settings, then the global ones.
        """
        config: Json = {"compatibilityLevel": "BACKWARD"}
        for scope in _scopes(subject):
            config.pop("alias", None)
            config |= self.configs.get(scope, {})
        return config

    def mode(self, subject: str) -> str:
        """Return a subject's effective mode."""
        modes = [self.modes[scope]["mode"] for scope in _scopes(subject) if scope in self.modes]
        return "READONLY_OVERRIDE" if "READONLY_OVERRIDE" in modes else str(["READWRITE", *modes][-1])

    def next_id(self, context: str) -> int:
        """Return the next unused schema id in a context. Raises Refused if there is none left."""
        highest = max(self.highest_ids.get(context, 0), self._present_floor())
        if highest >= MAX_NUMBER:
            raise Refused(Code.NOT_PERMITTED, f"The context '{context}' has used up its ids.")
        return highest + 1

    def removal(self, kind: str, subject: str, number: int | None = None) -> list[StateRecord]:
        """The tombstones that remove a record. There are none if it doesn't exist."""
        return [StateRecord(key, None) for key in sorted(self._keys.get((kind, subject, number), ()))]

    def removal_of(self, versions: Sequence[Version]) -> list[StateRecord]:
        """The records that remove versions permanently. The highest id is stored first, so that it is never reused."""
        counters = [self._counter(context) for context in sorted({version.context for version in versions})]
        return counters + [
            record for version in versions for record in self.removal(SCHEMA, version.subject, version.number)
        ]

    def store(self, batch: Sequence[StateRecord], to: object) -> None:
        """Write a batch and apply it. The reply is None, or the reason why it wasn't written."""
        if self._last_restore() > self._known_restore:
            batch = [self._counter(DEFAULT_CONTEXT), *batch]

        def written(outcome: int | KafkaError, _: int) -> None:
            if isinstance(outcome, int):
                for offset, record in enumerate(batch, outcome):
                    self.replay(record, offset, NO_PRODUCER_ID)
            self.effects.append(Reply(to, None if isinstance(outcome, int) else outcome))

        self.effects.append(Write(batch, written))

    def replay(self, record: StateRecord, offset: int, producer_id: int) -> None:
        """Apply a record. An invalid one raises UnknownRecord, and changes nothing except perhaps the highest id."""
        key = records.decode_fields(record.key)
        kind = str(key.get("keytype"))
        subject = key.get("subject") or GLOBAL
        number = key.get("version")
        if not isinstance(subject, str) or (kind == SCHEMA and not is_number(number)):
            raise UnknownRecord("its key has no valid subject or version")
        is_counter = kind == NOOP and split(subject)[1] == COUNTER
        if kind not in (SCHEMA, CONFIG, MODE, DELETE_SUBJECT, CLEAR_SUBJECT) and not is_counter:
            return

        value = records.decode_fields(record.value) if record.value else None  # Karapace's tombstones are empty
        try:
            if kind == SCHEMA:
                self._replay_schema(subject, key["version"], value, is_in_turn=key.get("seq", offset) == offset)
            elif kind in (CONFIG, MODE):
                self._replay_setting(kind, subject, value)
            elif value is not None:
                self._replay_event(kind, subject, value)
        except (Refused, KeyError, OverflowError, TypeError, ValueError) as error:
            raise UnknownRecord(f"its value is invalid: {error}") from None

        name = kind, subject, number if kind == SCHEMA else None
        if value is not None:
            self._keys.setdefault(name, set()).add(record.key)
        elif name in self._keys:
            self._keys[name].discard(record.key)
            if not self._keys[name]:
                del self._keys[name]

    def loaded(self, now_ms: int) -> Steps[None]:
        """Each record has updated the indexes, so nothing is left to do."""
        yield

    def postpone(self, key: str, pause: Pause) -> None:
        """Do nothing: the registry's clients have no deadlines."""

    def tick(self, key: str, now_ms: int) -> None:
        """Do nothing: the registry sets no alarms."""

    def unload(self) -> Steps[None]:
        """Do nothing. A request may still be reading the state, so it is left to the garbage collector."""
        yield

    def _present_floor(self) -> int:
        """Return the id above which new ids must lie. A restore raises it, and the next write stores that."""
        if self._last_restore() <= self._known_restore:
            return self._floor
        restore = self._last_restore()
        beyond = RESTORE_GAP + max(self._floor, *self.highest_ids.values())
        elapsed = restore - self._known_restore  # two restores of the same backup get different floors
        return restore if restore >= beyond else beyond + elapsed

    def _counter(self, context: str) -> StateRecord:
        floor = self._present_floor()
        restored = {"floor": floor, "restore": max(self._last_restore(), self._known_restore)} if floor else {}
        return records.counter_record(context, {"id": self.highest_ids[context], **restored})

    def _raise_highest_id(self, context: str, schema_id: Any) -> None:
        if not is_number(schema_id, 0):
            raise ValueError(f"{schema_id!r} is no id")
        self.highest_ids[context] = max(self.highest_ids.get(context, 0), schema_id)

    def _replay_schema(self, subject: str, number: int, value: Json | None, *, is_in_turn: bool) -> None:
        """Apply a SCHEMA record.

        ``is_in_turn`` is false for a record from Redpanda whose ``seq`` differs from its offset. It has either lost a
        race between Redpanda's nodes, or was copied to another offset, so it applies only if it conflicts with nothing.
        """
        old = self.version(subject, number)
        context = split(subject)[0]
        if value is None:
            self._remove([old] if old else [])
            return

        self._raise_highest_id(context, value["id"])
        content = Content.of(value)
        (subject + content.text).encode()  # half a surrogate pair could be neither compared nor deleted
        guid = str(value.get("guid") or content.guid())
        new = Version(subject, number, value["id"], guid, content, value.get("deleted") is True)

        holder = next(iter(self.by_id.get((context, new.id), ())), new)
        if not is_in_turn and ((old or new).id != new.id or holder.content != content):
            raise ValueError("another record has taken its id or its version")
        if old is not None and (old.id, old.guid, old.content) == (new.id, guid, content):
            old.is_deleted = new.is_deleted
            return
        if old is not None:
            self._remove([old])

        versions = self.subjects.setdefault(subject, {})
        is_in_order = number > next(reversed(versions), 0)
        versions[number] = new
        if not is_in_order:
            self.subjects[subject] = dict(sorted(versions.items()))

        for index, key in self._places(new):
            index.setdefault(key, {})[new] = None
        self.size_bytes += ENTRY_BYTES + content.size
        self.version_count += 1

    def _replay_setting(self, kind: str, subject: str, value: Json | None) -> None:
        table = self.configs if kind == CONFIG else self.modes
        if kind == MODE and value is not None and not isinstance(value.get("mode"), str):
            raise ValueError("it names no mode")
        if value and not all(isinstance(value.get(name), str | None) for name in _NAMES_IN_CONFIGS):
            raise ValueError(f"{', '.join(_NAMES_IN_CONFIGS)} must be strings")

        if (old := table.pop(subject, None)) is not None:
            self.size_bytes -= ENTRY_BYTES + len(str(old))

        if value is not None:
            others = ("subject", "offset", "ts")
            table[subject] = {
                name: setting for name, setting in value.items() if setting is not None and name not in others
            }
            self.size_bytes += ENTRY_BYTES + len(str(table[subject]))

    def _replay_event(self, kind: str, subject: str, value: Json) -> None:
        if kind == DELETE_SUBJECT:
            for version in self.versions(subject):
                version.is_deleted = version.number <= value.get("version", MAX_NUMBER)
        elif kind == CLEAR_SUBJECT:
            self._remove([version for version in self.in_scope(subject) if version.is_deleted])
        else:
            self._raise_highest_id(split(subject)[0], value["id"])
            self._floor = max(self._floor, int(value.get("floor", 0)))
            self._known_restore = max(self._known_restore, int(value.get("restore", 0)))

    def in_scope(self, scope: str) -> list[Version]:
        """All versions of a subject, or of a context."""
        context, name = split(scope)
        subjects = [scope] if name else [subject for subject in self.subjects if split(subject)[0] == context]
        return [version for subject in subjects for version in self.subjects.get(subject, {}).values()]

    def _remove(self, versions: Iterable[Version]) -> None:
        for version in versions:
            _discard(self.subjects, version.subject, version.number)
            for index, key in self._places(version):
                _discard(index, key, version)
            self.size_bytes -= ENTRY_BYTES + version.content.size
            self.version_count -= 1

    def _places(self, version: Version) -> list[tuple[dict[Any, Versions], Any]]:
        context = version.context
        places: list[tuple[dict[Any, Versions], Any]] = [
            (self.by_id, (context, version.id)),
            (self.by_content, (context, version.content)),
            (self.by_guid, version.guid),
        ]
        if version.content.references:
            places += [(self.referrers, target) for target in dict.fromkeys(version.targets)]
        return places


def _scopes(subject: str) -> list[str]:
    """List the names whose settings apply to a subject, from the global ones to the subject itself."""
    return list(dict.fromkeys((":.__GLOBAL:", GLOBAL, join_subject(split(subject)[0], ""), subject)))


def _discard[K](index: dict[Any, dict[K, Any]], key: Any, member: K) -> None:
    del index[key][member]
    if not index[key]:
        del index[key]
