"""No option of ``produce`` discards or moves data in silence, and a dump that may have lost some gets a warning."""

import json
import random
import sys
from datetime import UTC, timedelta, timezone

import pytest
from support.seeds import seeds

from walrusmq.cli.produce.csv_cells import CellReader
from walrusmq.cli.produce.csv_options import _date_formats
from walrusmq.cli.produce.notices import WarningText
from walrusmq.cli.produce.record_formats import BadInput, RecordReader
from walrusmq.cli.produce.syntax import Syntax
from walrusmq.schemas.json_schema.schema import JsonSchema
from walrusmq.schemas.schema import FieldForm, FieldKind

CSV = Syntax("t", format="csv")
DUMP = Syntax("t", as_json=True)
TOKYO = timezone(timedelta(hours=9))


def noting(notes):
    return lambda text: notes.append(f"Warning: {text}." if isinstance(text, WarningText) else text)


def load(text, syntax=CSV, size=1000, **options):
    """The records, and all notes as one text."""
    notes = []
    data = text if isinstance(text, bytes) else text.encode()
    reader = RecordReader(syntax._replace(**options), noting(notes))
    chunks = [data[at : at + size] for at in range(0, len(data), size)]
    return [sent for chunk in (*chunks, b"") for _, sent in reader.feed(chunk)], " ".join(notes)


def lines(first, last=None):
    return (range(first, (last or first) + 1),)


@pytest.mark.parametrize("seed", seeds(3, 100))
def test_with_any_options_each_row_is_sent_whole_under_its_names_or_the_user_is_told(seed):
    chance = random.Random(seed)
    names = ["id", "name", "tier"]
    silent_loads = 0
    for _ in range(300):
        tiers = chance.choice([["gold", "silver", "tier"], ["1", "2"]])
        rows = [[f"k{row}", chance.choice(["Ann", "Bo"]), chance.choice(tiers)] for row in range(chance.randint(2, 5))]
        has_header = chance.random() < 0.5
        text = "".join(",".join(cells) + "\n" for cells in [names] * has_header + rows)

        header_line = chance.choice([None, None, 0, 2, 3])
        columns = tuple(chance.sample(names, 3) if has_header and header_line is None else names)
        try:
            records, notes = load(text, columns=columns, header_line=header_line, delimiter=chance.choice([None, ";"]))
        except BadInput:
            continue

        if not notes:
            silent_loads += 1
            assert [json.loads(sent.value) for sent in records] == [dict(zip(names, row, strict=True)) for row in rows]

    assert silent_loads > 5


@pytest.mark.parametrize(
    ("text", "options", "cause", "remedy", "count"),
    [
        ("Who,What\n", {"columns": ("a", "b")}, "--header-line 1 to leave", {"header_line": 1}, 0),
        ("Ann,gold\nBo,tin\n", {"columns": ("a", "b")}, "--header-line 0 to send it", {"header_line": 0}, 2),
        ("Who,What\nBo,tin\n", {"columns": ("a", "b")}, "--header-line 1 to leave", {"header_line": 1}, 1),
        ("al,user\nbo,admin\n", {"columns": ("user", "role")}, "--header-line 0 to send it", {"header_line": 0}, 2),
        ("b,a\n1,2\n", {"columns": ("a", "b")}, "in the file's order", {"columns": ("b", "a")}, 1),
        ("A,B\n1,2\n", {"columns": ("a", "b"), "header_line": 0}, "use --header-line 1", {"header_line": 1}, 1),
        ("a,b\nx,1\ny,2\n", {"header_line": 2}, "use --header-line 1", {"header_line": 1}, 2),
        ("a,b\nx,1\ny,2\n", {"header_line": 2}, "add --skip-lines 1-1", {"skipped_lines": lines(1)}, 1),
        ("a,b\nx,y\n", {"header_line": 1, "skipped_lines": lines(1)}, "or use 0", {"header_line": 0}, 1),
        ("a,b\n1,2\n", {"delimiter": ";"}, "use --delimiter ','", {"delimiter": ","}, 1),
        ("a,b\n1,2\n", {"delimiter": ";"}, "add --header-line 1", {"header_line": 1}, 1),
        ('a,b\n1,"x\ny\nz"\n2,w\n', {"skipped_lines": lines(3)}, "all of them", {"skipped_lines": lines(2, 4)}, 1),
        ('a,b\n"x\ny",1\n2,w\n', {"skipped_lines": lines(2)}, "skip 2-3", {"skipped_lines": lines(2, 3)}, 1),
        ("id name\n1 Ann\n", {}, "add --delimiter ' '", {"delimiter": " "}, 1),
        ("street name\n1 Main\n", {}, "otherwise --delimiter ,", {"delimiter": ","}, 1),
        ("a,PIN\n1,2\n", {"is_ragged": True, "skipped_columns": ("pim",)}, "'pim'", {"skipped_columns": ("PIN",)}, 1),
        ('[\n{"a": 1},\n{"a": 2}\n]\n', {"format": "lines"}, "--format json", {"format": "json"}, 2),
        ('{"a": 1},\n{"a": 2}\n', {"format": "lines"}, "or --format lines", {"is_chosen": True}, 2),
        ('{"a": 1}\n', {"format": "lines", "separator": b":"}, "add --format lines", {"is_chosen": True}, 1),
    ],
)
@pytest.mark.parametrize("size", [1, 1000])
def test_a_contradiction_gets_a_warning_with_a_remedy_that_works(text, options, cause, remedy, count, size):
    _, notes = load(text, size=size, **options)
    assert notes.startswith("Warning: ")
    assert cause in notes

    records, notes = load(text, size=size, **options | remedy)
    assert len(records) == count
    assert "Warning" not in notes


