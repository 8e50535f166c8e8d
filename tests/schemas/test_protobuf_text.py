"""The grammar of ``.proto`` text: what is stored for it, what is refused, and each rule of compatibility."""

import base64
import itertools
import re

import pytest
from google.protobuf import descriptor_pb2

from walrusmq.schemas.errors import InvalidSchema
from walrusmq.schemas.protobuf import ProtobufSchema
from walrusmq.schemas.protobuf.linker import MAX_NAME_LENGTH
from walrusmq.schemas.protobuf.parser import MAX_NESTING, SCALARS

#: A registry looks schemas up by their stored text, so the layout of these may never change.
STORED = {
    "proto3": """\
syntax = "proto3";
package sea.tides;

import public "google/type/date.proto";
import "google/protobuf/descriptor.proto";

option java_package = "é";
option optimize_for = CODE_SIZE;
option (sea.tides.marks) = "\\377";
option (sea.tides.marks) = "b";

message Tide {
  reserved 7;
  reserved 9 to 11;
  reserved 20 to max;
  reserved "old";

  option deprecated = true;

  optional int32 height = 4 [json_name = "H", deprecated = true];
  repeated string port_names = 2;
  message Before {}
  map<string, Before> by_name = 1;

  oneof at {
    google.type.Date day = 5;
    Moon moon = 3;
  }

  enum Moon {
    reserved 5 to max;
    reserved "HALF";

    option allow_alias = true;

    NEW = 0;
    DARK = 0 [deprecated = true];
    WANING = -1;
  }
}
message Empty {}

extend google.protobuf.FileOptions {
  repeated bytes marks = 5000;
}

service Tides {
  option deprecated = true;

  rpc Get (Empty) returns (stream Tide);
  rpc Put (stream Tide) returns (Empty) {
    option deprecated = true;
  }
}
""",
    "proto2": """\
syntax = "proto2";

message Tide {
  required string name = 1 [default = "a\\n"];
  optional bytes mark = 2 [default = "\\377"];
  optional sfixed32 height = 3 [default = -16];
  optional Moon moon = 4 [default = FULL];
  message Before {}
  repeated group Line = 5 [deprecated = true] {
    optional Before before = 1;
  }
  oneof choice {
    group Chosen = 6 {}
  }

  extensions 100 to 199;
  extensions 300;

  message After {}

  extend Tide {
    optional int32 inner = 100;
  }
}
extend Tide {
  optional group Outer = 101 {}
}
message Last {}
enum Moon {
  FULL = 1;
}
""",
    "editions": """\
edition = "2023";

message Tide {
  reserved old;

  int32 height = 1 [features = { field_presence: LEGACY_REQUIRED }];
}
""",
}


def parse(text, **references):
    return ProtobufSchema.parse(text, references)


def descriptor_of(text):
    return descriptor_pb2.FileDescriptorProto.FromString(base64.b64decode(parse(text).serialized()))


@pytest.mark.parametrize("syntax", STORED)
def test_the_stored_text_does_not_depend_on_spacing_or_form(syntax):
    text = STORED[syntax]
    squeezed = re.sub(r"\s*\n\s*", "/* */", text)
    assert parse(squeezed).canonical() == text
    assert parse(parse(text).serialized()).canonical() == text


def test_normalizing_sorts_imports_and_fields():
    one, other = (
        parse(f'syntax = "proto3"; {imports} message T {{ {fields} }}')
        for imports, fields in [
            ('import "a"; import "b";', "int32 a = 1; T b = 2;"),
            ('import "b"; import "a";', "T b = 2; int32 a = 1;"),
        ]
    )
    assert one.identity() != other.identity()
    assert one.identity(normalize=True) == other.identity(normalize=True) == other.canonical(normalize=True)


