# How `walrusmq produce` finds the layout of a table, and what it refuses to guess.

## The delimiter is found, declared or given
$ produce t -n --format csv
< a;b
< c;d
| line 2: value {"a": "c", "b": "d"}
| would send 1 record to t
$ produce t -n --format csv
< a|b,c
< d|e,f
! walrusmq produce: the delimiter could be ',' or '|': add --delimiter
= exit 1
$ produce t -n --format csv
< a;b
< x;1,5
< y;2,5
| line 2: value {"a": "x", "b": "1,5"}
| line 3: value {"a": "y", "b": "2,5"}
| would send 2 records to t
$ produce t -n --format csv
< a,b;c
< 1,5;2,5
< 3,5;4,5
| line 2: value {"a,b": "1,5", "c": "2,5"}
| line 3: value {"a,b": "3,5", "c": "4,5"}
| would send 2 records to t
$ produce t -n --format csv
< a,b,c;d
< e,f,g;h
| line 2: value {"a": "e", "b": "f", "c;d": "g;h"}
| would send 1 record to t
$ produce t -n --format csv
< name
< a,b
< c
< d
! walrusmq produce: line 2 has 2 cells, but the header has 1: if line 1 is a title, add --header-line 2. Otherwise add --ragged if rows differ in length, or --skip-lines 2
= exit 1
$ produce t -n --format csv
< "a" "b"
< "c" "d"
| line 2: value {"a": "c", "b": "d"}
| would send 1 record to t
$ produce t -n --format csv --no-quotes
< "a" "b"
< "c" "d"
! Each line is sent as one cell. If spaces separate the columns, add --delimiter ' '.
| line 2: value {"\"a\" \"b\"": "\"c\" \"d\""}
| would send 1 record to t
$ produce t -n --format csv
< a b
< c d
! Each line is sent as one cell. If spaces separate the columns, add --delimiter ' '.
| line 2: value {"a b": "c d"}
| would send 1 record to t
$ produce t -n --format csv
< a b
< c
| line 2: value {"a b": "c"}
| would send 1 record to t
$ produce t -n --format csv
< sep=;
< a,b;c
< d,e;f
| line 3: value {"a,b": "d,e", "c": "f"}
| would send 1 record to t
$ produce t -n --format csv --delimiter ,
< sep=;
< a,b
< c,d
| line 3: value {"a": "c", "b": "d"}
| would send 1 record to t
$ produce t -n --format csv
< a
< sep=;
! walrusmq produce: line 1 looks like a title, and no rows follow: add --header-line
= exit 1
$ produce t -n --format csv --delimiter ,
< a|b
< c|d
! Warning: --delimiter ',' makes one cell of each row, but '|' makes 2: use --delimiter '|', or add --header-line 1 if there is only one column.
| line 2: value {"a|b": "c|d"}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --format csv --delimiter , --header-line 1
< a;b
< c;d
! --delimiter ',' makes one cell of each row, but ';' makes 2.
| line 2: value {"a;b": "c;d"}
| would send 1 record to t
$ produce t -n --format csv --delimiter ,
< a;b
< c;d
< e
| line 2: value {"a;b": "c;d"}
| line 3: value {"a;b": "e"}
| would send 2 records to t
$ produce t -n --format csv --delimiter ,
< a;b
| would send 0 records to t
$ produce t -n --format csv --delimiter ,
< a;b,c
< d;e,f
| line 2: value {"a;b": "d;e", "c": "f"}
| would send 1 record to t
$ produce t -n --format csv
< a, "b"
< c, "d,e"
| line 2: value {"a": "c", "b": "d,e"}
| would send 1 record to t
$ produce t -n --format csv --no-quotes
< a, "b"
< c, "d"
| line 2: value {"a": "c", "\"b\"": "\"d\""}
| would send 1 record to t
$ produce t -n --format csv
< a, b,c
< d, e,f
| line 2: value {"a": "d", "b": " e", "c": "f"}
| would send 1 record to t

