# How a cell is read for a field of each kind. A refusal names the options that would settle it.
>>> from zoneinfo import ZoneInfo
>>> from walrusmq.cli.produce.csv_cells import CellReader, FieldForm, FieldKind
>>> def read(kinds, cells, *formats, zone=None, is_nullable=False, text_kinds=None, form={}, **options):
...     field = FieldForm(sum_of(kinds), is_nullable=is_nullable, **form)._replace(**{"text_kinds": sum_of(text_kinds)} if text_kinds else {})
...     reader = CellReader({"c": field}, date_formats=formats, zone=zone and ZoneInfo(zone), note=lambda text: print(f"Warning: {text}."), **{"decimal": None} | options)
...     for cell in cells.split("|"):
...         try:
...             print(f"{cell}: {reader.read({'c': cell}).get('c', 'the default')!r}")
...         except ValueError as error:
...             print(str(error).replace(" in the column 'c'", ""))
...     for note in reader.closing_notes():
...         print(note)
>>> def sum_of(kinds):
...     return FieldKind(sum(FieldKind[name].value for name in kinds.split()))
>>> in_ms = {"units_per_second": 1000}

## Numbers, truth and missing values
>>> read("INTEGER", "| 1.0 |1.5|1,5|1.000|1,000|1 000,5|1.23457E+11|NA|-|null|x|nan")
| : 'the default'
|  1.0 : 1
| '1.5' isn't a whole number
| '1,5' isn't a number: add --decimal ',' for 1.5
| '1.000' has two meanings: add --thousands '.' for 1000, or --decimal '.' for 1
| '1,000' isn't a number: add --thousands ',' for 1000, or --decimal ',' for 1.0
| '1 000,5' isn't a number: add --thousands ' ' for 1000,5
| '1.23457E+11' looks rounded by a spreadsheet: if it is exact, add --decimal '.'
| 'NA' is a missing value, but the field can't be null
| '-' isn't a number
| null: None
| 'x' isn't a number
| 'nan' is a missing value, but the field can't be null
>>> read("INTEGER", "1.000|1.23457E+11|1,000|1,5", decimal="."); read("INTEGER", "1,000|1,5|1,23457E+11|1.000", decimal=",")
| 1.000: 1
| 1.23457E+11: 123457000000
| '1,000' isn't a number: add --thousands ',' for 1000
| '1,5' isn't a number
| 1,000: 1
| '1,5' isn't a whole number
| Warning: whole numbers such as 1.23457E+11 look rounded by a spreadsheet: export the column as text, or with all its digits.
| 1,23457E+11: 123457000000
| '1.000' isn't a number: add --thousands '.' for 1000
>>> read("INTEGER", "1.000|1,5|1'000", thousands="."); read("INTEGER", "1,000|1.000|1,5|1.234,5", thousands=",")
| 1.000: 1000
| '1,5' isn't a whole number
| "1'000" isn't a number
| 1,000: 1000
| 1.000: 1
| '1,5' isn't a number
| '1.234,5' isn't a number
>>> read("FLOAT", "1\u202f000.5|1 000,5|-INF|1e999|1.000", thousands=" "); read("INTEGER DECIMAL", "1.5|inf")
| 1<202f>000.5: 1000.5
| '1 000,5' isn't a number: add --decimal ',' for 1000.5
| -INF: '-Infinity'
| '1e999' is too large or too long
| 1.000: 1.0
| 1.5: 1.5
| 'inf' isn't a number
>>> read("BOOLEAN", "Y|0.0|2|| |NA", is_nullable=True); read("OTHER", '[1]|[|NA'); read("INTEGER", '{"a": 1}|"a"|yes')
| Y: True
| 0.0: False
| '2' is neither true nor false
| : None
|  : 'the default'
| NA: None
| [1]: [1]
| [: '['
| NA: 'NA'
| {"a": 1}: {'a': 1}
| "a": 'a'
| 'yes' isn't a number
>>> read("OTHER", "None|NONE|n/a", is_nullable=True, form={"symbols": ("NONE",)}); read("TEXT", "| NA"); read("OTHER", " |1", form={"needs_text": True})
| 'None' could be null or NONE: leave the cell empty, or write NONE
| NONE: 'NONE'
| n/a: None
| : ''
|  NA: ' NA'
|  : ' '
| 1: 1

## Dates and times without a format
>>> read("DATE", "2030/1/2|20300131|25568|25569|1799|1800|20301331|2030-01-31 00:00|2030-01-31 9:30|31/01/2030|203001310000")
| 2030/1/2: '2030-01-02'
| 20300131: '2030-01-31'
| 25568: 25568
| '25569' has no certain unit: add --date-format raw for the field's own, %s for seconds since 1970, excel for a spreadsheet's days, or a pattern such as %Y%m%d%H%M
| 1799: 1799
| '1800' has no certain unit: add --date-format raw for the field's own, %s for seconds since 1970, excel for a spreadsheet's days, or a pattern such as %Y%m%d%H%M
| '20301331' has no certain unit: add --date-format raw for the field's own, %s for seconds since 1970, excel for a spreadsheet's days, or a pattern such as %Y%m%d%H%M
| 2030-01-31 00:00: '2030-01-31'
| '2030-01-31 9:30' has a time of day, but the field takes only a date
| '31/01/2030' isn't a date or time like 2030-01-31 09:30: add --date-format, such as %d/%m/%Y or %m/%d/%Y
| '203001310000' has no certain unit: add --date-format raw for the field's own, %s for seconds since 1970, excel for a spreadsheet's days, or a pattern such as %Y%m%d%H%M
>>> read("TIME", "9:30|09.30|0|93000|235959|1000000|09:30Z|09:30+01:00")
| 9:30: '09:30:00'
| '09.30' isn't a date or time like 2030-01-31 09:30: add --date-format, such as %d/%m/%Y or %m/%d/%Y
| 0: 0
| '93000' has no certain unit: add --date-format raw for the field's own, %s for seconds since 1970, excel for a spreadsheet's days, or a pattern such as %Y%m%d%H%M
| '235959' has no certain unit: add --date-format raw for the field's own, %s for seconds since 1970, excel for a spreadsheet's days, or a pattern such as %Y%m%d%H%M
| 1000000: 1000000
| 09:30Z: '09:30:00'
| '09:30+01:00' has a time zone or a second time: to drop a zone, add a --date-format with %z
>>> read("TIMESTAMP", "0|99999999999|-100000000000|9999999999999|10000000000000|203001310930|2030-01-31T09:30:00.123456789Z|2030-01-31 09:30 UTC|2030-01-31", form=in_ms)
| 0: 0
| '99999999999' has no certain unit: add --date-format raw for the field's own, %s for seconds since 1970, excel for a spreadsheet's days, or a pattern such as %Y%m%d%H%M
| -100000000000: -100000000000
| 9999999999999: 9999999999999
| '10000000000000' has no certain unit: add --date-format raw for the field's own, %s for seconds since 1970, excel for a spreadsheet's days, or a pattern such as %Y%m%d%H%M
| '203001310930' has no certain unit: add --date-format raw for the field's own, %s for seconds since 1970, excel for a spreadsheet's days, or a pattern such as %Y%m%d%H%M
| 2030-01-31T09:30:00.123456789Z: '2030-01-31T09:30:00.123456789Z'
| 2030-01-31 09:30 UTC: '2030-01-31T09:30:00+00:00'
| '2030-01-31' has no time zone: add --time-zone UTC, or a name such as Europe/Paris
>>> read("TIMESTAMP", "1700000000|2030-01-31T09:30|2030-10-27T02:30", zone="Europe/Paris"); read("LOCAL_TIMESTAMP", "2030-01-31T09:30", zone="UTC")
| '1700000000' has no certain unit: add --date-format raw for the field's own, %s for seconds since 1970, excel for a spreadsheet's days, or a pattern such as %Y%m%d%H%M
| 2030-01-31T09:30: '2030-01-31T09:30:00+01:00'
| '2030-10-27T02:30' is skipped or repeated when the clocks change: add --clock-change before for +0200, or --clock-change after for +0100. If the table has both, write their offsets into those cells, in the form 2030-10-27T02:30+02:00
| 2030-01-31T09:30: '2030-01-31T09:30:00'
| --time-zone had no effect: it is for cells without a zone, in a field that needs one.
>>> read("TIMESTAMP", "2030-10-27T02:30", zone="Europe/Paris", clock_change="after"); read("TIMESTAMP", "2030-10-27T02:30", zone="Europe/Paris", clock_change="before")
| 2030-10-27T02:30: '2030-10-27T02:30:00+01:00'
| 2030-10-27T02:30: '2030-10-27T02:30:00+02:00'
>>> read("TEXT", "2030/1/2", text_kinds="DATE", zone="UTC"); read("TEXT", "2030/1/2|soon|later", text_kinds="TIMESTAMP", zone="UTC"); read("TEXT", "2030/1/2", text_kinds="TIMESTAMP")
| 2030/1/2: '2030/1/2'
| --time-zone had no effect: it is for cells without a zone, in a field that needs one.
| 2030/1/2: '2030-01-02T00:00:00+00:00'
| Warning: 'soon' in the column 'c' isn't a date or time like 2030-01-31 09:30: add --date-format, such as %d/%m/%Y or %m/%d/%Y. Such cells are sent as they are.
| soon: 'soon'
| later: 'later'
| 2030/1/2: '2030/1/2'

## Dates and times with formats
>>> read("DATE", "01/02/2030|02/02/2030|13/02/2030|2030-01-31|soon", "%d/%m/%Y", "%m/%d/%Y", "%Y.%j"); read("TEXT", "02/13/2030|soon", "%d/%m/%Y", text_kinds="DATE")
| '01/02/2030' fits both '%d/%m/%Y' and '%m/%d/%Y': give only one as --date-format
| 02/02/2030: '2030-02-02'
| 13/02/2030: '2030-02-13'
| 2030-01-31: '2030-01-31'
| 'soon' isn't a date or time like 2030-01-31 09:30: it doesn't fit '%d/%m/%Y' or '%m/%d/%Y' or '%Y.%j' either, so correct --date-format, or add another
| --date-format %Y.%j had no effect: no cell of a date or time has that form.
| '02/13/2030' fits --date-format %d/%m/%Y only with its day and month exchanged, so other cells would get wrong dates: use --date-format %m/%d/%Y
| Warning: 'soon' in the column 'c' isn't a date or time like 2030-01-31 09:30: it doesn't fit '%d/%m/%Y' either, so correct --date-format, or add another. Such cells are sent as they are.
| soon: 'soon'
| --date-format %d/%m/%Y had no effect: no cell of a date or time has that form.
>>> read("DATE", "47514|47514.5", "excel"); read("DATE", "47514|20300131|100", "raw"); read("DATE", "100|47514", "raw", "excel")
| 47514: '2030-01-31'
| '47514.5' has a time of day, but the field takes only a date
| 47514: 47514
| 20300131: '2030-01-31'
| 100: 100
| '100' fits both 'excel' and 'raw': give only one as --date-format
| 47514: '2030-01-31'
>>> read("TIMESTAMP", "1700000000|20300131|100000000.5", "%s", "%Y%m%d", zone="UTC"); read("TIMESTAMP", "5", "%s")
| 1700000000: '2023-11-14T22:13:20+00:00'
| 20300131: '2030-01-31T00:00:00+00:00'
| 100000000.5: '1973-03-03T09:46:40.500000+00:00'
| 5: '1970-01-01T00:00:05+00:00'
>>> read("DATE", "1022030|01132030|11330", "%d%m%Y"); read("DATE", "2030131", "%Y%m%d"); read("DATE", "11330", "%d%m%y"); read("DATE", "301301", "%y%m%d", "raw")
| 1022030: '2030-02-01'
| '01132030' fits --date-format %d%m%Y only with its day and month exchanged, so other cells would get wrong dates: use --date-format %m%d%Y
| 11330: 11330
| '2030131' has too few digits for %Y%m%d: write each part with its leading zero
| --date-format %Y%m%d had no effect: no cell of a date or time has that form.
| '11330' has too few digits for %d%m%y: write each part with its leading zero
| --date-format %d%m%y had no effect: no cell of a date or time has that form.
| 301301: 301301
| --date-format %y%m%d had no effect: no cell of a date or time has that form.
>>> read("TIME", "130|2030-01-31 09:30|0930+0100|1.5", "%H%M", "%Y-%m-%d %H:%M", "%H%M%z", "%S.%f"); read("TIME", "02/13 09:30", "%d/%m %H:%M")
| 130: '01:30:00'
| Warning: cells such as '2030-01-31 09:30' lose their date, since their field takes a time of day.
| 2030-01-31 09:30: '09:30:00'
| 0930+0100: '09:30:00'
| 1.5: '00:00:01.500000'
| '02/13 09:30' isn't a date or time like 2030-01-31 09:30: it doesn't fit '%d/%m %H:%M' either, so correct --date-format, or add another
| --date-format %d/%m %H:%M had no effect: no cell of a date or time has that form.
>>> read("TIME", "01:30 AM|01:30 PM", "%H:%M %p"); read("TIME", "12:30 PM|01:30 PM", "%H:%M PM"); read("TIME", "12:30", "%I:%M"); read("TIME", "01:30 PM", "%I:%M %p")
| Warning: --date-format %H:%M %p ignores AM and PM: with %p, write the hour as %I.
| 01:30 AM: '01:30:00'
| '01:30 PM' would be read as 01:30, not 13:30: use --date-format '%I:%M %p'
| 12:30 PM: '12:30:00'
| '01:30 PM' would be read as 01:30, not 13:30: use --date-format '%I:%M %p'
| Warning: --date-format %I:%M reads 12:30 as 00:30: add %p, or write the hour as %H.
| 12:30: '00:30:00'
| 01:30 PM: '13:30:00'
>>> read("LOCAL_TIMESTAMP", "31.01|31.01", "%d.%m"); read("LOCAL_TIMESTAMP", "31.01.2030", "%d.%M.%Y")
| Warning: --date-format %d.%m has no year, so 1900 is sent: add the year to the cells.
| 31.01: '1900-01-31T00:00:00'
| 31.01: '1900-01-31T00:00:00'
| Warning: --date-format %d.%M.%Y has a day but no month: the month is %m, and %M is the minute.
| 31.01.2030: '2030-01-31T00:01:00'
>>> read("TIMESTAMP", "2030 09:30Z|2030 09:30", "%Y %H:%MZ", "%Y %H:%M", zone="Europe/Paris"); read("TIMESTAMP", "2030 09:30Z", "%Y %H:%MZ", zone="UTC")
| Warning: '2030 09:30Z' says that it is in UTC, but is read by --time-zone: use --time-zone UTC, or %z for a Z in --date-format.
| 2030 09:30Z: '2030-01-01T09:30:00+01:00'
| 2030 09:30: '2030-01-01T09:30:00+01:00'
| 2030 09:30Z: '2030-01-01T09:30:00+00:00'