@pytest.mark.parametrize(
    ("spelled", "plain"),
    [
        ("message T { optional int32 a = 0x1F; }", "message T { optional int32 a = 31; }"),
        ("message T { optional int32 a = 017; }", "message T { optional int32 a = 15; }"),
        ("enum E { A = -0X10; B = -010; }", "enum E { A = -16; B = -8; }"),
        ('; import weak "a"; message T { ; } ;', 'import "a"; message T {}'),
        ("""import 'a' "b";""", 'import "ab";'),
        ("package a . b; message T { optional . a.b .T t = 1; }", "package a.b; message T { optional T t = 1; }"),
        (
            'message T { reserved 1, 2; reserved "a", "b"; }',
            'message T { reserved 1; reserved 2; reserved "a"; reserved "b"; }',
        ),
        ('message T { optional int32 a_b = 1 [json_name = "aB"]; }', "message T { optional int32 a_b = 1; }"),
        ("message T {} service S { rpc R (T) returns (T) {} }", "message T {} service S { rpc R (T) returns (T); }"),
        ("option (a) = {b:-1 c:<d:[1,+2]>};", "option (a) = { b : - 1 c: < d: [ 1 , + 2 ] > };"),
    ],
)
def test_two_spellings_are_one_schema(spelled, plain):
    assert parse(spelled).canonical() == parse(plain).canonical()


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        (" \n", "the schema is empty"),
        ("AAA", "neither .proto text nor"),
        ('syntax = "proto4";', "line 1: syntax 'proto4' isn't supported"),
        ('syntax = "2023";', "line 1: syntax '2023' isn't supported"),
        ('edition = "proto3";', "line 1: edition 'proto3' isn't supported"),
        ("syntax = proto3;", "line 1: expected a string, found 'proto3'"),
        ('syntax "proto3";', "line 1: expected '=', found"),
        ('syntax = "proto3" message T {}', "line 1: expected ';', found 'message'"),
        ("package a;\npackage b;", "line 2: expected a definition, such as 'message', found 'package'"),
        ("package a", "line 1: expected ';', found the end"),
        ("package a.;", "line 1: expected a name"),
        ("package a..b;", "line 1: 'a..b' is not a name"),
        (f"package {'a' * (MAX_NAME_LENGTH + 1)};", "the package's name is longer"),
        ("message T {}\n\n#", "line 3: can't read '#'"),
        ("message 1 {}", "line 1: expected a name, found '1'"),
        ("message T }", "line 1: expected '{', found '}'"),
        ("message T { int32 a = 1; }", "line 1: a proto2 field begins with"),
        ("message T { optional int32 a 1; }", "line 1: expected '=', found '1'"),
        ("message T { optional int32 a = b; }", "line 1: expected an integer, found 'b'"),
        ("message T { optional int32 a = 1 }", "line 1: expected ';', found '}'"),
        ("message T { optional int32 a = 1 [deprecated = true; }", "line 1: expected ']', found ';'"),
        ("message T { optional int32 a = 1 [packed = 7]; }", "line 1: "),
        ("message T { oneof o { optional int32 a = 1; } }", "line 1: a field of a oneof can't be optional"),
        ("message T { oneof o { map<int32, T> a = 1; } }", "line 1: a map can't be in a oneof"),
        ("extend T { map<int32, T> a = 1; }", "line 1: a map can't be in a oneof or an extend"),
        ("message T { map<int32 T> a = 1; }", "line 1: expected ',', found 'T'"),
        ("message T { repeated map<int32, T> a = 1; }", "line 1: expected a name, found '<'"),
        ("message T { reserved 1 }", "line 1: expected ';', found '}'"),
        ("message T { reserved a; }", "line 1: expected a string, found 'a'"),
        ("message T { extensions 1 }", "line 1: expected ';', found '}'"),
        ("message T { option deprecated = true }", "line 1: expected ';', found '}'"),
        ('syntax = "proto3"; message T { group G = 1 {} }', "line 1: only proto2 has groups"),
        ("enum E { A 1; }", "line 1: expected '=', found '1'"),
        ("enum E { A = 1 }", "line 1: expected ';', found '}'"),
        ("option a = ;", "line 1: expected a value, found ';'"),
        ("option a = };", "line 1: expected a value, found '}'"),
        ("option a = {", "line 1: expected a value, found the end"),
        ("option a 1;", "line 1: expected '=', found '1'"),
        ("option (a = 1;", "line 1: expected ')', found '='"),
        (f"option a = {'{' * (MAX_NESTING + 1)}", "line 1: expected a value that nests at most"),
        (f"option {'a.' * (MAX_NESTING + 1)}a = 1;", "line 1: the option's name has too many parts"),
        ("service S { R (T) returns (T); }", "line 1: expected 'rpc', found 'R'"),
        ("service S { rpc R T) returns (T); }", "line 1: expected '(', found 'T'"),
        ("service S { rpc R (T returns (T); }", "line 1: expected ')', found 'returns'"),
        ("service S { rpc R (T) (T); }", "line 1: expected 'returns', found '('"),
        ("service S { rpc R (T) returns (T) { a } }", "line 1: expected an option, found 'a'"),
        ("enum E { A = 1; } service S { rpc R (E) returns (E); }", "'E' is not defined, in the file"),
        ("package a; message T { optional a x = 1; }", "'a' is not defined, in a.T"),
        ('import "google/type/none.proto"; message T { optional N n = 1; }', "'N' is not defined, in T; the import"),
    ],
    ids=lambda text: text[:40],
)
def test_each_flaw_of_a_text_is_named_with_its_line(text, complaint):
    with pytest.raises(InvalidSchema, match=f"^{re.escape(complaint)}"):
        parse(text)


@pytest.mark.parametrize(
    "text",
    [
        "message A {" * MAX_NESTING + "}" * MAX_NESTING,
        f"message {'A' * MAX_NAME_LENGTH} {{}}",
        f"package {'a' * MAX_NAME_LENGTH};",
        f"option (a) = {'{' * MAX_NESTING}{'}' * MAX_NESTING};",
        "package a; message a { optional a inner = 1; } message T { optional int32 a = 1; optional .a.T other = 2; }",
    ],
    ids=["messages", "name", "package", "value", "shadows"],
)
def test_a_text_at_the_limits_is_accepted(text):
    stored = parse(text).canonical()
    assert parse(stored).canonical() == stored