@pytest.mark.parametrize(
    ("text", "options", "first"),
    [
        ("Vorname,Stadt\nAnna,Bonn\nOmar,Ulm\n", {"columns": ("name", "city")}, {"name": "Anna", "city": "Bonn"}),
        ("lon,lat\n48,2\n", {"columns": ("lat", "lon")}, {"lat": "48", "lon": "2"}),
        ("Sales,in EUR\nregion,2024\nnorth,5\n", {"header_line": 2}, {"region": "north", "2024": "5"}),
        ("# exported\nid\n1\n", {"header_line": 1, "skipped_lines": lines(1)}, {"id": "1"}),
        ('id,item\n1,"broken\n2,tea\n3,pipe 12"\n', {"skipped_lines": lines(2)}, {"id": "2", "item": "tea"}),
        ("item\nNESCAFÉ®\n".encode("cp1252"), {"encoding": "cp1252"}, {"item": "NESCAFÉ®"}),
        ("City, State\nReno, NV\n", {"delimiter": ";"}, {"City, State": "Reno, NV"}),
    ],
)
def test_an_option_wins_over_what_the_file_seems_to_say(text, options, first):
    assert json.loads(load(text, **options)[0][0].value) == first


def test_columns_that_cant_fit_the_table_are_refused():
    with pytest.raises(BadInput, match="--skip-lines if that is a title"):
        load("Staff\nAnn,x\n", columns=("a", "b"), header_line=0)


@pytest.mark.parametrize("rows_before", [0, 50])
def test_a_line_with_a_stray_quote_can_be_skipped_and_half_a_row_gets_a_warning(rows_before):
    start = "a,b\n" + "1,x\n" * rows_before
    skipped = lines(rows_before + 2)

    records, notes = load(start + '2,"big\n3,"y"\n4,"two\nlines"\n', skipped_lines=skipped)
    assert (len(records), notes) == (rows_before + 2, "")
    assert "leaves out only some" in load(start + '"two\nlines",2\n', skipped_lines=skipped, header_line=1)[1]


