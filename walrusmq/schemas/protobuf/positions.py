"""Maps Protobuf messages to their *positions*. A record uses a position to identify its message type.

A position is a list of indexes: the outermost message's index in the file, then each nested message's index in its
parent.

A field ``map<K, V>`` implies a hidden nested message, the map's *entry*. Clients that work with descriptors count that
entry, but Java's clients count only the messages that the text declares. So they agree on positions only if the text
declares the entry explicitly, or if no nested message follows the map.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from typing import Any

from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.protobuf.linker import messages_of
from walrusmq.schemas.protobuf.parser import Field, entry_name


class Positions:
    """The positions of a file's messages. All names are full names, and begin with a dot."""

    def __init__(self, file: Any, implied_entries: Collection[str]) -> None:
        """``file`` is a linked descriptor. ``implied_entries`` names the entries that its text didn't declare."""
        self._file = file
        self._root = f".{file.package}" if file.package else ""
        self._implied = {f"{self._root}.{name}" for name in implied_entries}
        self._entries = {name for name, message in messages_of(file) if message.options.map_entry}
        self._uncounted: list[Collection[str]] = [(), self._implied]
        """For each way of counting positions, the names of the messages that aren't counted.

        Encoding uses the first way, and decoding tries each way.
        """

    def settle(self, count_map_entries: bool) -> None:
        """From now on, assume that all clients count the implied entries, or, if the flag is false, that none does."""
        self._uncounted = [() if count_map_entries else self._implied]

    def indexes_of(self, name: str) -> list[int]:
        """The position that we write for a message. The name may lack the package. Raises ``DoesNotFit``."""
        indexes = []
        scope = self._root
        messages = self._file.message_type

        for part in name.removeprefix(f"{self._file.package}.").split("."):
            if uncounted := self._uncounted[0]:
                messages = [message for message in messages if f"{scope}.{message.name}" not in uncounted]
            names = [None if message.options.map_entry else message.name for message in messages]
            if part not in names:
                raise DoesNotFit(f"the schema has no message {name!r}")

            indexes.append(names.index(part))
            scope = f"{scope}.{part}"
            messages = messages[indexes[-1]].nested_type
        return indexes

    def readings(self, indexes: list[int]) -> list[str | None]:
        """The message at this position for each way of counting, or None where that way finds no message."""
        names = [self._name_at(indexes, uncounted) for uncounted in self._uncounted]
        # A record is never a map entry. If no way of counting finds a message, try once more without counting any
        # entry, not even those that the text declares.
        return names if any(names) else [self._name_at(indexes, self._entries)]

    def has_message_after_map(self) -> bool:
        """Whether any position depends on counting the entries."""
        return any(counted != uncounted for counted, uncounted in self._pairs())

    def is_contested(self) -> bool:
        """Whether some position names one message if the entries are counted, and another if they aren't."""
        return any(counted != uncounted and counted not in self._entries for counted, uncounted in self._pairs())

    def _pairs(self) -> Iterator[tuple[str, str]]:
        for name, message in messages_of(self._file):
            nested = [f"{name}.{child.name}" for child in message.nested_type]
            yield from zip(nested, (child for child in nested if child not in self._entries), strict=False)

    def _name_at(self, indexes: list[int], uncounted: Collection[str]) -> str | None:
        name = self._root
        messages = self._file.message_type
        for index in indexes:
            if uncounted and name != self._root:
                messages = [message for message in messages if f"{name}.{message.name}" not in uncounted]
            if index >= len(messages):
                return None
            name = f"{name}.{messages[index].name}"
            messages = messages[index].nested_type
        return None if name in self._entries else name

    def map_entries(self) -> dict[str, Any]:
        """The entries that a field ``map<K, V>`` can stand for, by name."""
        messages = dict(messages_of(self._file))
        uses = Counter(field.type_name for message in messages.values() for field in message.field)
        return {
            field.type_name: entry
            for name, message in messages.items()
            for field in message.field
            if (field.label, field.type) == (Field.LABEL_REPEATED, Field.TYPE_MESSAGE)
            and field.type_name == f"{name}.{entry_name(field.name)}"
            and (entry := messages.get(field.type_name)) is not None
            and (field.type_name in self._implied or (uses[field.type_name] == 1 and _is_plain_entry(entry)))
        }

    def foldable_entries(self) -> dict[str, Any]:
        """The entries that can be printed as ``map<K, V>`` without changing any message's position for any client."""
        entries = self.map_entries()
        for name, message in messages_of(self._file):
            nested = [f"{name}.{child.name}" for child in message.nested_type]
            while nested and nested[-1] in entries:
                nested.pop()
            for child in set(nested) - self._implied:
                entries.pop(child, None)
        return entries


def _is_plain_entry(message: Any) -> bool:
    has_two_fields = [field.number for field in message.field] == [1, 2]
    return bool(message.options.map_entry and has_two_fields and not message.nested_type and not message.enum_type)
