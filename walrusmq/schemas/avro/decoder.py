"""Generates the functions that turn Avro's binary form into values. They trust no count and no length in the data.

A reader's schema and the fields of a class are folded in, so a value is made once, in its final form. Without a
reader's schema, the writer's is its own reader.

In the generated code, ``at`` is the position in ``data``, and ``size`` its length. ``budget`` limits the decoding, and
``building`` the conversions to a class. A function returns its value and the next position.
"""

from collections.abc import Callable
from functools import partial
from types import NoneType
from typing import Any, NamedTuple

from walrusmq.schemas.avro import binary, resolver, runs
from walrusmq.schemas.avro.compatibility import branch_for
from walrusmq.schemas.avro.encoder import Encoder
from walrusmq.schemas.avro.generating import FAULTS, Function, Functions, Variable, located
from walrusmq.schemas.avro.model import INTEGER_BITS, NO_DEFAULT, Field, Type
from walrusmq.schemas.avro.values import Form
from walrusmq.schemas.conversions import NAMED, PLAIN, REFUSALS, ClassMismatch, Conversion, RecordPlan
from walrusmq.schemas.limits import Budget
from walrusmq.schemas.mismatch import Mismatch

_CLASSES: dict[str, type] = {
    **dict.fromkeys(("string", "enum"), str),
    **dict.fromkeys(("bytes", "fixed"), bytes),
    **dict.fromkeys(("int", "long"), int),
    **dict.fromkeys(("float", "double"), float),
    "boolean": bool,
    "null": NoneType,
}
_GLOBALS = {
    **{name: getattr(binary, name) for name in ("NUMBERS", "COUNTS", "SPANS", "ENDS_EARLY")},
    **{name: getattr(binary, name) for name in ("read_number", "read_index", "read_span", "read_count", "read_floats")},
    **{f"unpack_{kind}": layout.unpack_from for kind, layout in binary.FLOATS.items()},
    "no_boolean": binary.no_boolean,
    "out_of_range": binary.out_of_range,
    "ClassMismatch": ClassMismatch,
    "Mismatch": Mismatch,
    "REFUSALS": REFUSALS,
}


class Decoder:
    """Decodes a writer's data as a reader's type, and converts the result."""

    def __init__(self, writer: Type, reader: Type, conversion: Conversion = PLAIN, *, as_json: bool = False) -> None:
        functions = Functions(partial(_Reading, defaults=Encoder(Form.DEFAULT), as_json=as_json))
        self._read = functions.get(_Reading.whole, writer, reader, conversion)
        self._budgets = 1 if reader is writer else 2
        """A reader's defaults may take as many steps as the data."""
        self._is_building = conversion is not PLAIN

    def decode(self, data: bytes) -> Any:
        """Decode one value, which must use up the data. Raises ``Mismatch`` or ``LimitExceeded``."""
        if type(data) is not bytes:
            data = bytes(data)
        budget = Budget.for_input(len(data), self._budgets)
        try:
            value, at = self._read(data, 0, 0, budget, Budget() if self._is_building else None)
        except FAULTS as error:
            raise located(error) from error.__cause__

        if at < len(data):
            raise Mismatch(f"{len(data) - at:,} bytes are left over, so another schema wrote the data")
        return value


class _Slot(NamedTuple):
    """One field to read. Without a writer's field, it gets the reader's default."""

    written: Field | None
    wanted: Field
    conversion: Conversion | None
    """None if the value is dropped."""


