"""A record names its message by position, so storing a schema must not move any message for any client."""

import base64
import random
import re

import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from support.seeds import seeds

from walrusmq.schemas.errors import DoesNotFit
from walrusmq.schemas.protobuf import ProtobufSchema

EVENT = """syntax = "proto3"; message Event { map<string, string> labels = 1;
    message Paid { int32 paid = 1; } message Refunded { int32 refunded = 1; string why = 2; } }"""


def parse(text):
    return ProtobufSchema.parse(text, {})


def random_text(chance):
    """Messages, maps, groups, oneofs and extends in any order. Each message has a field `own` of another number."""
    head = chance.choice(['syntax = "proto2";', 'syntax = "proto3";', 'edition = "2023";'])
    is_proto2, numbers = "proto2" in head, iter(chance.sample(range(1, 9000), 2000))
    label = "optional" * is_proto2

    def body(n, depth):
        parts = [statement(depth + 1) for _ in range(chance.randrange(7 - 3 * depth))]
        return f"{{ {' '.join(parts)} {label} int32 own = {n}; }}"

    def member(label, depth):
        n = next(numbers)
        is_group = is_proto2 and chance.random() < 0.6
        return f"{label} group M{n} = {n} {body(n, depth)}" if is_group else f"{label} string f{n} = {n};"

    def statement(depth):
        n, kinds = next(numbers), ["message", "message", "enum"] + ["extend"] * is_proto2
        match chance.choice(kinds + ["map", "map", "field", "oneof"] * bool(depth)):
            case "message":
                return f"message M{n} {body(n, depth)}"
            case "enum":
                return f"enum E{n} {{ V{n} = 0; }}"
            case "extend":
                return f"extend Base {{ {member(label, depth)} {member(label, depth)} }}"
            case "map":
                return f"map<string, {chance.choice(['int32', 'Base'])}> by_{n} = {n};"
            case "oneof":
                return f"oneof o{n} {{ {member('', depth)} {member('', depth)} }}"
        return member(label, depth)

    # Some builds of protoc refuse messages inside a group that comes before the file's first message.
    base = f"message Base {{ {'extensions 1 to max;' * is_proto2} }}"
    return f"{head} {chance.choice(['', 'package a.b;'])} {base} {' '.join(statement(0) for _ in range(4))}"


def descriptor_positions(messages, scope="", path=()):
    found = {}
    for index, each in enumerate(messages):
        if not each.options.map_entry:
            found[scope + each.name] = (*path, index)
            found |= descriptor_positions(each.nested_type, f"{scope}{each.name}.", (*path, index))
    return found


def text_positions(text):
    """As a client counts that sees only the declarations in the text."""
    found, blocks = {}, [("", (), [])]
    for token in re.finditer(r"\b(?:message|group) (\w+)[^{]*\{|[{}]", text):
        scope, path, siblings = blocks[-1]
        if token[0] == "}":
            blocks.pop()
        elif token[1] is None:
            blocks.append(blocks[-1])
        else:
            found[scope + token[1]] = (*path, len(siblings))
            blocks.append((f"{scope}{token[1]}.", (*path, len(siblings)), []))
            siblings.append(token[1])
    return {name: path for name, path in found.items() if not name.endswith("Entry")}


def compiled(text, folder):
    protoc = pytest.importorskip("grpc_tools.protoc")
    (folder / "a.proto").write_text(text, encoding="utf-8")
    assert protoc.main(["protoc", f"-I{folder}", f"-o{folder / 'a.pb'}", "a.proto"]) == 0, text
    return descriptor_pb2.FileDescriptorSet.FromString((folder / "a.pb").read_bytes()).file[0]


@pytest.mark.parametrize("seed", seeds(20, 1000))
def test_each_message_keeps_its_position_and_its_records_read_the_same(seed, tmp_path):
    text = random_text(random.Random(seed))
    file, pool = compiled(text, tmp_path), descriptor_pool.DescriptorPool()
    pool.Add(file)
    wanted, descriptor = descriptor_positions(file.message_type), base64.b64encode(file.SerializeToString()).decode()
    for sent, normalize in ((descriptor, False), (descriptor, True), (text, False), (text, True)):
        stored = parse(sent).canonical(normalize=normalize)
        schema = parse(stored)
        assert schema.canonical(normalize=normalize) == stored
        served = descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(schema.serialized()))
        assert descriptor_positions(served.message_type) == wanted
        if sent is descriptor and not normalize:
            assert text_positions(stored) == wanted
        else:
            assert text_positions(stored) == text_positions(text)
            assert descriptor_positions(compiled(stored, tmp_path).message_type) == wanted
        for name, path in {*wanted.items(), *text_positions(stored).items()} - {("Base", wanted["Base"])}:
            kind = message_factory.GetMessageClass(pool.FindMessageTypeByName(f"{file.package}.{name}".lstrip(".")))
            data = bytes(2 * each for each in (len(path), *path)) + kind(own=7).SerializeToString()
            assert schema.decode(data)["own"] == 7
            assert schema.decode(data, into=kind) == kind(own=7)


def test_a_position_that_clients_count_differently_is_never_guessed():
    schema = parse(EVENT)
    assert schema.decode(b"\x04\x00\x02\x12\x01x") == {"refunded": 0, "why": "x"}
    with pytest.raises(DoesNotFit, match=r"Event\.Paid, or a Event\.Refunded if Java"):
        schema.decode(b"\x04\x00\x02\x08\x05")
    with pytest.raises(DoesNotFit, match="Java would read"):
        schema.encode({"paid": 5}, message="Event.Paid")


def test_a_map_that_no_message_follows_has_one_text_in_both_forms():
    schema = parse('syntax = "proto3"; message A { message B {} map<int32, B> m = 1; }')
    assert parse(schema.serialized()).canonical() == schema.canonical()