## A title is skipped, unless it could be the header
$ produce t -n --format csv
< Sales report
< more text
< id,name
< 1,a
< 2,b
! Line 3 is the header ('id', ...). The text above it isn't sent.
| line 4: value {"id": "1", "name": "a"}
| line 5: value {"id": "2", "name": "b"}
| would send 2 records to t
$ produce t -n --format csv
< Report
< id,name
< 1,a
< 2,b
! walrusmq produce: line 1 could be a title, or the header of one column whose cells contain ',': add --header-line 2, or a --delimiter that the cells don't contain. If it is the header of several, add --header-line 1
= exit 1
$ produce t -n --format csv
< Report
<
< id,name
< 1,a
< 2,b
! Line 3 is the header ('id', ...). The text above it isn't sent.
| line 4: value {"id": "1", "name": "a"}
| line 5: value {"id": "2", "name": "b"}
| would send 2 records to t
$ produce t -n --format csv
< Report,
< id,name
< 1,a
< 2,b
! Line 2 is the header ('id', ...). The text above it isn't sent.
| line 3: value {"id": "1", "name": "a"}
| line 4: value {"id": "2", "name": "b"}
| would send 2 records to t
$ produce t -n --format csv
< Report,,
< a,b,c
< d,e,f
! Line 2 is the header ('a', ...). The text above it isn't sent.
| line 3: value {"a": "d", "b": "e", "c": "f"}
| would send 1 record to t
$ produce t -n --format csv
< names
< a,b
< c,d
! walrusmq produce: line 1 could be a title, or the header of one column whose cells contain ',': add --header-line 2, or a --delimiter that the cells don't contain. If it is the header of several, add --header-line 1
= exit 1
$ produce t -n --format csv
< names
<
< a,b
< c,d
! Line 3 is the header ('a', ...). The text above it isn't sent.
| line 4: value {"a": "c", "b": "d"}
| would send 1 record to t
$ produce t -n --format csv
< names
<
< a, b
< c, d
! walrusmq produce: line 1 could be a title, or the header of one column whose cells contain ',': add --header-line 3, or a --delimiter that the cells don't contain. If it is the header of several, add --header-line 1
= exit 1
$ produce t -n --format csv
< Sales report
< a, b
< c, 1
< d, 2
! walrusmq produce: line 1 could be a title, or the header of one column whose cells contain ',': add --header-line 2, or a --delimiter that the cells don't contain. If it is the header of several, add --header-line 1
= exit 1
$ produce t -n --format csv
< names
< a\tb
< c\td
! Line 2 is the header ('a', ...). The text above it isn't sent.
| line 3: value {"a": "c", "b": "d"}
| would send 1 record to t
$ produce t -n --format csv
< Sales report,,
< Second,,
! walrusmq produce: line 1 looks like a title, and no rows follow: add --header-line
= exit 1
$ produce t -n --format csv
< Date:,today
< id,name
< 1,a
! walrusmq produce: line 1 looks like a title: add --header-line 2. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< a:,b:
< c,d
| line 2: value {"a:": "c", "b:": "d"}
| would send 1 record to t
$ produce t -n --format csv
< ,,x
< a,b,c
< d,e,f
! walrusmq produce: line 1 looks like a title: name the header's line with --header-line. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< ,x
< a,b
< c,d
! Column 1 has no name, so it is sent as 'column_1'.
| line 2: value {"column_1": "a", "x": "b"}
| line 3: value {"column_1": "c", "x": "d"}
| would send 2 records to t
$ produce t -n --format csv
< Year,2024
< id,name
< 1,a
< 2,b
! walrusmq produce: line 1 looks like a title: add --header-line 2. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< a,,c
< x,y,z
< 1,2,3
! walrusmq produce: line 1 looks like a title: add --header-line 2. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< a,b
< x,y,z
< c,d,e
! walrusmq produce: line 2 has 3 cells, but the header has 2: if line 1 is a title, add --header-line 2. Otherwise add --ragged if rows differ in length, or --skip-lines 2. If each row begins with its own name, add --header-line 1
= exit 1
$ produce t -n --format csv --header-line 2
< x,y
< a,b
< c,d
! Warning: line 1 is as wide as the header in line 2, and isn't sent: use --header-line 1, or 0 if there is no header. If it is meant so, add --skip-lines 1-1.
| line 3: value {"a": "c", "b": "d"}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --format csv --header-line 2
< x,
< a,b
< c,d
| line 3: value {"a": "c", "b": "d"}
| would send 1 record to t
$ produce t -n --format csv --header-line 2
< x,y,z
< a,b
< c,d
| line 3: value {"a": "c", "b": "d"}
| would send 1 record to t
$ produce t -n --format csv --header-line 3
<
< x,y
< a,b
< c,d
! Warning: line 2 is as wide as the header in line 3, and isn't sent: use --header-line 2, or 0 if there is no header. If it is meant so, add --skip-lines 1-2.
| line 4: value {"a": "c", "b": "d"}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --format csv --header-line 1
<
< a,b
< c,d
! Line 2 is the header ('a', ...). The text above it isn't sent.
| line 3: value {"a": "c", "b": "d"}
| would send 1 record to t
$ produce t -n --format csv --header-line 3
< a,b
! walrusmq produce: there is no header in line 3
= exit 1
$ produce t -n --format csv --header-line 1 --skip-lines 1
< x,y
< a,b
< c,d
! Warning: line 1 is both the --header-line and in --skip-lines, so a later line is the header: count all lines for --header-line, or use 0 to send rows without a header.
! Line 2 is the header ('a', ...). The text above it isn't sent.
| line 3: value {"a": "c", "b": "d"}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --format csv --skip-lines 1
< x,y
< a,b
< c,d
! Line 2 is the header ('a', ...). The text above it isn't sent.
| line 3: value {"a": "c", "b": "d"}
| would send 1 record to t
$ produce t -n --format csv --skip-lines 1
<
< a,b
< c,d
| line 3: value {"a": "c", "b": "d"}
| would send 1 record to t
$ produce t -n --format csv --header-line 2 --skip-lines 1
< x,y
< a,b
< c,d
| line 3: value {"a": "c", "b": "d"}
| would send 1 record to t