class _Reading(Function):
    """Writes one function. Most methods write the lines for a value, and return an expression for it."""

    PARAMETERS = "data, at, depth, budget, building"

    def __init__(self, functions: Functions, defaults: Encoder, *, as_json: bool) -> None:
        super().__init__(functions)
        self.namespace.update(_GLOBALS)
        self._defaults = defaults
        self._as_json = as_json

    def whole(self, writer: Type, reader: Type, conversion: Conversion) -> None:
        """The body of a function that reads one value."""
        self.line("size = len(data)")
        self.line(f"return {self._value(writer, reader, conversion, is_whole=True)}, at")

    def part(self, slots: tuple[_Slot, ...]) -> None:
        """The body of a function that reads some fields of a wide record, as a tuple."""
        self.line("size = len(data)")
        values = [self._slot(slot) for slot in slots]
        self.line(f"return ({', '.join(values)},), at")

    def _value(self, writer: Type, reader: Type, conversion: Conversion, *, is_whole: bool = False) -> str:
        try:
            if reader is not writer and writer.kind != "union":
                reader = resolver.matching(reader, writer)
        except Mismatch as mismatch:
            return self._refusal(mismatch)

        is_inlined = self.has_room_for(writer, reader if reader.kind == "record" else writer)
        self.use_room()
        if not is_inlined and not is_whole:
            return self._call(self.later(_Reading.whole, writer, reader, conversion))

        if writer.kind == "union":
            return self._union(writer, reader, conversion, is_inlined=is_inlined)
        if writer.kind == "record":
            return self._record(writer, reader, conversion.narrowed(reader.name), is_inlined=is_inlined)
        if writer.members:
            return self._collection(writer, reader, conversion.narrowed(None))
        return self._scalar(writer, reader, conversion)

    def _call(self, function: str) -> str:
        value = self.fresh("value")
        self.line(f"{value}, at = {function}(data, at, {self.depth}, budget, building)")
        return value

    def _assigned(self, expression: str) -> str:
        value = self.fresh("value")
        self.line(f"{value} = {expression}")
        return value

    def _refusal(self, mismatch: Mismatch) -> str:
        self.line(f"raise Mismatch(*{self.name((str(mismatch), *mismatch.keys))})")
        return "None"

    def _converted(self, value: str, conversion: Conversion) -> str:
        return self._assigned(f"{self.name(conversion.convert)}({value}, building)")

    def _made(self, make: Callable[..., Any] | None, arguments: str) -> str:
        if make is None:
            return arguments
        with self.block("try:"):
            value = self._assigned(f"{self.name(make)}({arguments})")
        with self.block("except REFUSALS as error:"):
            self.line("raise ClassMismatch(str(error)) from error")
        return value

    def _union(self, writer: Type, reader: Type, conversion: Conversion, *, is_inlined: bool) -> str:
        self._index(len(writer.members), "union's branch")
        branches = [
            (branch, branch if reader is writer else reader, own)
            for branch, own in zip(writer.members, _of_each_branch(conversion, writer, reader), strict=True)
        ]
        if not is_inlined:
            table = self.functions.table([(_Reading.whole, *branch) for branch in branches])
            return self._call(f"{self.name(table)}[index]")

        value = self.fresh("value")
        for index, branch in enumerate(branches):
            with self.block(f"{'elif' if index else 'if'} index == {index}:"), self.paying():
                self.line(f"{value} = {self._value(*branch)}")
        return value

    def _index(self, count: int, what: str) -> None:
        limit = self.name(count)
        self.line(f"if (index := COUNTS[data[at]]) < {limit}: at += 1")
        self.line(f"else: index, at = read_index(data, at, {limit}, {what!r})")

    def _record(self, writer: Type, reader: Type, conversion: Conversion, *, is_inlined: bool) -> str:
        nullable = {name for name, field in reader.fields.items() if field.type.is_nullable}
        plan = conversion.record_plan(reader.name, reader.fields, nullable)
        if plan is None:
            return self._converted(self._record(writer, reader, NAMED, is_inlined=is_inlined), conversion)

        try:
            slots = _slots(writer, reader, plan)
        except Mismatch as mismatch:
            return self._refusal(mismatch)
        if not is_inlined:
            return self._wide_record(slots, plan)

        read = [(slot, self._slot(slot)) for slot in slots]
        values = {slot.wanted.name: value for slot, value in read if slot.conversion}
        if plan.takes_values:
            return self._made(plan.make, ", ".join(values.get(name, "None") for name in plan.fields))
        pairs = [f"{self.name(name)}: {values.get(name)}" for name in plan.fields]
        return self._made(plan.make, f"{{{', '.join(pairs)}}}")

    def _wide_record(self, slots: list[_Slot], plan: RecordPlan) -> str:
        size = self.fields_per_part
        parts = [(_Reading.part, tuple(slots[start : start + size])) for start in range(0, len(slots), size)]
        self.line("values = []")
        with self.block(f"for part in {self.name(self.functions.table(parts))}:"):
            self.line(f"values += {self._call('part')}")

        places = {slot.wanted.name: at for at, slot in enumerate(slots) if slot.conversion}
        order = [places.get(name, len(slots)) for name in plan.fields]
        if order != list(range(len(slots))):
            self.line("values.append(None)")
            self.line(f"values = map(values.__getitem__, {self.name(order)})")
        names = self.name(tuple(plan.fields))
        return self._made(plan.make, "*values" if plan.takes_values else f"dict(zip({names}, values))")

    def _slot(self, slot: _Slot) -> str:
        with self.inside((slot.written or slot.wanted).name):
            if slot.written is None:
                return self._default(slot.wanted, slot.conversion or PLAIN)
            return self._value(slot.written.type, slot.wanted.type, slot.conversion or PLAIN)

    def _default(self, field: Field, conversion: Conversion) -> str:
        """A default is encoded and decoded, so that it has the form of a written value."""
        self.use_room()
        if field.default is NO_DEFAULT:
            return self._refusal(Mismatch("the writer's schema lacks it, and the reader's gives it no default"))
        try:
            data = self._defaults.encode(field.type, field.default, Budget())
        except Mismatch as mismatch:
            return self._refusal(mismatch)
        if steps := len(data) // binary.BYTES_PER_STEP:
            self.line(f"budget.spend({self.name(steps)})")

        if isinstance(field.default, list | dict):  # Each record gets a new one.
            read = self.later(_Reading.whole, field.type, field.type, conversion)
            return self._assigned(f"{read}({self.name(data)}, 0, {self.depth}, budget, building)[0]")

        try:
            value = Decoder(field.type, field.type, as_json=self._as_json).decode(data)
        except Mismatch as mismatch:
            return self._refusal(mismatch)
        return self.name(value) if type(value) in conversion.kept else self._converted(self.name(value), conversion)

    def _collection(self, writer: Type, reader: Type, conversion: Conversion) -> str:
        is_map = writer.kind == "map"
        plan = conversion.plan(dict if is_map else list)
        if plan is None:
            return self._converted(self._collection(writer, reader, NAMED), conversion)

        items = self._assigned("{}" if is_map else "[]")
        rest = self._assigned("0")
        with self.block("while True:"):
            self.line(f"if not {rest} and (count := COUNTS[data[at]]) < 64: at += 1")
            self.line(f"else: count, {rest}, at = read_count(data, at, {rest})")
            self.line("if not count: break")
            with self.paying(times="count"):
                write = self._entries if is_map else self._items
                write(items, writer.members[0], reader.members[0], plan.item)
        return self._made(plan.make, items)

    def _items(self, items: str, writer: Type, reader: Type, conversion: Conversion) -> None:
        layout = binary.FLOATS.get(writer.kind)
        if layout and writer.kind == reader.kind and float in conversion.kept and not self._as_json:
            self.count_part()
            self.line(f"at = read_floats(data, at, count, {items}, {self.name(layout)})")
            return

        self.line(f"stop = len({items}) + count")
        if run := self._run(writer, reader, conversion):
            read, argument = map(self.name, run)
            self.line(f"if count >= {runs.MIN_ITEMS}: at = {read}(data, at, count, {items}, {argument})")

        index = self.fresh("index")
        with self.block(f"for {index} in range(len({items}), stop):"), self.inside(Variable(index)):
            self.line(f"{items}.append({self._value(writer, reader, conversion)})")

    def _run(self, writer: Type, reader: Type, conversion: Conversion) -> tuple[Callable[..., int], Any] | None:
        """The function of `runs` for these items and its last argument, if they are kept as they are stored."""
        if writer.kind != reader.kind or writer.kind not in ("int", "long", "boolean", "enum"):
            return None
        try:
            kind, steps = resolver.scalar_reading(reader, writer, as_json=self._as_json)
        except Mismatch:
            return None
        if steps or not _keeps(conversion, kind):
            return None

        if kind == "enum":
            return runs.read_choices, dict(zip(range(0, 128, 2), writer.symbols, strict=False))
        if kind == "boolean":
            return runs.read_choices, {0: False, 1: True}
        return runs.read_numbers, INTEGER_BITS[kind]

    def _entries(self, items: str, writer: Type, reader: Type, conversion: Conversion) -> None:
        with self.block("for _ in range(count):"):
            key = self._stored("string", writer)
            with self.inside(Variable(key)):
                self.line(f"{items}[{key}] = {self._value(writer, reader, conversion)}")

    def _scalar(self, writer: Type, reader: Type, conversion: Conversion) -> str:
        try:
            kind, steps = resolver.scalar_reading(reader, writer, as_json=self._as_json)
        except Mismatch as mismatch:
            return self._refusal(mismatch)

        value = self._stored(kind, writer)
        for step in steps:
            self.line(f"{value} = {self.name(step)}({value})")

        if conversion in (PLAIN, NAMED) or (not steps and _keeps(conversion, kind)):
            return value
        if not steps:
            return self._converted(value, conversion if kind == "null" else conversion.narrowed(None))
        with self.block(f"if type({value}) not in {self.name(conversion.kept)}:"):
            self.line(f"{value} = {self.name(conversion.convert)}({value}, building)")
        return value

    def _stored(self, kind: str, writer: Type) -> str:
        """Read a value that has no parts."""
        if kind == "null":
            return "None"

        value = self.fresh("value")
        match kind:
            case "boolean":
                self._boolean(value)
            case "int" | "long":
                self._integer(value, kind)
            case "float" | "double":
                self._float(value, kind)
            case "string":
                self._span(value, ".decode()")
            case "bytes":
                self._span(value)
            case "fixed":
                self._fixed(value, writer.size)
            case "enum":
                self._index(len(writer.symbols), "symbol")
                self.line(f"{value} = {self.name(writer.symbols)}[index]")
        return value

    def _boolean(self, value: str) -> None:
        self.line(f"if ({value} := data[at]) > 1: raise no_boolean({value})")
        self.line(f"{value} = {value} == 1; at += 1")

    def _integer(self, value: str, kind: str) -> None:
        """A number of one byte comes from a table. Only a longer one can be out of range."""
        limit = 2 ** (INTEGER_BITS[kind] - 1)
        self.line(f"if ({value} := NUMBERS[data[at]]) is not None: at += 1")
        with self.block("else:"):
            self.line(f"{value}, at = read_number(data, at)")
            self.line(f"if not {-limit} <= {value} < {limit}: raise out_of_range({value}, {kind!r})")

    def _float(self, value: str, kind: str) -> None:
        self.line(f"{value}, = unpack_{kind}(data, at); at += {binary.FLOATS[kind].size}")

    def _span(self, value: str, decoding: str = "") -> None:
        """Bytes that follow their length. `binary.read_span` takes over if the length is long, or wrong."""
        self.line("if (end := at + SPANS[data[at]]) > size: at, end = read_span(data, at)")
        self.line(f"{value} = data[at + 1 : end]{decoding}; at = end")

    def _fixed(self, value: str, size_bytes: int) -> None:
        self.line(f"if (end := at + {self.name(size_bytes)}) > size: raise Mismatch(ENDS_EARLY)")
        self.line(f"{value} = data[at:end]; at = end")


