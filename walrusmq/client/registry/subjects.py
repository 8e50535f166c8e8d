"""Which schema a serializer writes a value with, and under which subject. The strategies are Confluent's."""

from pathlib import Path
from typing import Any, Literal, get_args

from walrusmq.client.registry.schema_files import SchemaFile, parse_file, schema_from
from walrusmq.schemas.deriving.derived import Derived
from walrusmq.schemas.errors import DoesNotFit, InvalidSchema
from walrusmq.schemas.hints import branches_of
from walrusmq.schemas.kinds import classes_in, message_of
from walrusmq.schemas.objects import has_fields
from walrusmq.schemas.schema import Schema

type SubjectStrategy = Literal["topic", "record", "topic_record"]


class Subjects:
    """A serializer's schemas. Raises InvalidSchema, MissingExtra, TypeError and ValueError.

    The *name* of a value is that of its record or message, if the subject depends on that, and otherwise empty.
    """

    def __init__(
        self,
        schema: Any,
        *,
        schema_type: str | None = None,
        subject: str | None = None,
        strategy: SubjectStrategy | None = None,
        message: str | None = None,
    ) -> None:
        if strategy not in (None, *get_args(SubjectStrategy.__value__)):
            raise ValueError(f'subject_strategy is "topic", "record" or "topic_record", and not {strategy!r}')
        if strategy and subject:
            raise ValueError("give subject or subject_strategy, but not both")

        union = classes_in(schema)
        if union is None and has_fields(only := branches_of(schema)[0]):
            union = {only.__name__: only}
        classes = union or {}
        if schema_type is not None and not (classes and all(map(has_fields, classes.values()))):
            raise ValueError("schema_type is only for dataclasses and pydantic models: a schema has its own type")

        self._subject = subject
        self._strategy = strategy or ("topic_record" if len(classes) > 1 and not subject else "topic")
        self._message = message
        self._names = {kind: "" if self._strategy == "topic" else name for name, kind in classes.items()}
        self._derived: dict[str, Derived] = {}
        self._named_by: Schema | None = None
        self.files: dict[str, SchemaFile | None] = {}
        """The schema for each name that is known without a value. None stands for the subject's latest version."""
        if classes:
            self._add_classes(schema_type or "AVRO")
        else:
            self._add_file(None if schema is None else schema_from(schema))
        self.is_plain = not classes and self._strategy == "topic"
        """Whether all values have the empty name, and need no check."""

    def _add_classes(self, schema_type: str) -> None:
        for name in dict.fromkeys(self._names.values()):
            classes = [kind for kind, its_name in self._names.items() if its_name == name]
            if all(map(has_fields, classes)):
                derived = self._derived[name] = Derived(classes, schema_type)
                file = self.files[name] = SchemaFile(Path(derived.name), derived.text, schema_type, {})
                parse_file(file)  # It has limits of its own, which shouldn't wait for the first record.
                continue

            files = [schema_from(kind) for kind in classes if not has_fields(kind)]
            if len(files) < len(classes) or len({file.text for file in files}) > 1:
                raise InvalidSchema('these classes have no schema in common: use subject_strategy="topic_record"')
            self.files[name] = files[0]

    def _add_file(self, file: SchemaFile | None) -> None:
        if self._strategy == "topic":
            self.files[""] = file
            return
        if file is None:
            raise ValueError("this subject_strategy needs a record's name: give the schema, or else the subject")

        self._named_by = parse_file(file)
        if (name := self._named_by.record_name(None, self._message)) is None:
            raise InvalidSchema(f"this subject_strategy needs a name, but {file.path} is no record and has no title")
        self.files[name] = file

    def name_of(self, value: Any) -> str:
        """Raises DoesNotFit for a value of an unknown class."""
        if self._named_by is not None:
            return self._named_by.record_name(value, self._message) or ""
        if not self._names:
            return ""

        if (name := self._names.get(type(value))) is None:
            wanted = " or ".join(message_of(kind) or kind.__name__ for kind in self._names)
            raise DoesNotFit(f"value: expected {wanted}, got {type(value).__name__}.")
        return name

    def checked_name_of(self, value: Any) -> str:
        """Like `name_of`, but it also refuses an object that wouldn't come back equal."""
        name = self.name_of(value)
        if derived := self._derived.get(name):
            derived.check(value)
        return name

    def file_of(self, name: str) -> SchemaFile | None:
        """One Protobuf file may have many names."""
        return self.files[name] if name in self.files else next(iter(self.files.values()))

    def subject_of(self, topic: str, is_key: bool, name: str = "") -> str:
        if not name:
            return self._subject or f"{topic}-{'key' if is_key else 'value'}"
        return name if self._strategy == "record" else f"{topic}-{name}"

    @property
    def needs_topic(self) -> bool:
        return not self._subject and self._strategy != "record"