## A first row that looks like data is refused
$ produce t -n --format csv
< 1,a
< 2,b
! walrusmq produce: line 1 looks like data, since it has '1': add --header-line 0 if there is no header. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< ada@example.org,a
< b,c
! walrusmq produce: line 1 looks like data, since it has 'ada@example.org': add --header-line 0 if there is no header. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< 1 2,a
< b,c
! walrusmq produce: line 1 looks like data, since it has '1 2': add --header-line 0 if there is no header. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< [a],b
< c,d
! walrusmq produce: line 1 looks like JSON: add --format json. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< Value,Offset,Partition,Key
< a,1,2,b
! walrusmq produce: this is a CSV export of Kafka UI: export JSON, and add --json. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< name,2024,2025
< a,1,2
! Line 1 is the header, with names such as '2024'.
| line 2: value {"name": "a", "2024": "1", "2025": "2"}
| would send 1 record to t
$ produce t -n --format csv
< name,2034,2024
< a,1
! Line 1 is the header, with names such as '2034'.
! walrusmq produce: line 2 has 2 cells, but the header has 3: if line 1 is a title, add --header-line 2. Otherwise add --ragged if rows differ in length, or --skip-lines 2
= exit 1
$ produce t -n --format csv
< name,2035,2024
< a,1,2
! walrusmq produce: line 1 looks like data, since it has '2035': add --header-line 0 if there is no header. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< name,2024,2026,2025
< a,1,2,3
! walrusmq produce: line 1 looks like data, since it has '2024': add --header-line 0 if there is no header. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< name,2024,2024
< a,1,2
! walrusmq produce: line 1 looks like data, since it has '2024': add --header-line 0 if there is no header. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< name,2024,2025
< a,2026,1
! walrusmq produce: line 1 looks like data, since it has '2024': add --header-line 0 if there is no header. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< name,2024,2025
< a,2026,1
< b,1,
! Line 1 is the header, with names such as '2024'.
| line 2: value {"name": "a", "2024": "2026", "2025": "1"}
| line 3: value {"name": "b", "2024": "1", "2025": ""}
| would send 2 records to t
$ produce t -n --format csv
< name,2024
< a,1
! walrusmq produce: line 1 looks like data, since it has '2024': add --header-line 0 if there is no header. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< name,1,2
< a,3,4
! walrusmq produce: line 1 looks like data, since it has '1': add --header-line 0 if there is no header. If it is the header, add --header-line 1
= exit 1
$ produce t -n --format csv
< ,0,1
< a,3,4
! Line 1 is the header, with names such as '0'.
! Column 1 has no name, so it is sent as 'column_1'.
| line 2: value {"column_1": "a", "0": "3", "1": "4"}
| would send 1 record to t
$ produce t -n --format csv
< id,mass
< no,kg
< 1,2
< 3,4
! walrusmq produce: line 2 has text above a column of numbers, as units or a header have: add --skip-lines 2, or --header-line 2 if it is the header, or --header-line 1 if it is data
= exit 1
$ produce t -n --format csv
< id,mass
< no,kg
< 1,2
| line 2: value {"id": "no", "mass": "kg"}
| line 3: value {"id": "1", "mass": "2"}
| would send 2 records to t
$ produce t -n --format csv
< id,mass
<
< no,kg
< 1,2
! walrusmq produce: line 3 has text above a column of numbers, as units or a header have: add --skip-lines 3, or --header-line 3 if it is the header, or --header-line 1 if it is data
= exit 1
$ produce t -n --format csv
< id,mass
< no,kg
< 1,NA
< NA,4
< x,
| line 2: value {"id": "no", "mass": "kg"}
| line 3: value {"id": "1", "mass": "NA"}
| line 4: value {"id": "NA", "mass": "4"}
| line 5: value {"id": "x", "mass": ""}
| would send 4 records to t
$ produce t -n --format csv
< id,mass
< ,kg
< 1,x
< 2,y
| line 2: value {"id": "", "mass": "kg"}
| line 3: value {"id": "1", "mass": "x"}
| line 4: value {"id": "2", "mass": "y"}
| would send 3 records to t
$ produce t -n --format csv --header-line 1
< id,mass
< no,kg
< 1,2
< 3,4
| line 2: value {"id": "no", "mass": "kg"}
| line 3: value {"id": "1", "mass": "2"}
| line 4: value {"id": "3", "mass": "4"}
| would send 3 records to t
$ produce t -n --format csv
< a,b
< c,d
< \xef\xbb\xbfa, b
| line 2: value {"a": "c", "b": "d"}
! walrusmq produce: line 3 repeats the header: add --skip-lines 3
= exit 1
$ produce t -n --format csv
< a,b
< c,d
< a,e
| line 2: value {"a": "c", "b": "d"}
| line 3: value {"a": "a", "b": "e"}
| would send 2 records to t
$ produce t -n --format csv
< a
< b
< a
| line 2: value {"a": "b"}
! walrusmq produce: line 3 repeats the header: add --skip-lines 3, or --header-line 1 if it is data
= exit 1
$ produce t -n --format csv --header-line 1
< a
< b
< a
| line 2: value {"a": "b"}
| line 3: value {"a": "a"}
| would send 2 records to t
$ produce t -n --format csv --header-line 1
< a,b
< c,d
< a,b
| line 2: value {"a": "c", "b": "d"}
! walrusmq produce: line 3 repeats the header: add --skip-lines 3
= exit 1