def _keeps(conversion: Conversion, kind: str) -> bool:
    """Whether a stored value of this kind needs no conversion."""
    return conversion in (PLAIN, NAMED) or _CLASSES[kind] in conversion.kept


def _of_each_branch(conversion: Conversion, writer: Type, reader: Type) -> list[Conversion]:
    """If a union has several records, one mustn't become the class of another. The reader's names count."""
    records = [branch for branch in writer.members if branch.kind == "record"]
    if conversion is PLAIN or len(records) < 2:
        return [conversion] * len(writer.members)

    budget = Budget()
    read_as = {each: each if reader is writer else branch_for(reader, each, budget) or each for each in records}
    names = frozenset(record.name for record in read_as.values())
    return [conversion.among(read_as[each].name, names) if each in read_as else conversion for each in writer.members]


def _slots(writer: Type, reader: Type, plan: RecordPlan) -> list[_Slot]:
    """The writer's fields in their order, and then the reader's others. Raises ``Mismatch``."""
    takers = resolver.takers(reader, writer)
    slots = []
    defaulted = dict(reader.fields)
    for name, written in writer.fields.items():
        if (wanted := takers.get(name)) is None:
            slots.append(_Slot(written, written, None))
        else:
            slots.append(_Slot(written, wanted, plan.fields.get(wanted.name)))
            del defaulted[wanted.name]

    return slots + [_Slot(None, field, plan.fields.get(name)) for name, field in defaulted.items()]
