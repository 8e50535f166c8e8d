"""Generates the functions that turn values into Avro's binary form: the same bytes as fastavro and confluent-kafka.

The generated code writes a value of the usual class to ``out`` at once. It first gives any other value to ``values``,
which converts or refuses it, or to ``unions``. Only the choice among a union's branches can differ from theirs.
"""

from collections.abc import Hashable
from functools import partial
from typing import Any

from walrusmq.schemas.avro import binary, logical, values
from walrusmq.schemas.avro.generating import FAULTS, Function, Functions, Variable, located
from walrusmq.schemas.avro.model import INTEGER_BITS, NO_DEFAULT, Field, Type
from walrusmq.schemas.avro.unions import Branches
from walrusmq.schemas.avro.values import Form
from walrusmq.schemas.limits import Budget
from walrusmq.schemas.objects import is_dataclass_instance

MAX_SINGLE = 3.4e38
"""A 32-bit float can certainly hold a smaller number."""

_GLOBALS = {
    **{f"pack_{kind}": layout.pack for kind, layout in binary.FLOATS.items()},
    "ABSENT": values.ABSENT,
    "is_dataclass_instance": is_dataclass_instance,
    "write_length": binary.write_length,
    "write_number": binary.write_number,
}


class Encoder:
    """Encodes the values of one form. For ``needs_names``, see `values.field_taker`."""

    def __init__(self, form: Form, *, needs_names: bool = True) -> None:
        defaults = self if form is Form.DEFAULT else Encoder(Form.DEFAULT)
        self._functions = Functions(partial(_Writing, form=form, defaults=defaults, needs_names=needs_names))
        self._by_shape: dict[Hashable, Type] = {}
        self._writers: dict[Type, Any] = {}

    def encode(self, type_: Type, value: Any, budget: Budget) -> bytes:
        """Raises ``Mismatch`` or ``LimitExceeded``."""
        out = bytearray()
        try:
            self.write(type_, value, out, 0, budget)
        except FAULTS as error:
            raise located(error) from None
        return bytes(out)

    def write(self, type_: Type, value: Any, out: bytearray, depth: int, budget: Budget) -> None:
        """Like a generated function, for any type."""
        if (write := self._writers.get(type_)) is None:
            alike = self._by_shape.setdefault(_shape(type_), type_)
            write = self._writers[type_] = self._functions.get(_Writing.whole, alike)
        write(value, out, depth, budget)


def _shape(type_: Type) -> Hashable:
    """A key that is equal for types that are written alike, such as those of a thousand optional strings."""
    return type_ if type_.full_name or type_.extras else (type_.kind, *map(_shape, type_.members))


