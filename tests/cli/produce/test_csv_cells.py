"""A cell is read by its field's type, or refused if it could mean two things."""

import json
from datetime import UTC
from zoneinfo import ZoneInfo, available_timezones

import pytest

from walrusmq.cli.produce.csv_cells import CellReader
from walrusmq.schemas.avro.schema import AvroSchema

DATE = {"type": "int", "logicalType": "date"}
TIME = {"type": "int", "logicalType": "time-millis"}
STAMP = {"type": "long", "logicalType": "timestamp-millis"}
MONEY = {"type": "bytes", "logicalType": "decimal", "precision": 9, "scale": 2}
REGION = {"type": "enum", "name": "Region", "symbols": ["EU", "NA"]}


def reader_for(kind, decimal=None, date_formats=(), zone=None, **more):
    schema = AvroSchema.parse(json.dumps({"type": "record", "name": "R", "fields": [{"name": "a", "type": kind}]}), {})
    return schema, CellReader(schema.field_forms(), decimal=decimal, date_formats=date_formats, zone=zone, **more)


def stored(kind, cell, **options):
    schema, reader = reader_for(kind, **options)
    return schema.decode(schema.encode(reader.read({"a": cell}), as_json=True), as_json=True)["a"]


@pytest.mark.parametrize(
    ("kind", "cell", "value"),
    [
        ("double", "-.5", -0.5),
        ("double", "+05.", 5),
        ("double", "-Inf", "-Infinity"),
        ("long", "9007199254740993.0", 9007199254740993),
        ("boolean", "0", False),
        (["null", "int"], "NaN", None),
        (["null", "string"], "NA", "NA"),
        (["null", REGION], "NA", "NA"),
        (["null", REGION], "NULL", None),
        (["null", MONEY], "NA", None),
        (MONEY, ".7", "0.70"),
        ({"type": "array", "items": "int"}, "[1, 2]", [1, 2]),
        *((DATE, cell, "2020-07-01") for cell in ("20200701", "20200701.0", "2020/7/1", "2020-07-01 00:00", "18444")),
        (TIME, "9:30", "09:30:00"),
        *((STAMP, cell, "2020-07-01T00:00:00Z") for cell in ("1593561600000", "2020-07-01 00:00:00 UTC")),
    ],
)
def test_a_cell_is_read_by_its_type(kind, cell, value):
    assert stored(kind, cell) == value


@pytest.mark.parametrize(
    ("kind", "cell", "options", "value"),
    [
        ("double", "1,234", {"decimal": ","}, 1.234),
        ("int", "1.000", {"decimal": "."}, 1),
        ("long", "1.23457E+11", {"decimal": "."}, 123457000000),
        (DATE, "01/02/2020", {"date_formats": ["%d/%m/%Y"]}, "2020-02-01"),
        (DATE, "2020", {"date_formats": ["%Y"]}, "2020-01-01"),
        (DATE, "44013", {"date_formats": ["excel"]}, "2020-07-01"),
        ("long", "1.23456789012346e+17", {"decimal": "."}, 123456789012346000),
        (TIME, "09.30", {"date_formats": ["%H.%M"]}, "09:30:00"),
        (TIME, "12:30.5", {"date_formats": ["%M:%S.%f"]}, "00:12:30.500"),
        (STAMP, "2020-07-01 09.30Z", {"date_formats": ["%Y-%m-%d %H.%M%z"]}, "2020-07-01T09:30:00Z"),
        (TIME, "0930", {"date_formats": ["%H%M"]}, "09:30:00"),
        (STAMP, "1593561600", {"date_formats": ["%s"]}, "2020-07-01T00:00:00Z"),
        (STAMP, "202007010000", {"date_formats": ["raw"]}, "1976-05-27T01:03:30Z"),
    ],
)
def test_a_cell_with_two_meanings_is_refused_until_an_option_chooses(kind, cell, options, value):
    with pytest.raises(ValueError, match="--decimal" if "decimal" in options else "--date-format"):
        stored(kind, cell)
    assert stored(kind, cell, **options) == value


@pytest.mark.parametrize(
    ("kind", "cell"),
    [
        ("int", "1.5"),
        ("int", "NA"),
        ("int", "1_0"),
        ("long", "1.23457e+11"),
        (["null", REGION], "Na"),
        ("double", "1e999"),
        ("boolean", "2"),
        (DATE, "20200231"),
        (TIME, "09:00-10:00"),
        (DATE, "2020-07-01 09:30"),
    ],
)
def test_a_cell_that_does_not_fit_is_refused_with_its_column(kind, cell):
    with pytest.raises(ValueError, match="in the column 'a'"):
        stored(kind, cell)


def test_a_time_is_refused_while_the_clocks_change():
    if "Europe/Paris" not in available_timezones():
        pytest.skip("needs tzdata")

    paris = ZoneInfo("Europe/Paris")
    assert stored(STAMP, "2020-07-01 02:30", zone=paris) == "2020-07-01T00:30:00Z"
    for cell in ("2020-03-29 02:30", "2020-10-25 02:30"):
        with pytest.raises(ValueError, match="clocks change"):
            stored(STAMP, cell, zone=paris)

    for side, hour in ("before", "00"), ("after", "01"):
        assert stored(STAMP, "2020-10-25 02:30", zone=paris, clock_change=side) == f"2020-10-25T{hour}:30:00Z"
        assert stored(STAMP, "2020-01-15 12:00", zone=paris, clock_change=side) == "2020-01-15T11:00:00Z"