@pytest.mark.parametrize(
    ("text", "options", "note"),
    [
        ("Ann,unknown\nBo,1\n", {"columns": ("a", "b")}, "Line 1 ('Ann', ...) is the header"),
        ("b,a\n1,2\n", {"columns": ("a", "b"), "header_line": 1}, "line 1 has it as column 2"),
        ("win,spam\nhi,ham\n", {"columns": ("text", "spam")}, "line 1 ('win', ...) is the header"),
        ("Who,Tier,\nAnn,gold,\nBo,tin,\n", {"columns": ("a", "b")}, "line 1 ('Who', ...) is the header"),
        ("First Name,Town\nAnn,Paris\n", {"columns": ("name", "city")}, "line 1 ('First Name', ...) is the header"),
        ("land,2022,2023\nPeru,5,7\n", {"columns": ("a", "b", "c")}, "line 1 ('land', ...) is the header"),
        ("id,name,login\n1,Ann,al\n", {"columns": ("id", "full_name", "name")}, "line 1 has it as column 2"),
        ("Ann,7\nBo,1\n", {"columns": ("a", "b"), "header_line": 1}, "Line 1 ('Ann', ...) is the header"),
        ("a,b\nAnn,x\nBo,y\n", {"skipped_lines": lines(1)}, "Line 2 is the header ('Ann'"),
        ("a,b\nAnn,x\nBo,y\n", {"header_line": 2}, "line 1 is as wide"),
        ("\nAnn,x\nBo,y\n", {"header_line": 1}, "Line 2 is the header ('Ann'"),
        ("a,b\n" + "1,2\n" * 20, {"skipped_lines": lines(5, sys.maxsize)}, "has left out 17 lines"),
    ],
)
def test_lines_that_may_be_rows_are_left_out_with_a_note(text, options, note):
    assert note in load(text, **options)[1]


@pytest.mark.parametrize(
    ("text", "options"),
    [
        ("ID,Name\nx,Ann\n", {"columns": ("id", "name")}),
        ("ID,Full Name\n1,Ann\n", {"columns": ("id", "name")}),
        ("ID,Full Name\nx,Ann\n", {"columns": ("id", "name")}),
        ("Orders,\nid,name\nx,Ann\n", {"header_line": 2}),
        ("name\nLee, Ann\nRay, Bo\n", {"delimiter": ";"}),
        ("a,b\nGruß“,é\n".encode("cp1252"), {"encoding": "cp1252"}),
        ("a,b\né,x\n".encode("utf-8-sig"), {"encoding": "cp1252"}),
        ('{"id": 1}:tea\n', {"format": "lines", "separator": b":t"}),
    ],
)
def test_options_that_agree_with_the_file_need_no_word(text, options):
    records, notes = load(text, **options)
    assert records
    assert not notes


@pytest.mark.parametrize("is_ragged", [False, True])
@pytest.mark.parametrize(
    ("options", "name"),
    [({}, "PIN"), ({"renamed": (("PIN", "code"),)}, "code"), ({"columns": ("id", "code")}, "code")],
)
def test_a_skipped_column_that_just_misses_is_refused(is_ragged, options, name):
    with pytest.raises(BadInput, match=f"use --skip-column '{name}'"):
        load("id,PIN\n1,2\n", skipped_columns=("pin",), is_ragged=is_ragged, **options)

    (sent,), _ = load("id,PIN\n1,2\n", skipped_columns=(name,), is_ragged=is_ragged, **options)
    assert json.loads(sent.value) == {"id": "1"}


def cell_for(field, cell, date_formats=(), zone=None):
    forms = JsonSchema.parse(json.dumps({"properties": {"a": field}}), {}).field_forms()
    return CellReader(forms, decimal=None, date_formats=date_formats, zone=zone).read({"a": cell})["a"]


def test_the_dates_of_a_json_schema_are_read_as_the_options_say_and_otherwise_stay_text():
    date = {"type": "string", "format": "date"}
    stamp = {"anyOf": [{"type": "string", "format": "date-time"}, {"type": "null"}]}

    assert cell_for(date, "04/03/2024", ["%d/%m/%Y"]) == "2024-03-04"
    assert cell_for(stamp, "2024-03-04 09:30", zone=TOKYO) == "2024-03-04T09:30:00+09:00"
    assert cell_for(stamp, "", zone=TOKYO) is None

    assert cell_for(stamp, "2024-03-04 09:30") == "2024-03-04 09:30"
    assert cell_for(date, "04/03/2024", zone=TOKYO) == "04/03/2024"
    assert cell_for({"anyOf": [date, {"type": "string"}]}, "soon", ["%d/%m/%Y"]) == "soon"


def test_a_json_schemas_date_that_the_options_cant_read_stays_text():
    stamp = {"type": "string", "format": "date-time"}
    schema = JsonSchema.parse(json.dumps({"properties": dict.fromkeys("ab", stamp), "required": ["a"]}), {})
    notes = []
    cells = CellReader(schema.field_forms(), decimal=None, date_formats=(), zone=UTC, note=noting(notes))

    assert (cells.read({"a": "", "b": ""}), notes) == ({"a": ""}, [])
    assert [cells.read({"a": text})["a"] for text in ("soon", "never")] == ["soon", "never"]
    (note,) = notes
    assert note.startswith("Warning: 'soon' in the column 'a' isn't a date")