## Rows must be as wide as the header
$ produce t -n --format csv
< a,b
< c,d
< e
| line 2: value {"a": "c", "b": "d"}
! walrusmq produce: line 3 has 1 cell, but the header has 2: add --ragged if rows differ in length, or --skip-lines 3
= exit 1
$ produce t -n --format csv
< a,b,
< c,d,
< e,f,,
| line 2: value {"a": "c", "b": "d"}
| line 3: value {"a": "e", "b": "f"}
| would send 2 records to t
$ produce t -n --format csv
< a,b,
< c,d,e
! Column 3 has no name, so it is sent as 'column_3'.
| line 2: value {"a": "c", "b": "d", "column_3": "e"}
| would send 1 record to t
$ produce t -n --format csv
< a,b
< c,d
< e,f,g
| line 2: value {"a": "c", "b": "d"}
! walrusmq produce: line 3 has 3 cells, but the header has 2: add --ragged if rows differ in length, or --skip-lines 3
= exit 1
$ produce t -n --format csv --ragged
< a,b
< c
< d,e,f,,
< g,h
! Column 3 has no name, so it is sent as 'column_3'.
| line 2: value {"a": "c"}
| line 3: value {"a": "d", "b": "e", "column_3": "f"}
| line 4: value {"a": "g", "b": "h"}
| would send 3 records to t
$ produce t -n --format csv
< id,price
< a,1,5
< a,2,5
! walrusmq produce: line 2 has 3 cells, but the header has 2: if numbers have decimal commas, put them in quotes. Or if line 1 is a title, add --header-line 2. Otherwise add --ragged if rows differ in length, or --skip-lines 2
= exit 1
$ produce t -n --format csv
< id,price
< a,1,5
< b,2.5,1
! walrusmq produce: line 2 has 3 cells, but the header has 2: if line 1 is a title, add --header-line 2. Otherwise add --ragged if rows differ in length, or --skip-lines 2. If each row begins with its own name, add --header-line 1
= exit 1
$ produce t -n --format csv
< a,b
< r,1,x
< s,2,y
! walrusmq produce: line 2 has 3 cells, but the header has 2: if line 1 is a title, add --header-line 2. Otherwise add --ragged if rows differ in length, or --skip-lines 2. If each row begins with its own name, add --header-line 1
= exit 1
$ produce t -n --format csv
< "a","b"
< "1",1,5
< "2",2,5
! Column 1 has no name, so it is sent as 'column_1'.
| line 2: value {"column_1": "1", "a": "1", "b": "5"}
| line 3: value {"column_1": "2", "a": "2", "b": "5"}
| would send 2 records to t
$ produce t -n --format csv
< "a","b"
< "r",1,5
< "s",2,5
! walrusmq produce: line 2 has 3 cells, but the header has 2: if numbers have decimal commas, put them in quotes. Or if line 1 is a title, add --header-line 2. Otherwise add --ragged if rows differ in length, or --skip-lines 2. If each row begins with its own name, add --header-line 1
= exit 1
$ produce t -n --format csv --header-line 1
< a,b
< r,1,2
< s,3,4
! Column 1 has no name, so it is sent as 'column_1'.
| line 2: value {"column_1": "r", "a": "1", "b": "2"}
| line 3: value {"column_1": "s", "a": "3", "b": "4"}
| would send 2 records to t
$ produce t -n --format csv --header-line 1
< a,b
< r,1,2
< r,3,4
! walrusmq produce: line 2 has 3 cells, but the header has 2: add --ragged if rows differ in length, or --skip-lines 2
= exit 1
$ produce t -n --format csv --header-line 1 --ragged
< a,b
< r,1,2
! Column 3 has no name, so it is sent as 'column_3'.
| line 2: value {"a": "r", "b": "1", "column_3": "2"}
| would send 1 record to t
$ produce t -n --format csv
< a\tb
< c\td
< e
| line 2: value {"a": "c", "b": "d"}
! walrusmq produce: line 3 has 1 cell, but the header has 2: add --ragged if rows differ in length, or --skip-lines 3. If quotes are just text, add --no-quotes
= exit 1
$ produce t -n --format csv
< a,b
< ,
< c,d
< \x20
< ,
! Line 2 has only empty cells. Such rows aren't sent.
| line 3: value {"a": "c", "b": "d"}
| would send 1 record to t
$ produce t -n --format csv
< a,b
< \xe9,c
! walrusmq produce: line 2 isn't UTF-8: name the input's encoding, as in --encoding cp1252
= exit 1
$ produce t -n --format csv
< a,b
< \x81,c
! walrusmq produce: line 2 isn't UTF-8: name the input's encoding, as in --encoding cp1252
= exit 1
$ produce t -n --format csv
< a,b
< "c
< d
< e",f
< g,h
| line 2: value {"a": "c\nd\ne", "b": "f"}
| line 5: value {"a": "g", "b": "h"}
| would send 2 records to t
$ produce t -n --format csv
< a,b
< "c,d
! walrusmq produce: line 2 has a quote that is never closed. If quotes are just text, add --no-quotes
= exit 1
$ produce t -n --format csv
< a,b
< "c"d,e
! walrusmq produce: line 2 has text after a closing quote. If quotes are just text, add --no-quotes
= exit 1
$ produce t -n --format csv
< a\tb
< "c\td
< e"\tf
! walrusmq produce: line 2 has a quote that joins it with the next rows: add --no-quotes if quotes are just text, or --quotes if a cell has several lines
= exit 1
$ produce t -n --format csv --quotes
< a\tb
< "c\td
< e"\tf
| line 2: value {"a": "c\td\ne", "b": "f"}
| would send 1 record to t
$ produce t -n --format csv
< a\tb
< "c
< e"\tf
| line 2: value {"a": "c\ne", "b": "f"}
| would send 1 record to t
$ produce t -n --format csv
< a
< b\rc
< d
| line 2: value {"a": "b"}
| line 3: value {"a": "c"}
! walrusmq produce: line 2 ends in CR alone, unlike others, so a row may be cut: remove that CR
= exit 1
$ produce t -n --format csv
< a
< b\rc
| line 2: value {"a": "b"}
| line 3: value {"a": "c"}
| would send 2 records to t
$ produce t -n --format csv
< a,b
< c,d\r,f
< g,h
| line 2: value {"a": "c", "b": "d"}
! walrusmq produce: line 2 ends in CR alone, unlike others, so a row may be cut: remove that CR
= exit 1
$ produce t -n --format csv
< a,b
< c,d\re,f
< g,h
| line 2: value {"a": "c", "b": "d"}
| line 3: value {"a": "e", "b": "f"}
| line 4: value {"a": "g", "b": "h"}
| would send 3 records to t
$ produce t -n --format csv --ragged
< a,b
< c,d\re,f
< g,h
| line 2: value {"a": "c", "b": "d"}
| line 3: value {"a": "e", "b": "f"}
! walrusmq produce: line 2 ends in CR alone, unlike others, so a row may be cut: remove that CR
= exit 1
>>> limit("produce.csv_rows.MAX_ROW_CHARACTERS", 12)
$ produce t -n --format csv
< a,b
< 123456,abc
< 1234567,abc
| line 2: value {"a": "123456", "b": "abc"}
! walrusmq produce: line 3 begins a row of more than 0 MiB
= exit 1
$ produce t -n --format csv
< a,b
< "1234
< 12345",a
! walrusmq produce: line 2 begins a row of more than 0 MiB
= exit 1