@pytest.mark.parametrize(("cell", "formats"), [("01/02/2020", ["%d/%m/%Y", "%m/%d/%Y"]), ("18444", ["raw", "excel"])])
def test_a_cell_that_two_given_formats_read_differently_is_refused(cell, formats):
    with pytest.raises(ValueError, match="fits both"):
        stored(DATE, cell, date_formats=formats)


@pytest.mark.parametrize(
    ("kind", "cell", "formats"),
    [
        (DATE, "20200701", ["raw"]),
        (DATE, "44013", ["raw", "excel"]),
        (STAMP, "44013", ["%s", "excel"]),
        (STAMP, "1593561600", ["excel", "%s"]),
    ],
)
def test_a_format_for_another_column_does_not_misread_a_cell(kind, cell, formats):
    assert str(stored(kind, cell, date_formats=formats, zone=UTC)).startswith("2020-07-01")


@pytest.mark.parametrize(
    ("kind", "cell", "mark", "value"),
    [
        ("int", "12,000", ",", 12000),
        ("int", "12.000", ".", 12000),
        ("int", "-1.500", ".", -1500),
        ("int", "1 234 567", " ", 1234567),
        ("double", "1,234.5", ",", 1234.5),
        ("double", "1.234,5", ".", 1234.5),
    ],
)
def test_the_first_advice_for_grouped_digits_reads_them_as_thousands(kind, cell, mark, value):
    with pytest.raises(ValueError, match=f": add --thousands '{mark}' for"):
        stored(kind, cell)
    assert stored(kind, cell, thousands=mark) == value


@pytest.mark.parametrize(("cell", "mark"), [("1,5", ","), ("12,34,567", ","), ("1.5", "."), ("0,123", ",")])
def test_a_thousands_mark_in_the_wrong_place_is_refused(cell, mark):
    with pytest.raises(ValueError, match=r"isn't a number$"):
        stored("double", cell, thousands=mark)


def test_each_time_of_day_is_read_without_its_leading_zeros():
    for minutes in range(0, 24 * 60, 7):
        hour, minute = divmod(minutes, 60)
        assert stored(TIME, str(100 * hour + minute), date_formats=["%H%M"]) == f"{hour:02}:{minute:02}:00"

    assert stored(DATE, "1122024", date_formats=["%m%d%Y"]) == "2024-01-12"
    assert stored(STAMP, "1/2/24 130", date_formats=["%m/%d/%y %H%M"], zone=UTC) == "2024-01-02T01:30:00Z"


@pytest.mark.parametrize(("cell", "pattern"), [("2021112", "%Y%m%d"), ("1124", "%m%d%y")])
def test_a_date_that_lacks_an_inner_zero_is_refused(cell, pattern):
    with pytest.raises(ValueError, match="too few digits"):
        stored(DATE, cell, date_formats=[pattern])


@pytest.mark.parametrize(
    ("kind", "cell", "options", "notes"),
    [
        (DATE, "2020", {"date_formats": ["%Y", "%d/%m/%Y", "raw"]}, ["--date-format %d/%m/%Y"]),
        (STAMP, "2020-07-01 12:00", {"zone": UTC}, []),
        (STAMP, "2020-07-01T12:00Z", {"zone": UTC}, ["--time-zone had"]),
        ("long", "123", {"decimal": ","}, []),
    ],
)
def test_the_closing_notes_name_unused_options(kind, cell, options, notes):
    _, reader = reader_for(kind, **options)
    reader.read({"a": cell})
    assert [" ".join(note.split()[:2]) for note in reader.closing_notes()] == notes


def test_a_thousands_mark_leaves_the_other_mark_to_decimals():
    assert stored("double", "1.234", thousands=",") == 1.234
    assert stored("double", "1,234", thousands=".") == 1.234
    assert stored("int", "1.000", thousands=",") == 1

    with pytest.raises(ValueError, match=r"add --decimal ',' for 1234\.5$"):
        stored("double", "1 234,5", thousands=" ")
    with pytest.raises(ValueError, match=r"isn't a whole number$"):
        stored("int", "1.500", decimal=".")


def test_a_fraction_of_a_second_gets_no_leading_zeros():
    assert stored(TIME, "1230055", date_formats=["%H%M%S%f"]) == "12:30:05.500"


@pytest.mark.parametrize(
    ("kind", "cell", "would_be"),
    [
        ("float", "1234567.89", "1234567.88"),
        (["null", "float"], "16777217", "16777216"),
        ("double", "9007199254740993", "9007199254740992"),
        *(("float", cell, None) for cell in ("19.99", "16777216", "0.30000000000000004", "21.123456789", "1e30")),
        *(("double", cell, None) for cell in ("1234567.89", "1e300", "9007199254740992")),
        (["float", "long"], "16777217", None),
    ],
)
def test_a_number_that_a_float_would_change_in_its_units_or_cents_gets_a_warning(kind, cell, would_be):
    notes = []
    stored(kind, cell, note=notes.append)

    assert [f"would be stored as {would_be}" in str(note) for note in notes] == [True] * bool(would_be)