class _Writing(Function):
    """Writes one function. Most methods write the lines for the variable ``value``, which they may change."""

    PARAMETERS = "value, out, depth, budget"

    def __init__(self, functions: Functions, form: Form, defaults: Encoder, *, needs_names: bool) -> None:
        super().__init__(functions)
        self.namespace.update(_GLOBALS)
        self._form = form
        self._defaults = defaults
        self._needs_names = needs_names

    def whole(self, type_: Type) -> None:
        """The body of a function that writes one value."""
        self._value(type_, "value", is_whole=True)

    def part(self, fields: tuple[Field, ...], start: int) -> None:
        """The body of a function that writes some fields of a wide record. It gets the values of all."""
        self._fields(fields, f"value[{self.name(slice(start, start + len(fields)))}]")

    def _value(self, type_: Type, value: str, *, is_whole: bool = False) -> None:
        is_inlined = self.has_room_for(type_)
        self.use_room()
        if not is_inlined and not is_whole:
            self._call(self.later(_Writing.whole, type_), value)
        elif type_.kind == "union":
            self._union(type_, value, is_inlined=is_inlined)
        elif type_.kind == "record":
            self._record(type_, value, is_inlined=is_inlined)
        elif type_.members:
            self._collection(type_, value)
        else:
            self._scalar(type_, value)

    def _call(self, function: str, value: str) -> None:
        self.line(f"{function}({value}, out, {self.depth}, budget)")

    def _check(self, type_: Type, value: str, condition: str) -> None:
        self.line(f"if {condition}: {value} = {self.name(values.checker(type_, self._form))}({value})")

    def _union(self, union: Type, value: str, *, is_inlined: bool) -> None:
        """A value of a class that only one branch can take needs no trial."""
        branches = Branches(union, self._form, self.functions.table([(_Writing.whole, each) for each in union.members]))
        keyword = "if"
        for index, branch in enumerate(union.members if is_inlined else ()):
            usual = values.usual_class(branch, self._form)
            if branches.order(usual) == [index]:
                with self.block(f"{keyword} {self._is_usual(branch, usual, value)}:"), self.paying():
                    self.line(f"out.append({2 * index})")
                    if branch.kind != "null":
                        self._value(branch, value)
                keyword = "elif"

        with self.block("if True:" if keyword == "if" else "else:"):
            self._call(self.name(branches.write), value)

    def _is_usual(self, branch: Type, usual: type, value: str) -> str:
        if branch.kind == "null":
            return f"{value} is None"
        condition = f"type({value}) is {self.name(usual)}"
        if usual is dict and self._form is Form.JSON:  # With one key, it may name its branch.
            return f"{condition} and len({value}) != 1"
        if branch.kind == "record" and self._form is Form.OBJECT:
            return f"{condition} or is_dataclass_instance({value})"
        return condition

    def _record(self, record: Type, value: str, *, is_inlined: bool) -> None:
        take = self.name(values.field_taker(record, self._form, needs_names=self._needs_names))
        fields = tuple(record.fields.values())
        if is_inlined:
            self._fields(fields, f"{take}({value})")
            return

        size = self.fields_per_part
        parts = [(_Writing.part, fields[start : start + size], start) for start in range(0, len(fields), size)]
        self.line(f"{value} = {take}({value})")
        with self.block(f"for part in {self.name(self.functions.table(parts))}:"):
            self._call("part", value)

    def _fields(self, fields: tuple[Field, ...], source: str) -> None:
        variables = [self.fresh("field") for _ in fields]
        self.line(f"[{', '.join(variables)}] = {source}")
        for field, value in zip(fields, variables, strict=True):
            with self.inside(field.name):
                if field.default is NO_DEFAULT:
                    self._value(field.type, value)
                    continue

                with self.block(f"if {value} is ABSENT:"):
                    self._call(self.name(partial(self._defaults.write, field.type)), self.name(field.default))
                with self.block("else:"), self.paying():
                    self._value(field.type, value)

    def _collection(self, type_: Type, value: str) -> None:
        is_map = type_.kind == "map"
        self._check(type_, value, f"type({value}) is not {'dict' if is_map else 'list'}")
        key = self.fresh("key")
        item = self.fresh("item")
        with self.block(f"if count := len({value}):"):
            self._number("count")
            loop = f"for {key}, {item} in {f'{value}.items()' if is_map else f'enumerate({value})'}:"
            with self.paying(times="count"), self.block(loop), self.inside(Variable(key)):
                if is_map:
                    check = self.name(partial(values.checked_key, self._form))
                    self.line(f"if type({key}) is not str: {key} = {check}({key}, {value})")
                    self._bytes(f"{key}.encode()")
                self._value(type_.members[0], item)
        self.line("out.append(0)")

    def _scalar(self, type_: Type, value: str) -> None:
        name = values.logical_name(type_, self._form)
        if name is None:
            self._check(type_, value, self._is_unusual(type_, value))
        elif self._form is Form.JSON:
            self._check(type_, value, "True")
        else:
            with self.block(f"if type({value}) is {self.name(logical.python_class(name))}:"):
                self.line(f"{value} = {self.name(logical.storing(name, type_))}({value})")
            with self.block("else:"):
                self._check(type_, value, self._is_unusual(type_, value))

        match type_.kind:
            case "boolean":
                self.line(f"out.append({value})")
            case "int" | "long":
                self._number(value)
            case "float" | "double":
                self.line(f"out += pack_{type_.kind}({value})")
            case "string":
                self._bytes(f"{value}.encode()")
            case "bytes":
                self._bytes(value)
            case "fixed":
                if steps := type_.size // binary.BYTES_PER_STEP:
                    self.line(f"budget.spend({self.name(steps)})")
                self.line(f"out += {value}")
            case "enum":
                self.line(f"{value} = {self.name(type_.numbers)}[{value}]")
                self._number(value)

    def _is_unusual(self, type_: Type, value: str) -> str:
        """A condition that is true unless the value can certainly be stored as it is."""
        match type_.kind:
            case "null":
                return f"{value} is not None"
            case "boolean":
                return f"type({value}) is not bool"
            case "int" | "long":
                limit = 2 ** (INTEGER_BITS[type_.kind] - 1)
                return f"type({value}) is not int or not {-limit} <= {value} < {limit}"
            case "float":
                return f"type({value}) is not float or not {-MAX_SINGLE} < {value} < {MAX_SINGLE}"
            case "double":
                return f"type({value}) is not float"
            case "bytes":
                return f"type({value}) is not bytes"
            case "fixed":
                return f"type({value}) is not bytes or len({value}) != {self.name(type_.size)}"
            case "enum":
                return f"type({value}) is not str or {value} not in {self.name(type_.numbers)}"
        return f"type({value}) is not str"

    def _number(self, value: str) -> None:
        self.line(f"if 0 <= {value} < 64: out.append({value} + {value})")
        self.line(f"else: write_number(out, {value})")

    def _bytes(self, content: str) -> None:
        self.line(f"if (size := len(content := {content})) < 64: out.append(size + size)")
        self.line("else: write_length(out, size, budget)")
        self.line("out += content")