## Totals and footers are refused
>>> limit("produce.csv_rows.MAX_FOOTER_ROWS", 2)
$ produce t -n --format csv
< id,n
< 1,2
< Total,2
| line 2: value {"id": "1", "n": "2"}
! walrusmq produce: line 3 looks like a row of totals or a footer: add --skip-lines 3- to leave it out, or --header-line 1 to send every row
= exit 1
$ produce t -n --format csv --header-line 1
< id,n
< 1,2
< Total,2
| line 2: value {"id": "1", "n": "2"}
| line 3: value {"id": "Total", "n": "2"}
| would send 2 records to t
$ produce t -n --format csv
< id,n
< 1,2
< Total,2
< 3,4
| line 2: value {"id": "1", "n": "2"}
| line 3: value {"id": "Total", "n": "2"}
| line 4: value {"id": "3", "n": "4"}
| would send 3 records to t
$ produce t -n --format csv
< id,n,m
< 1,2,3
< total,,
< 4,5,6
| line 2: value {"id": "1", "n": "2", "m": "3"}
! walrusmq produce: line 3 looks like a row of totals or a footer: add --skip-lines 3 to leave it out, or --header-line 1 to send every row
= exit 1
$ produce t -n --format csv
< id,n,m
< a,2,3
< Total,,3
< b,5,6
| line 2: value {"id": "a", "n": "2", "m": "3"}
! walrusmq produce: line 3 looks like a row of totals or a footer: add --skip-lines 3 to leave it out, or --header-line 1 to send every row
= exit 1
$ produce t -n --format csv
< id,n,m
< a,2,3
< total,,3
< b,5,6
| line 2: value {"id": "a", "n": "2", "m": "3"}
| line 3: value {"id": "total", "n": "", "m": "3"}
| line 4: value {"id": "b", "n": "5", "m": "6"}
| would send 3 records to t
$ produce t -n --format csv
< id,n,m
< a,,3
< Total,,3
< b,5,6
| line 2: value {"id": "a", "n": "", "m": "3"}
| line 3: value {"id": "Total", "n": "", "m": "3"}
| line 4: value {"id": "b", "n": "5", "m": "6"}
| would send 3 records to t
$ produce t -n --format csv
< id,n,m
< a,b,c
< Total,,x
< d,e,f
| line 2: value {"id": "a", "n": "b", "m": "c"}
| line 3: value {"id": "Total", "n": "", "m": "x"}
| line 4: value {"id": "d", "n": "e", "m": "f"}
| would send 3 records to t
$ produce t -n --format csv
< id,n
< a,1
< Total sales,1
| line 2: value {"id": "a", "n": "1"}
| line 3: value {"id": "Total sales", "n": "1"}
| would send 2 records to t
$ produce t -n --format csv
< id,n,m
< a,1,2
< Total sales,,2
| line 2: value {"id": "a", "n": "1", "m": "2"}
! walrusmq produce: line 3 looks like a row of totals or a footer: add --skip-lines 3- to leave it out, or --header-line 1 to send every row
= exit 1
$ produce t -n --format csv
< id,n
< 1,2
< note,x
| line 2: value {"id": "1", "n": "2"}
! walrusmq produce: line 3 looks like a row of totals or a footer: add --skip-lines 3- to leave it out, or --header-line 1 to send every row
= exit 1
$ produce t -n --format csv
< id,n
< 1,2
< n0te,x
| line 2: value {"id": "1", "n": "2"}
| line 3: value {"id": "n0te", "n": "x"}
| would send 2 records to t
$ produce t -n --format csv
< id,n
< 1,2
< NA,x
| line 2: value {"id": "1", "n": "2"}
| line 3: value {"id": "NA", "n": "x"}
| would send 2 records to t
$ produce t -n --format csv
< id,n
< 1,2
< a,x
< b,y
| line 2: value {"id": "1", "n": "2"}
! walrusmq produce: line 3 looks like a row of totals or a footer: add --skip-lines 3- to leave it out, or --header-line 1 to send every row
= exit 1
$ produce t -n --format csv
< id,n
< 1,2
< a,x
< b,y
< c,z
| line 2: value {"id": "1", "n": "2"}
| line 3: value {"id": "a", "n": "x"}
| line 4: value {"id": "b", "n": "y"}
| line 5: value {"id": "c", "n": "z"}
| would send 4 records to t
$ produce t -n --format csv
< id,n
< a,1
< b,
| line 2: value {"id": "a", "n": "1"}
| line 3: value {"id": "b", "n": ""}
| would send 2 records to t
$ produce t -n --format csv
< id,n
< a,1
<
< b,
| line 2: value {"id": "a", "n": "1"}
! walrusmq produce: line 4 looks like a row of totals or a footer: add --skip-lines 4- to leave it out, or --header-line 1 to send every row
= exit 1
$ produce t -n --format csv
< id,n
< a,1
< The end,
| line 2: value {"id": "a", "n": "1"}
! walrusmq produce: line 3 looks like a row of totals or a footer: add --skip-lines 3- to leave it out, or --header-line 1 to send every row
= exit 1
$ produce t -n --format csv
< id,n,m
< a,1,2
< b,,
| line 2: value {"id": "a", "n": "1", "m": "2"}
! walrusmq produce: line 3 looks like a row of totals or a footer: add --skip-lines 3- to leave it out, or --header-line 1 to send every row
= exit 1
$ produce t -n --format csv
< id,n,m
< a,,
< b,1,2
< c,,
| line 2: value {"id": "a", "n": "", "m": ""}
| line 3: value {"id": "b", "n": "1", "m": "2"}
| line 4: value {"id": "c", "n": "", "m": ""}
| would send 3 records to t
$ produce t -n --format csv
< id,n,m
< a,1,2
<
< b,1,
| line 2: value {"id": "a", "n": "1", "m": "2"}
| line 4: value {"id": "b", "n": "1", "m": ""}
| would send 2 records to t
$ produce t -n --format csv
< id,n
< a,1
< 2,
| line 2: value {"id": "a", "n": "1"}
| line 3: value {"id": "2", "n": ""}
| would send 2 records to t
$ produce t -n --format csv
< id,n,m
< Total,,1
< a,1,2
| line 2: value {"id": "Total", "n": "", "m": "1"}
| line 3: value {"id": "a", "n": "1", "m": "2"}
| would send 2 records to t
$ produce t -n --format csv
< id,n,m
< a,,
| line 2: value {"id": "a", "n": "", "m": ""}
| would send 1 record to t
$ produce t -n --format csv
< id,n
< a,1
< ,x
| line 2: value {"id": "a", "n": "1"}
! walrusmq produce: line 3 looks like a row of totals or a footer: add --skip-lines 3- to leave it out, or --header-line 1 to send every row
= exit 1