def test_an_optional_field_of_proto3_gets_a_oneof_with_a_free_name():
    (message,) = descriptor_of(
        'syntax = "proto3"; message T { optional int32 a = 1; oneof _a { int32 b = 2; } optional int32 c = 3; }'
    ).message_type
    assert [message.oneof_decl[field.oneof_index].name for field in message.field] == ["X_a", "_a", "_c"]


def test_a_descriptor_keeps_only_the_imports_that_a_client_can_load():
    text = 'import "gone"; import public "google/type/date.proto"; import "google/type/date.proto";'
    file = descriptor_of(text)
    assert (list(file.dependency), list(file.public_dependency)) == (["google/type/date.proto"], [0])
    assert ProtobufSchema.imports(text) == ["gone", *["google/type/date.proto"] * 2]


def test_a_type_of_a_references_reference_can_be_used():
    inner = parse("message Inner { optional int32 a = 1; }")
    middle = parse('import public "inner";', inner=inner)
    outer = parse('import "middle"; message T { optional Inner inner = 1; }', middle=middle)
    assert outer.decode(outer.encode({"inner": {"a": 1}})) == {"inner": {"a": 1}}


def problems(reader, writer):
    return [(each.rule, each.field) for each in parse(reader).problems(parse(writer))]


def test_scalars_are_interchangeable_as_protobufs_guide_lists_them():
    groups = [
        "int32 int64 uint32 uint64 bool E",
        "sint32 sint64",
        "fixed32 sfixed32",
        "fixed64 sfixed64",
        "string bytes",
    ]
    schemas = {kind: parse(f"message T {{ optional {kind} a = 1; }} enum E {{ A = 0; }}") for kind in [*SCALARS, "E"]}

    for reader, writer in itertools.permutations(schemas, 2):
        is_alike = any({reader, writer} <= set(group.split()) for group in groups)
        rule = "FIELD_KIND_CHANGED" if "E" in (reader, writer) else "FIELD_SCALAR_KIND_CHANGED"
        assert [each.rule for each in schemas[reader].problems(schemas[writer])] == [rule] * (not is_alike)


@pytest.mark.parametrize(
    ("reader", "writer", "found"),
    [
        ("required int32 a = 1;", "", [("REQUIRED_FIELD_ADDED", "T.a")]),
        ("", "required int32 a = 1;", [("REQUIRED_FIELD_REMOVED", "T.a")]),
        ("optional int32 new = 1;", "required int32 old = 1;", [("REQUIRED_FIELD_REMOVED", "T.new")]),
        ("required int32 a = 1;", "required int32 a = 1;", []),
        ("optional int32 a = 1;", "repeated int32 a = 1;", [("FIELD_NUMERIC_LABEL_CHANGED", "T.a")]),
        ("repeated int32 a = 1;", "optional int32 a = 1;", []),
        ("optional string a = 1;", "repeated string a = 1;", []),
        ("optional T a = 1;", "repeated T a = 1;", []),
        ("optional T b = 2;", "optional int32 a = 1; optional int32 b = 2;", [("FIELD_KIND_CHANGED", "T.b")]),
        ("", "message A {} message B {}", [("MESSAGE_REMOVED", "T.B"), ("MESSAGE_REMOVED", "T.A")]),
        ("message A {}", "", []),
        ("optional A a = 1; message A {}", "optional T a = 1;", [("FIELD_NAMED_TYPE_CHANGED", "T.a")]),
        ("map<int32, T> new = 1;", "map<int64, T> old = 1;", []),
        ("", "map<int32, T> old = 1;", []),
        ("map<string, T> new = 1;", "map<int32, T> old = 1;", [("FIELD_SCALAR_KIND_CHANGED", "T.NewEntry.key")]),
        ("map<int32, T> a = 1;", "repeated T a = 1;", [("FIELD_NAMED_TYPE_CHANGED", "T.a")]),
        ("oneof o { int32 a = 1; int32 b = 2; }", "optional int32 a = 1;", []),
        ("oneof new { int32 a = 1; int32 b = 2; }", "oneof old { int32 a = 1; int32 b = 2; }", []),
        (
            "oneof o { int32 a = 1; int32 b = 2; }",
            "optional int32 a = 1; optional int32 b = 2;",
            [("MULTIPLE_FIELDS_MOVED_TO_ONEOF", "T.b")],
        ),
        (
            "oneof o { int32 a = 1; int32 b = 2; }",
            "oneof o { int32 a = 1; } oneof p { int32 b = 2; }",
            [("MULTIPLE_FIELDS_MOVED_TO_ONEOF", "T.b")],
        ),
    ],
)
def test_each_change_of_a_message_has_its_rule(reader, writer, found):
    assert problems(f"message T {{ {reader} }}", f"message T {{ {writer} }}") == found


def test_another_package_is_the_only_problem_that_is_reported():
    assert problems("package a;", "package b; message T {}") == [("PACKAGE_CHANGED", "package")]


def test_an_edition_requires_a_field_by_a_feature():
    assert problems(STORED["editions"], 'edition = "2023"; message Tide {}') == [
        ("REQUIRED_FIELD_ADDED", "Tide.height")
    ]