def cells_of(kind, *date_formats, zone=None, **options):
    forms = {"a": FieldForm(kind, is_nullable=False)}
    return CellReader(forms, decimal=None, date_formats=date_formats, zone=zone, **options)


@pytest.mark.parametrize(("marks", "option"), [("\xa0\u202f\u2009", " "), ("\u2019\u02bc", "'")])
def test_thousands_may_have_the_marks_of_a_spreadsheet(marks, option):
    for mark in marks:
        row = {"a": f"1{mark}234{mark}567"}
        assert cells_of(FieldKind.INTEGER, thousands=option).read(row) == {"a": 1_234_567}
        with pytest.raises(ValueError, match=f"add --thousands {option!r} for 1234567"):
            cells_of(FieldKind.INTEGER).read(row)


@pytest.mark.parametrize(
    ("pattern", "cell"),
    [("%z %Y%m%d", "+0900 20240304"), ("%z %Y%m%d", "+09:00 20240304"), ("%w %z %d%m%Y", "1 +0900 4032024")],
)
def test_a_pattern_may_have_its_zone_first(pattern, cell):
    assert cells_of(FieldKind.TIMESTAMP, pattern).read({"a": cell}) == {"a": "2024-03-04T00:00:00+09:00"}


def test_a_pattern_drops_no_date_in_silence():
    notes = []
    times = cells_of(FieldKind.TIME, "excel", note=noting(notes))
    times.read({"a": "0.25"})
    assert not notes
    times.read({"a": "44013.25"})
    assert notes[0].startswith("Warning: cells such as '44013.25' lose their date")


@pytest.mark.parametrize(
    ("kind", "pattern", "cell", "read", "remedy"),
    [
        (FieldKind.TIME, "%H:%M %p", "13:30 PM", "13:30:00", "as %I"),
        (FieldKind.TIME, "%I:%M", "09:30", "09:30:00", "as %H"),
        (FieldKind.TIME, "%d %H:%M", "01 13:30", "13:30:00", "is %m"),
        (FieldKind.DATE, "%B", "March", "1900-03-01", "add the year"),
        (FieldKind.TIMESTAMP, "%Y-%m-%d UTC", "2024-03-04 UTC", "2024-03-04T00:00:00+09:00", "--time-zone UTC"),
        (FieldKind.TIMESTAMP, "%Y-%m-%d GMT +9", "2024-03-04 GMT +9", "2024-03-04T00:00:00+09:00", None),
    ],
)
def test_a_pattern_that_may_move_the_time_gets_one_warning(kind, pattern, cell, read, remedy):
    notes = []
    cells = cells_of(kind, pattern, zone=TOKYO, note=noting(notes))
    assert cells.read({"a": cell}) == cells.read({"a": cell}) == {"a": read}
    assert [note.startswith("Warning: ") and remedy in note for note in notes] == [True] * bool(remedy)


@pytest.mark.parametrize(
    ("pattern", "cell", "remedy"),
    [
        ("%m/%d/%Y", "25/04/2026", "%d/%m/%Y"),
        ("%d%m%Y", "04252026", "%m%d%Y"),
        ("%Y-%d-%m", "2026-04-25", "%Y-%m-%d"),
        ("%d.%m.%Y %H:%M", "04.25.2026 00:00", "'%m.%d.%Y %H:%M'"),
    ],
)
def test_a_date_that_only_fits_the_other_way_round_is_refused(pattern, cell, remedy):
    with pytest.raises(ValueError, match=f"day and month exchanged.* use --date-format {remedy}$"):
        cell_for({"type": "string", "format": "date"}, cell, [pattern])
    with pytest.raises(ValueError, match="day and month exchanged"):
        cells_of(FieldKind.DATE, pattern).read({"a": cell})


def test_a_refusal_names_the_patterns_that_a_cell_does_not_fit():
    with pytest.raises(ValueError, match=r"doesn't fit .*%H:%M.* either, so correct --date-format"):
        cells_of(FieldKind.TIME, "%H:%M").read({"a": "01:30 PM"})