## Columns get names of their own
>>> limit("produce.csv_columns.MAX_NOTES", 2); limit("produce.csv_columns.MAX_MADE_UP_NAMES", 5)
$ produce t -n --format csv --header-line 1
< a,a,a_2,a,,column_5,,b
< 1,2,3,4,5,6,7,8
! Column 2 repeats a name, so it is sent as 'a_3'.
! Column 4 repeats a name, so it is sent as 'a_4'.
! More columns are named in the same way.
| line 2: value {"a": "1", "a_3": "2", "a_2": "3", "a_4": "4", "column_5_2": "5", "column_5": "6", "column_7": "7", "b": "8"}
| would send 1 record to t
$ produce t -n --format csv --header-line 0
< a,b,c,d,e
! Column 1 has no name, so it is sent as 'column_1'.
! Column 2 has no name, so it is sent as 'column_2'.
! More columns are named in the same way.
| line 1: value {"column_1": "a", "column_2": "b", "column_3": "c", "column_4": "d", "column_5": "e"}
| would send 1 record to t
$ produce t -n --format csv --header-line 0
< a,b,c,d,e,f
! Column 1 has no name, so it is sent as 'column_1'.
! Column 2 has no name, so it is sent as 'column_2'.
! More columns are named in the same way.
! walrusmq produce: more than 5 columns lack a name of their own
= exit 1
$ produce t -n --format csv --header-line 0 --rename-column column_1=id
< a,b
! Column 2 has no name, so it is sent as 'column_2'.
| line 1: value {"id": "a", "column_2": "b"}
| would send 1 record to t
$ produce t -n --format csv --rename-column x=y
< a,b,c
< d,e,f
! walrusmq produce: there is no column 'x' to rename, but 'a', 'b' and 1 more
= exit 1
$ produce t -n --format csv --rename-column a=b
< a,b
< c,d
! walrusmq produce: after --rename-column, 2 columns would be named 'b'
= exit 1
$ produce t -n --format csv --rename-column a=column_3 --ragged
< a,b
< c,d
< e,f,g
! Column 3 has no name, so it is sent as 'column_3_2'.
| line 2: value {"column_3": "c", "b": "d"}
| line 3: value {"column_3": "e", "b": "f", "column_3_2": "g"}
| would send 2 records to t
$ produce t -n --format csv --columns x
< a,b
< c,d
! walrusmq produce: --columns has 1 name, but the table has 2 columns: give a name for each cell of the first row, or use --skip-lines if that is a title
= exit 1
$ produce t -n --format csv --skip-column b --key-field b
< a%s,b
< c,d
| line 2: key d, value {"a%s": "c"}
| would send 1 record to t
$ produce t -n --format csv --skip-column ' B'
< a,b
< c,d
! walrusmq produce: there is no column ' B' to skip: use --skip-column 'b'
= exit 1
$ produce t -n --format csv --skip-column B --skip-column b --ragged
< a,b
< c,d
! Warning: there is no column 'B' to skip, so the one that you mean may be sent.
| line 2: value {"a": "c"}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --format csv --rename-column a=x --skip-column a
< a,b
< c,d
! walrusmq produce: there is no column 'a' to skip: use --skip-column 'x'
= exit 1
$ produce t -n --format csv --columns a,y --skip-column b
< a,b
< 1,2
! walrusmq produce: there is no column 'b' to skip: use --skip-column 'y'
= exit 1
$ produce t -n --format csv --skip-column x
< a,b
< c,d
! walrusmq produce: line 2 has no column 'x' to skip
= exit 1
$ produce t -n --format csv --ragged --skip-column Column_3
< a,b
< c,d
< e,f,g
! Warning: there is no column 'Column_3' to skip, so the one that you mean may be sent.
! Column 3 has no name, so it is sent as 'column_3'.
| line 2: value {"a": "c", "b": "d"}
! walrusmq produce: there is no column 'Column_3' to skip: use --skip-column 'column_3'
= exit 1
$ produce t -n --format csv --key-field x
< a,b
< c,d
! walrusmq produce: line 2 has no column 'x' for the key, but 'a', 'b'
= exit 1
$ produce t -n --format csv --key-field a
< a,b
<  ,d
< e,f
! walrusmq produce: line 2 has no key: its 'a' is empty
= exit 1
$ produce t -n --format csv --columns b,a
< a,b
< c,d
! Warning: --columns has 'b' as column 1, but line 1 has it as column 2: give the names in the file's order, or use --rename-column. If it is meant so, add --header-line 1.
| line 2: value {"b": "c", "a": "d"}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --format csv --columns x,a --header-line 1
< a,b
< c,d
! --columns has 'a' as column 2, but line 1 has it as column 1.
| line 2: value {"x": "c", "a": "d"}
| would send 1 record to t
$ produce t -n --format csv --columns name,unit_price
< Full Name,Unit Price
< c,d
| line 2: value {"name": "c", "unit_price": "d"}
| would send 1 record to t
$ produce t -n --format csv --columns a,y
< a,b
< c,d
! Warning: --columns assumes that line 1 ('a', ...) is the header, and isn't sent: add --header-line 0 to send it, or --header-line 1 to leave it out.
| line 2: value {"a": "c", "y": "d"}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --format csv --columns x,y
< a,b
< 1,2
! Line 1 ('a', ...) is the header, and isn't sent. --header-line 0 sends it.
| line 2: value {"x": "1", "y": "2"}
| would send 1 record to t
$ produce t -n --format csv --columns x,y --header-line 1
< a,b
< c,d
| line 2: value {"x": "c", "y": "d"}
| would send 1 record to t
$ produce t -n --format csv --columns x,y --header-line 1
< 1,b
< c,d
! Line 1 ('1', ...) is the header, and isn't sent. --header-line 0 sends it.
| line 2: value {"x": "c", "y": "d"}
| would send 1 record to t
$ produce t -n --format csv --columns a,b --header-line 0
< A,B
< c,d
! Warning: line 1 has the names of --columns, but is sent as a row: use --header-line 1.
| line 1: value {"a": "A", "b": "B"}
| line 2: value {"a": "c", "b": "d"}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --format csv --columns a --header-line 0
< a
< b
| line 1: value {"a": "a"}
| line 2: value {"a": "b"}
| would send 2 records to t
$ produce t -n --format csv --columns '#,y'
< $,y
< c,d
! Warning: --columns assumes that line 1 ('$', ...) is the header, and isn't sent: add --header-line 0 to send it, or --header-line 1 to leave it out.
| line 2: value {"#": "c", "y": "d"}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1