def test_a_date_that_fits_no_order_or_another_option_isnt_refused():
    date = {"type": "string", "format": "date"}
    assert cell_for(date, "31/31/2026", ["%m/%d/%Y"]) == "31/31/2026"
    assert cell_for(date, "2026-04-25", ["%m/%d/%Y"]) == "2026-04-25"
    assert cell_for(date, "25/04/2026", ["%m/%d/%Y", "%d/%m/%Y"]) == "2026-04-25"
    assert cells_of(FieldKind.DATE, "%d%m%y", "raw").read({"a": "123199"}) == {"a": 123199}


@pytest.mark.parametrize(
    ("pattern", "cell", "problem"),
    [
        ("%H:%M %p", "01:30 PM", "01:30, not 13:30: use --date-format '%I:%M %p'"),
        ("%H:%M %p", "12:30 am", "12:30, not 00:30"),
        ("%p %H:%M", "PM 1:30", "01:30, not 13:30"),
        ("%I:%M PM", "01:30 PM", "01:30, not 13:30: use --date-format '%I:%M %p'"),
        ("%H:%Mpm", "01:30pm", "01:30, not 13:30: use --date-format %I:%M%p"),
    ],
)
def test_an_hour_that_contradicts_its_am_or_pm_is_refused(pattern, cell, problem):
    with pytest.raises(ValueError, match=f"would be read as {problem}"):
        cells_of(FieldKind.TIME, pattern).read({"a": cell})


@pytest.mark.parametrize(
    ("pattern", "cell"),
    [
        ("%H:%M %p", "09:15 AM"),
        ("%H:%M %p", "12:30 PM"),
        ("%H:%M %p", "00:30 AM"),
        ("%H:%M am Abend", "12:30 am Abend"),
    ],
)
def test_an_hour_that_is_read_right_passes(pattern, cell):
    assert cells_of(FieldKind.TIME, pattern).read({"a": cell}) == {"a": f"{cell[:5]}:00"}


KAFKACTL = {"Partition": 0, "Offset": 0, "Key": "k", "Value": "tea", "Timestamp": "2026-01-31T12:00:00Z"}
KCAT = {"topic": "t", "partition": 0, "offset": 0, "key": "k", "payload": "tea"}
KAF = KCAT | {"timestamp": "2026-01-31T12:00:00Z", "headers": []}
RPK = {"topic": "t", "value": "tea", "timestamp": 1_700_000_000_000, "partition": 0, "offset": 0}


@pytest.mark.parametrize(
    ("dump", "lossy", "warning"),
    [
        (KAFKACTL, {"Key": "AAAAyA=="}, "kafkactl"),
        (KAFKACTL, {"Value": "CJYB//4="}, "kafkactl"),
        (KAFKACTL, {"Headers": {"h": "/w=="}}, "kafkactl"),
        (KCAT, {"payload": "a\ufffd"}, "U+FFFD"),
        (RPK, {"value": "a\ufffd"}, "U+FFFD"),
    ],
)
def test_a_dump_that_may_have_lost_binary_data_gets_one_warning(dump, lossy, warning):
    whole, doubtful = (json.dumps(fields, ensure_ascii=False) + "\n" for fields in (dump, dump | lossy))
    records, notes = load(whole + doubtful * 2, DUMP)

    assert len(records) == 3
    assert notes.startswith("Warning: line 2 ")
    assert notes.count(warning) == 1


def test_a_dump_that_keeps_binary_data_gets_no_warning():
    assert load('{"value": "\ufffd"}\n' + json.dumps({"Value": ""} | KAFKACTL | {"Key": "AAAAyA=="}), DUMP)[1] == ""


def test_a_dump_of_kaf_is_refused_for_what_it_loses():
    with pytest.raises(BadInput, match=r"is from kaf, .* add --content-only"):
        load(json.dumps(KAF), DUMP)

    (sent,), notes = load(json.dumps(KAF), DUMP, content_only=True)
    assert (sent.key, sent.value) == (b"k", b"tea")
    assert "loses binary data" in notes


def test_content_under_another_name_does_not_become_a_tombstone():
    with pytest.raises(BadInput, match='would drop its field "payload"'):
        load('{"key": "k", "payload": "tea"}', DUMP, content_only=True, missing_value="tombstone")
    assert 'spelt "key"' in load('{"Key": "k", "value": "tea"}', DUMP, content_only=True)[1]


def test_the_option_takes_a_day_without_a_year_on_every_python():
    assert _date_formats(None, None, ("%d.%m.",)) == ("%d.%m.",)