## Skipped lines are checked
>>> limit("produce.record_formats.MAX_FOOTER_LINES", 1)
$ produce t -n --format csv --skip-lines '2-2, 4 9' --skip-lines 6-
< a,b
< c,d
< e,f
< g,h
< i,j
< k,l
< m,n
! --skip-lines 9 had no effect: the input ends in line 7.
! --skip-lines 6- has left out 2 lines.
| line 3: value {"a": "e", "b": "f"}
| line 5: value {"a": "i", "b": "j"}
| would send 2 records to t
$ produce t -n --format csv --skip-lines 3-
< a,b
< c,d
< e,f
| line 2: value {"a": "c", "b": "d"}
| would send 1 record to t
$ produce t -n --format csv --skip-lines 2
< a,b
< c,"d
< e
< f,g"
! walrusmq produce: line 3 has 1 cell, but the header has 2: if line 1 is a title, add --header-line 3. Otherwise add --ragged if rows differ in length, or --skip-lines 3
= exit 1
$ produce t -n --format csv --skip-lines 2-3
< a,b
< c,"d
< e
< f,g"
! Warning: line 2 seems to begin a row of several lines, and --skip-lines leaves out only some: skip 2-4, or none.
| line 4: value {"a": "f", "b": "g\""}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --format csv --skip-lines 2-3
< a,b
< c,"d
< e"
< f,g"
| line 4: value {"a": "f", "b": "g\""}
| would send 1 record to t
$ produce t -n --format csv --skip-lines 2
< a,b
< c,"d
< e,f
< "g",h
| line 3: value {"a": "e", "b": "f"}
| line 4: value {"a": "g", "b": "h"}
| would send 2 records to t
$ produce t -n --format csv --skip-lines 2 --no-quotes
< a,b
< c,"d
< f,g"
| line 3: value {"a": "f", "b": "g\""}
| would send 1 record to t
$ produce t -n --format csv --skip-lines 3 --skip-lines 6
< a,b
< c,"d
< e
< f"
< g,"h
< i
< j"
! Warning: line 2 seems to begin a row of several lines, and --skip-lines leaves out only some: skip all of them, or none.
| line 2: value {"a": "c", "b": "d\nf"}
| line 5: value {"a": "g", "b": "h\nj"}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> limit("produce.csv_rows.SAMPLE_LINES", 2)
$ produce t -n --format csv --skip-lines 3
< a;b
< c;d
< e;"f
< g;h"
! Warning: line 3 seems to begin a row of several lines, and --skip-lines leaves out only some: skip 3-4, or none.
| line 2: value {"a": "c", "b": "d"}
| line 4: value {"a": "g", "b": "h\""}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --format csv
< a,b
< ,
< c,d
< e;f;g,h
< i;j;k,l
< m;n;o,p
! Line 2 has only empty cells. Such rows aren't sent.
| line 3: value {"a": "c", "b": "d"}
| line 4: value {"a": "e;f;g", "b": "h"}
| line 5: value {"a": "i;j;k", "b": "l"}
| line 6: value {"a": "m;n;o", "b": "p"}
| would send 4 records to t
$ produce t -n --format csv --header-line 4
< title
< more
< x,y
< a,b
< c,d
| line 5: value {"a": "c", "b": "d"}
| would send 1 record to t
