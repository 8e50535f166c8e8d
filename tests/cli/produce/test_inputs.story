# How `walrusmq produce` reads its input. A dry run needs no cluster.

## Options that would be ignored are refused
>>> file("f", "a\n"); file("f.json", "{}"); file("f.csv", "a,b\nc,d\n")
$ produce t -n a -i f
! walrusmq produce: choose one: values, --input, --file or --tombstone (see `walrusmq produce --help`)
= exit 2
$ produce t -n --file f --tombstone
! walrusmq produce: choose one: values, --input, --file or --tombstone (see `walrusmq produce --help`)
= exit 2
$ produce t -n a --format json
! walrusmq produce: --format is for --input or standard input (see `walrusmq produce --help`)
= exit 2
$ produce t -n a --encoding latin-1
! walrusmq produce: --encoding is for --input or standard input (see `walrusmq produce --help`)
= exit 2
$ produce t -n --encoding none
! walrusmq produce: invalid value for '--encoding': it must be the name of an encoding, such as cp1252, latin-1 or shift_jis (see `walrusmq produce --help`)
= exit 2
$ produce t -n a -H h
! walrusmq produce: invalid value for '-H' / '--header': 'h' should look like name=value (see `walrusmq produce --help`)
= exit 2
$ produce t -n --key-field id
! walrusmq produce: --key-field needs --format json, jsonl or csv (see `walrusmq produce --help`)
= exit 2
$ produce t -n -i f.json --key-field id -k k
! walrusmq produce: --key-field can't go with --key or --json (see `walrusmq produce --help`)
= exit 2
$ produce t -n -i f.json --key-field id --json
! walrusmq produce: --key-field can't go with --key or --json (see `walrusmq produce --help`)
= exit 2
$ produce t -n --format json --key-field id --json -K :
! walrusmq produce: --key-separator can't be combined with --key, --file, --tombstone, JSON or CSV input (see `walrusmq produce --help`)
= exit 2
$ produce t -n -K : -k k
! walrusmq produce: --key-separator can't be combined with --key, --file, --tombstone, JSON or CSV input (see `walrusmq produce --help`)
= exit 2
$ produce t -n -K : --file f
! walrusmq produce: --key-separator can't be combined with --key, --file, --tombstone, JSON or CSV input (see `walrusmq produce --help`)
= exit 2
$ produce t -n -K : --tombstone
! walrusmq produce: --key-separator can't be combined with --key, --file, --tombstone, JSON or CSV input (see `walrusmq produce --help`)
= exit 2
$ produce t -n -K : --json
! walrusmq produce: --key-separator can't be combined with --key, --file, --tombstone, JSON or CSV input (see `walrusmq produce --help`)
= exit 2
$ produce t -n a -K :
! walrusmq produce: 'a' doesn't contain the --key-separator ':' (see `walrusmq produce --help`)
= exit 2
$ produce t -n a --content-only
! walrusmq produce: --content-only, --repartition and --missing-value are for a dump: add --json and --input (see `walrusmq produce --help`)
= exit 2
$ produce t -n -i f --repartition
! walrusmq produce: --content-only, --repartition and --missing-value are for a dump: add --json and --input (see `walrusmq produce --help`)
= exit 2
$ produce t -n -i f.csv --json --missing-value empty
! walrusmq produce: --content-only, --repartition and --missing-value are for a dump: add --json and --input (see `walrusmq produce --help`)
= exit 2
$ produce t -n --json --schema s
! walrusmq produce: --schema reads JSON values, and --json reads dumps, which name their schemas: choose one (see `walrusmq produce --help`)
= exit 2
$ produce t -n a --message m
! walrusmq produce: --message and the registry's options need --schema SUBJECT (see `walrusmq produce --help`)
= exit 2
$ produce t -n a --registry-user u
! walrusmq produce: --message and the registry's options need --schema SUBJECT (see `walrusmq produce --help`)
= exit 2
$ produce t -n --ragged
! walrusmq produce: --ragged needs --format csv (see `walrusmq produce --help`)
= exit 2
$ produce t -n --header-line 0
! walrusmq produce: --header-line needs --format csv (see `walrusmq produce --help`)
= exit 2
$ produce t -n -i f.csv --decimal ,
! walrusmq produce: --decimal needs --schema: without one, cells stay text (see `walrusmq produce --help`)
= exit 2
$ produce t -n -i f.csv --schema s --clock-change after
! walrusmq produce: --clock-change needs --time-zone (see `walrusmq produce --help`)
= exit 2
$ produce t -n -i f.csv --schema s --decimal , --thousands ,
! walrusmq produce: --thousands and --decimal need different marks (see `walrusmq produce --help`)
= exit 2
$ produce t -n --delimiter ab
! walrusmq produce: invalid value for '--delimiter': it must be one character other than a quote, such as ; or \t (see `walrusmq produce --help`)
= exit 2
$ produce t -n --delimiter '"'
! walrusmq produce: invalid value for '--delimiter': it must be one character other than a quote, such as ; or \t (see `walrusmq produce --help`)
= exit 2
$ produce t -n --skip-lines 0
! walrusmq produce: invalid value for '--skip-lines': it must look like 2, 2-4 or 90- (see `walrusmq produce --help`)
= exit 2
$ produce t -n --skip-lines 3-2
! walrusmq produce: invalid value for '--skip-lines': it must look like 2, 2-4 or 90- (see `walrusmq produce --help`)
= exit 2
$ produce t -n --columns a,
! walrusmq produce: invalid value for '--columns': each column needs a name of its own, as in id,price (see `walrusmq produce --help`)
= exit 2
$ produce t -n --columns a,a
! walrusmq produce: invalid value for '--columns': each column needs a name of its own, as in id,price (see `walrusmq produce --help`)
= exit 2
$ produce t -n --rename-column a
! walrusmq produce: invalid value for '--rename-column': it must look like 'Unit Price=unit_price', once for each column (see `walrusmq produce --help`)
= exit 2
$ produce t -n --rename-column a=
! walrusmq produce: invalid value for '--rename-column': it must look like 'Unit Price=unit_price', once for each column (see `walrusmq produce --help`)
= exit 2
$ produce t -n --rename-column a=b --rename-column a=c
! walrusmq produce: invalid value for '--rename-column': it must look like 'Unit Price=unit_price', once for each column (see `walrusmq produce --help`)
= exit 2
$ produce t -n --date-format iso
! walrusmq produce: invalid value for '--date-format': it must be raw, %s, excel, or a pattern such as %d/%m/%Y, without %Z (see `walrusmq produce --help`)
= exit 2
$ produce t -n --date-format %Z
! walrusmq produce: invalid value for '--date-format': it must be raw, %s, excel, or a pattern such as %d/%m/%Y, without %Z (see `walrusmq produce --help`)
= exit 2
$ produce t -n --date-format %Q
! walrusmq produce: invalid value for '--date-format': it must be raw, %s, excel, or a pattern such as %d/%m/%Y, without %Z (see `walrusmq produce --help`)
= exit 2
$ produce t -n --date-format %d%d
! walrusmq produce: invalid value for '--date-format': it must be raw, %s, excel, or a pattern such as %d/%m/%Y, without %Z (see `walrusmq produce --help`)
= exit 2
$ produce t -n --time-zone Mars
! walrusmq produce: invalid value for '--time-zone': it must be like UTC, +02:00 or Europe/Paris (names may need tzdata) (see `walrusmq produce --help`)
= exit 2
$ produce t -n --time-zone +25
! walrusmq produce: invalid value for '--time-zone': it must be like UTC, +02:00 or Europe/Paris (names may need tzdata) (see `walrusmq produce --help`)
= exit 2

## A dry run shows the first records
>>> limit("produce.dry_run.SHOWN_BYTES", 3); limit("produce.record_formats.RECORDS_PER_STEP", 5); show_bar()
$ produce t -n abc abcd '' -k k -H h=1
| record 1: key k, header h=1, value abc
| record 2: key k, header h=1, value abc... (4 bytes)
| record 3: key k, header h=1, value (empty)
| would send 3 records to t
$ produce t -n --tombstone --json -H h=1
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": null, "value": null, "headers": [{"name": "h", "value": "1"}]}], "warnings": []}
$ produce t -n
< a
< b
< c
< d
< e
< f
< g
| line 1: value a
~ bar: checking: 1 records (14 of 14)
~ no bar
| line 2: value b
| line 3: value c
| line 4: value d
| line 5: value e
~ bar: checking: 6 records (14 of 14)
~ bar: checking: 7 records (14 of 14)
~ no bar
| would send 7 records to t
$ produce t -n -K : --json a:b
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": "a", "value": "b"}], "warnings": []}
$ produce t -n -K :
< a:
< \x20
< b
| line 1: key a, value (empty)
~ bar: checking: 1 records (7 of 7)
~ no bar
! walrusmq produce: line 3 has no ':' after a key
= exit 1

## A file's name is sent as a value, unless that is the only value and the file has records
>>> line = '{"topic":"t","partition":0,"offset":0,"timestamp":1,"value":"v"}\n'; file("dump", line); file("bare", '{"value":"v"}'); file("f.csv", "a"); file("f.json", "1"); file("F.JSONL.gz", "1")
>>> file("cat.jpg", "picture"); file("notes.txt", "a line")
$ produce t -n cat.jpg
| record 1: value cat.jpg
| would send 1 record to t
$ produce t -n notes.txt
| record 1: value notes.txt
| would send 1 record to t
$ produce t -n f.json
| record 1: value f.json
| would send 1 record to t
$ produce t -n f.csv
! Warning: the name f.csv is sent, not the file. --input sends its records, and --file all of it. To send the name, pipe it in.
| record 1: value f.csv
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n a dump
| record 1: value a
| record 2: value dump
| would send 2 records to t
$ produce t -n dump dump --json
| {"topic": "t", "records": 2, "dry_run": true, "first_records": [{"key": null, "value": "dump"}, {"key": null, "value": "dump"}], "warnings": []}
$ produce t -n --file dump --json
! dump is a dump, so the records in it are sent. --input says so explicitly.
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": null, "value": "v"}], "warnings": []}
$ produce t -n --file dump
| record 1: value {"topic":"t","partition":0,"offset":0,"timestamp":1,"value":"v"}\n
| would send 1 record to t
$ produce t -n --file bare --json
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": null, "value": "{\"value\":\"v\"}"}], "warnings": []}
$ produce t -n bare --json
! Warning: the name bare is sent, not the file. --input sends its records, and --file all of it. To send the name, pipe it in.
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": null, "value": "bare"}], "warnings": ["the name bare is sent, not the file. --input sends its records, and --file all of it. To send the name, pipe it in."]}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --file f.csv
! f.csv is sent as one record. --input sends the records in it.
| record 1: value a
| would send 1 record to t
$ produce t -n --file f.json --json
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": null, "value": "1"}], "warnings": []}
$ produce t -n --file F.JSONL.gz
! F.JSONL.gz is sent as one record. --input sends the records in it.
| record 1: value 1
| would send 1 record to t
$ produce t -n -i F.JSONL.gz
| item 1: value 1
| would send 1 record to t
$ produce t -n -i f.csv -K a
| line 1: key (empty), value (empty)
| would send 1 record to t
>>> file("dump.json", line); file("twice.json", '{"topic":1,"topic":2}'); file("late.json", "1 " + line); file("array.jsonl", "[1,2]")
$ produce t -n -i dump.json
! walrusmq produce: line 1 is from a dump or an export of a topic: add --json to send the records in it, or --format json to send it as it is
= exit 1
$ produce t -n -i dump.json --format json
| item 1: value {"topic":"t","partition":0,"offset":0,"timestamp":1,"value":"v"}
| would send 1 record to t
$ produce t -n -i twice.json
| item 1: value {"topic":1,"topic":2}
| would send 1 record to t
$ produce t -n -i late.json
| item 1: value 1
| item 2: value {"topic":"t","partition":0,"offset":0,"timestamp":1,"value":"v"}
| would send 2 records to t
$ produce t -n -i array.jsonl
| item 1: value 1
| item 2: value 2
| would send 2 records to t
$ produce t -n -i array.jsonl --format jsonl
| item 1: value [1,2]
| would send 1 record to t

## Lines that look like JSON are pointed out
$ produce t -n
<
<  {
< }
| line 1: value (empty)
! Warning: line 2 looks like JSON, but each line becomes a record: add --format json to send each value, or --format lines.
| line 2: value  {
| line 3: value }
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n
< [{}]
! The input looks like JSON, but each line becomes a record. --format json sends each value.
| line 1: value [{}]
| would send 1 record to t
$ produce t -n
< {}
< {
| line 1: value {}
| line 2: value {
| would send 2 records to t
$ produce t -n
< a,
| line 1: value a,
| would send 1 record to t
$ produce t -n --format lines
< {
| line 1: value {
| would send 1 record to t
$ produce t -n -K :
< {"a":1}
! Warning: line 1 has ':' inside JSON, which --key-separator cuts: use another separator, or --format jsonl with --key-field. If it is meant so, add --format lines.
| line 1: key {"a", value 1}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n -K :
< {}:1
| line 1: key {}, value 1
| would send 1 record to t
$ produce t -n -K : --format lines
< {"a":1}
| line 1: key {"a", value 1}
| would send 1 record to t
$ produce t -n -K =
< {"a":1}
! walrusmq produce: line 1 has no '=' after a key
= exit 1
$ produce t -n -K :
< {a:1
| line 1: key {a, value 1
| would send 1 record to t
>>> file("cr", "a\rb\tc"); file("binary", "a\rb\0"); file("second", "a\nb\rc"); file("valid", "é"); file("wide", "a\nb\n".encode("utf-16-le")); file("log", "[INFO] sizes: a,\n[1] {\n"); file("marked", "\ufeffé")
$ produce t -n -i cr
! walrusmq produce: the lines end in CR alone: for a table add --format csv, or send one record with --file
= exit 1
$ produce t -n -i binary
| line 1: value a\rb\x00
| would send 1 record to t
$ produce t -n -i second
| line 1: value a
| line 2: value b\rc
| would send 2 records to t
$ produce t -n -i valid --encoding cp1252
| line 1: value Ã©
| would send 1 record to t
$ produce t -n -i valid --encoding utf-8-sig
| line 1: value é
| would send 1 record to t
$ produce t -n -i wide
! Warning: the input looks like utf-16-le, but is sent as bytes: add --encoding utf-16-le.
| line 1: value a\x00
| line 2: value \x00b\x00
| line 3: value \x00
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n -i wide --encoding utf-16-le
| line 1: value a
| line 2: value b
| would send 2 records to t
$ produce t -n -i log
| line 1: value [INFO] sizes: a,
| line 2: value [1] {
| would send 2 records to t
$ produce t -n -i marked --encoding cp1252
| line 1: value é
| would send 1 record to t
$ produce t -n -i second --encoding cp1252
| line 1: value a
| line 2: value b\rc
| would send 2 records to t

## JSON is cut into its values
>>> limit("produce.json_values.MAX_PARTS", 6)
$ produce t -n --format json
< [ {"a": 1},
<  {"b":
<  2},
<  3,
<  {"c": 4},{"d": 5} ]
| item 1: value {"a": 1}
| item 2: value {"b":2}
| item 3: value 3
| item 4: value {"c": 4}
| item 5: value {"d": 5}
| would send 5 records to t
$ produce t -n --format json
< {}
< {} 1 "a"
< [1]
< true
| item 1: value {}
| item 2: value {}
| item 3: value 1
| item 4: value "a"
| item 5: value [1]
| would send 6 records to t
$ produce t -n --format json
< {} 1 {} 23 4
| item 1: value {}
| item 2: value 1
| item 3: value {}
| item 4: value 23
| item 5: value 4
| would send 5 records to t
$ produce t -n --format json
< []
| would send 0 records to t
$ produce t -n --format json
< [1,]
| item 1: value 1
! walrusmq produce: line 1 isn't valid JSON (a comma after the last item)
= exit 1
$ produce t -n --format json
< [1
< 2]
| item 1: value 1
! walrusmq produce: line 2 isn't valid JSON (a comma is missing between items)
= exit 1
$ produce t -n --format json
< [1] 2
| item 1: value 1
! walrusmq produce: line 1 has text after the array: if each line is a record, add --format jsonl
= exit 1
$ produce t -n --format json
< [1,
| item 1: value 1
! walrusmq produce: line 2 ends within the array: the file is cut off
= exit 1
$ produce t -n --format json
< [{}
| item 1: value {}
! walrusmq produce: line 2 ends within the array: the file is cut off
= exit 1
$ produce t -n --format json
< [
! walrusmq produce: line 2 ends within the array: the file is cut off
= exit 1
$ produce t -n --format json
< {"a":
< 1
! walrusmq produce: line 1 begins a value that is cut off
= exit 1
$ produce t -n --format json
< {"a":1
< {"b":2}
! walrusmq produce: line 1 begins a value that is cut off or isn't valid JSON (expecting ',' delimiter in line 2)
= exit 1
$ produce t -n --format json
< {"a
< "}
! walrusmq produce: line 1 is cut off within a string
= exit 1
$ produce t -n --format json
< # note
! walrusmq produce: line 1 isn't valid JSON (JSON has no comments)
= exit 1
$ produce t -n --format json
< ```json
! walrusmq produce: line 1 isn't valid JSON (remove the code fence)
= exit 1
$ produce t -n --format json
< {"a" 1}
! walrusmq produce: line 1 isn't valid JSON (expecting ':' delimiter)
= exit 1
$ produce t -n --format json
< NaN
! walrusmq produce: line 1 isn't valid JSON (JSON has no NaN)
= exit 1
$ produce t -n --format json
< 2024-01-31
! walrusmq produce: line 1 isn't valid JSON (text after a value)
= exit 1
$ produce t -n --format json
< "\xff"
! walrusmq produce: line 1 isn't UTF-8: name the input's encoding, as in --encoding cp1252
= exit 1
$ produce t -n --format json --key-field id
< {"id": "a"}
< {"id": 1.50}
< {"id": {"a":
< 1}}
< {"id": true}
| item 1: key a, value {"id": "a"}
| item 2: key 1.50, value {"id": 1.50}
| item 3: key {"a":1}, value {"id":{"a":1}}
| item 4: key true, value {"id": true}
| would send 4 records to t
$ produce t -n --format json --key-field id
< {"id": null}
! walrusmq produce: line 1 has no key: its 'id' is null
= exit 1
$ produce t -n --format json --key-field id
< {"id": 1}
< {"a": 1, "b": 2}
| item 1: key 1, value {"id": 1}
! walrusmq produce: line 2 has no field 'id' for the key, but 'a', 'b'
= exit 1
$ produce t -n --format json --key-field id
< [1]
! walrusmq produce: line 1 has no field 'id' for the key
= exit 1
$ produce t -n --format json --key-field id
< {"id": "a", "id": "b"}
! walrusmq produce: line 1 has the field "id" twice
= exit 1
>>> limit("produce.record_input.CHUNK_BYTES", 3); limit("produce.json_values.SMALL_CHARACTERS", 4); limit("produce.json_values.MAX_LINE_BYTES", 30)
$ produce t -n --format json
< [12345.5e+10,
< "é\\u00e9",false,
< x]
| item 1: value 12345.5e+10
| item 2: value "é\u00e9"
| item 3: value false
! walrusmq produce: line 3 isn't valid JSON (expecting value)
= exit 1
$ produce t -n --format json
< 1
< [1,2,3,4,5,6,7,8,9,0,1]
| item 1: value 1
! walrusmq produce: line 2 begins a value of more than 6 items and fields
= exit 1
$ produce t -n --format json
< "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
| item 1: value "aaaaaaaaaaaaaaaaaaaaaaaaaaaaaa"
| would send 1 record to t

## Dumps of several tools are read, and other JSON is refused
$ produce t -n --json
< {"key":{"a": 1},"value":1.50,"headers":{"h":["1",2],"i":3}}
< {"value_base64":"YQ==","key":null,"key_base64":"YQ==","headers":[{"key":"h","value":1}]}
| {"topic": "t", "records": 2, "dry_run": true, "first_records": [{"key": "{\"a\": 1}", "value": "1.50", "headers": [{"name": "h", "value": "1"}, {"name": "h", "value": "2"}, {"name": "i", "value": "3"}]}, {"key": "a", "value": "a", "headers": [{"name": "h", "value": "1"}]}], "warnings": []}
$ produce t -n --json
< {"value":"a","value_base64":null,"headers":["h",null],"partition":-1,"timestamp":0}
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": null, "value": "a", "headers": [{"name": "h", "value": null}]}], "warnings": []}
$ produce t -n --json
< {"value_base64":null}
! walrusmq produce: line 1 has a "value_base64" that is null: write "value": null
= exit 1
$ produce t -n --json
< {"value":"a","value_base64":"YQ=="}
! walrusmq produce: line 1 has both "value" and "value_base64"
= exit 1
$ produce t -n --json
< {"value_base64":"Y Q=="}
! walrusmq produce: line 1 has a "value_base64" that isn't base64
= exit 1
$ produce t -n --json
< {"value":"a","value":"b"}
! walrusmq produce: line 1 has the field "value" twice
= exit 1
$ produce t -n --json
< {"value":"\xff"}
! walrusmq produce: line 1 isn't UTF-8: name the input's encoding, as in --encoding cp1252
= exit 1
$ produce t -n --json
< {"value":"a","headers":["h"]}
! walrusmq produce: line 1 has "headers" that aren't like [{"name": "n", "value": "v"}]. --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json
< {"value":"a","headers":[{"value":"a"}]}
! walrusmq produce: line 1 has a header without a name. --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json
< {"value":"a","headers":[{"name":"a","other":1}]}
! walrusmq produce: line 1 has "headers" that aren't like [{"name": "n", "value": "v"}]. --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json
< {"value":"a","partition":2147483647}
< {"value":"a","partition":2147483648}
! walrusmq produce: line 2 has a "partition" that isn't a whole number from 0 to 2147483647. --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json
< {"value":"a","partition":true}
! walrusmq produce: line 1 has a "partition" that isn't a whole number from 0 to 2147483647. --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json
< {"value":"a","timestamp":1000000000,"offset":0}
< {"value":"a","timestamp":1000000000}
! walrusmq produce: line 2 has a "timestamp" in seconds, but a record's is in ms. --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json
< {"key":"a"}
! walrusmq produce: line 1 has no "value" (a tombstone needs "value": null). --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json
< text
! walrusmq produce: line 1 isn't a JSON object. --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json
< [{"value":"a"},
< 1]
! walrusmq produce: line 2 isn't a JSON object. --json reads dumps of topics. To store each value whole, use --format json
= exit 1
$ produce t -n --json
<
< [{"value":"a"},
< {"id":1}]
! walrusmq produce: line 3 (item 2) has the field "id", which records don't have. --json reads dumps of topics. To store each value whole, use --format json
= exit 1
$ produce t -n --json
< {
< "value":"}\\"\\\\"
< }
< \xef\xbb\xbf{"value":
< {
< }}
< {
< "id":1}
! walrusmq produce: line 7 has the field "id", which records don't have. --json reads dumps of topics. To store each value whole, use --format json
= exit 1
$ produce t -n --json
< {"value":"a"
< {"value":"b"}
! walrusmq produce: line 1 begins a JSON object that never ends
= exit 1
$ produce t -n --json
< {"value":"a",
! walrusmq produce: line 1 begins a JSON object that never ends
= exit 1
$ produce t -n --json
< {"value":"a
< "}
! walrusmq produce: line 1 isn't valid JSON (invalid control character at column 12)
= exit 1
$ produce t -n --json
< {
< "value" "a"}
! walrusmq produce: line 1 isn't valid JSON (expecting ':' at column 9 of its line 2)
= exit 1
$ produce t -n --json
< {"value":"a"} x}
! walrusmq produce: line 1 isn't valid JSON (text after the object at column 15)
= exit 1
$ produce t -n --json
< {"value":"a",1:2}
! walrusmq produce: line 1 isn't valid JSON (expecting '"' at column 14)
= exit 1
$ produce t -n --json
< {"value":"a" "key":1}
! walrusmq produce: line 1 isn't valid JSON (expecting ',' at column 14)
= exit 1
$ produce t -n --json
< {"topic":"t","partition":0,"offset":0,"ts":1,"key":"\xff","payload":"\xef\xbf\xbd"}
< {"topic":"t","partition":0,"offset":0,"ts":1,"key":null,"payload":"\xef\xbf\xbd"}
! Warning: line 1 has U+FFFD, which tools write in place of binary data. It is sent as it is: `walrusmq consume TOPIC --json -b 127.0.0.1:19091` keeps all bytes.
| {"topic": "t", "records": 2, "dry_run": true, "first_records": [{"key_base64": "/w==", "value": "\ufffd"}, {"key": null, "value": "\ufffd"}], "warnings": ["line 1 has U+FFFD, which tools write in place of binary data. It is sent as it is: `walrusmq consume TOPIC --json -b 127.0.0.1:19091` keeps all bytes."]}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --json
< {"topic":"t","partition":0,"offset":0,"payload":"a","value_schema_id":1}
! walrusmq produce: line 1 is from `kcat -s avro`, which doesn't keep the record's bytes: dump the topic without -s
= exit 1
$ produce t -n --json
< {"value":"a","value_size":1}
! walrusmq produce: line 1 has the field "value_size", which records don't have. --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json
< {"topic":"t","timestamp":1,"partition":0,"offset":0}
! walrusmq produce: line 1 has no "value". rpk leaves it out for a tombstone, and in older versions for an empty value too: add --missing-value tombstone or --missing-value empty
= exit 1
$ produce t -n --json
< {"topic":"t","value":"\\\\ufffd","timestamp":1,"partition":0,"offset":0}
< {"topic":"t","value":"\\ufffd","timestamp":1,"partition":0,"offset":0}
! walrusmq produce: line 2 held binary data, which rpk replaced with \ufffd: use `walrusmq consume TOPIC --json -b 127.0.0.1:19091`
= exit 1
$ produce t -n --json
< {"value":"\\ufffd","timestamp":1,"partition":0,"offset":0}
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": null, "value": "\ufffd"}], "warnings": []}
$ produce t -n --json
< {"key":"k","payload":"a","timestamp":1,"partition":0,"offset":0}
! walrusmq produce: line 1 is from kaf, which loses binary data and can't tell null from empty: `walrusmq consume TOPIC --json -b 127.0.0.1:19091` keeps all bytes
= exit 1
$ produce t -n --json
< {"topic":"t","key":"k","payload":"a","timestamp":1,"partition":0,"offset":0}
! walrusmq produce: line 1 is from kaf, which loses binary data and can't tell null from empty: `walrusmq consume TOPIC --json -b 127.0.0.1:19091` keeps all bytes. To send what it has, add --content-only
= exit 1
$ produce t -n --json --missing-value empty
< {"topic":"t","timestamp":1,"partition":0,"offset":0}
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": null, "value": ""}], "warnings": []}
$ produce t -n --json --missing-value tombstone
< {"key":"k"}
! walrusmq produce: line 1 has no "value" (a tombstone needs "value": null). --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json --content-only
< {"topic":"t","key":"k","payload":"a","timestamp":1,"partition":0,"offset":0}
! Warning: line 1 is from kaf, which loses binary data and can't tell null from empty: `walrusmq consume TOPIC --json -b 127.0.0.1:19091` keeps all bytes.
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": "k", "value": "a"}], "warnings": ["line 1 is from kaf, which loses binary data and can't tell null from empty: `walrusmq consume TOPIC --json -b 127.0.0.1:19091` keeps all bytes."]}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --json --content-only
< {"value":"a","Key":1,"Value":2,"partition":"x","timestamp":"x"}
! Warning: line 1 has a field that --content-only leaves out, since it isn't spelt "key".
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": null, "value": "a"}], "warnings": ["line 1 has a field that --content-only leaves out, since it isn't spelt \"key\"."]}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --json --content-only
< {"key":"k"}
! walrusmq produce: line 1 has no "value" (a tombstone needs "value": null). --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json --content-only
< {"topic":"t","partition":0,"offset":0,"value":"a","value_size":1}
! walrusmq produce: line 1 is from `rpk --meta-only`, which leaves out the values: dump the topic without that flag
= exit 1
$ produce t -n --json --content-only --missing-value tombstone
< {"key":"k"}
< {"topic":"t","partition":0,"offset":0,"id":1}
< {"value_base64":"YQ==","id":1}
| {"topic": "t", "records": 3, "dry_run": true, "first_records": [{"key": "k", "value": null}, {"key": null, "value": null}, {"key": null, "value": "a"}], "warnings": []}
$ produce t -n --json --content-only --missing-value tombstone
< {"id":1}
! walrusmq produce: line 1 has no "value", so --content-only would drop its field "id": call the value "value", or leave out --json to store each object whole
= exit 1

## The exports of Kafka UI and Redpanda Console are read
$ produce t -n --json
< {"Value":"+w==","Key":"k","Headers":{"h":"1"},"Offset":0,"Partition":0,"Timestamp":"2026-01-31T12:00:00Z"}
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": "k", "value": "+w==", "headers": [{"name": "h", "value": "1"}]}], "warnings": []}
$ produce t -n --json
< {"Offset":0,"Partition":0,"Timestamp":"2026-01-31T12:00:00Z","Value":"YQ=="}
< {"Offset":0,"Partition":0,"Timestamp":"2026-01-31T12:00:00Z","Value":"a b"}
< {"Offset":0,"Partition":0,"Timestamp":"2026-01-31T12:00:00Z","Headers":{"h":"+w=="}}
! Warning: line 3 may be from kafkactl, which writes binary data in base64 without marking it. It is sent as text: `walrusmq consume TOPIC --json -b 127.0.0.1:19091` keeps all bytes.
| {"topic": "t", "records": 3, "dry_run": true, "first_records": [{"key": null, "value": "YQ=="}, {"key": null, "value": "a b"}, {"key": null, "value": null, "headers": [{"name": "h", "value": "+w=="}]}], "warnings": ["line 3 may be from kafkactl, which writes binary data in base64 without marking it. It is sent as text: `walrusmq consume TOPIC --json -b 127.0.0.1:19091` keeps all bytes."]}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -n --json
< {"Offset":0,"Partition":0,"Timestamp":"2026-01-31T12:00:00Z","Key":"\\ufffd"}
! walrusmq produce: line 1 is from Kafka UI, which has replaced binary data with \ufffd: use `walrusmq consume TOPIC --json -b 127.0.0.1:19091`
= exit 1
$ produce t -n --json
< {"Offset":0,"Partition":0,"Timestamp":"2026-01-31T12:00:00"}
! walrusmq produce: line 1 looks like an export of Kafka UI, but has fields of another form
= exit 1
$ produce t -n --json
< {"Offset":0,"Partition":0,"Timestamp":"2026-01-31T12:00:00Z","More":1}
! walrusmq produce: line 1 has the field "Offset", which records don't have. --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json
< {"Offset":0,"Value":"a"}
! walrusmq produce: line 1 has the field "Offset", which records don't have. --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
$ produce t -n --json
< {"partitionID":0,"offset":0,"value":{"rawPayload":"YQ=="},"key":{"isPayloadNull":true,"rawPayload":"YQ=="}}
< {"partitionID":0,"offset":0,"value":{"encoding":"none","isPayloadNull":false},"key":{"encoding":"null"}}
< {"partitionID":0,"offset":0,"value":{"encoding":"json","payload":{"é": [1, 2]}},"headers":[{"key":"h","value":null}]}
< {"partitionID":0,"offset":0,"value":{"encoding":"text","payload":"","size":2},"headers":[{"key":"h","value":{"encoding":"text","payload":"\\"a\\"","size":1}}]}
< {"partitionID":0,"offset":0,"value":null,"headers":[{"key":"h","value":{"encoding":"text","payload":"\\"a\\"","size":3}}]}
| {"topic": "t", "records": 5, "dry_run": true, "first_records": [{"key": null, "value": "a"}, {"key": null, "value": ""}, {"key": null, "value": "{\"\u00e9\":[1,2]}", "headers": [{"name": "h", "value": null}]}, {"key": null, "value": "", "headers": [{"name": "h", "value": "a"}]}, {"key": null, "value": null, "headers": [{"name": "h", "value": "\"a\""}]}], "warnings": []}
$ produce t -n --json
< {"partitionID":0,"offset":0,"value":null,"headers":[{"key":"h","value":{"encoding":"text","payload":"plain"}}]}
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": null, "value": null, "headers": [{"name": "h", "value": "plain"}]}], "warnings": []}
$ produce t -n --json
< {"partitionID":0,"offset":0,"value":{"encoding":"text","payload":"","size":3}}
! walrusmq produce: line 1 is from Redpanda Console, which has left out its value: use `walrusmq consume TOPIC --json -b 127.0.0.1:19091`
= exit 1
$ produce t -n --json
< {"partitionID":0,"offset":0,"value":{"encoding":"text","payload":1}}
! walrusmq produce: line 1 is from Redpanda Console, which has decoded its value: save the messages again with "Include raw data"
= exit 1
$ produce t -n --json
< {"partitionID":0,"offset":0,"value":{"encoding":"json","payload":1,"schemaId":1}}
! walrusmq produce: line 1 is from Redpanda Console, which has decoded its value: save the messages again with "Include raw data"
= exit 1
$ produce t -n --json
< {"partitionID":0,"offset":0,"value":{"encoding":"json"}}
! walrusmq produce: line 1 is from Redpanda Console, which has decoded its value: save the messages again with "Include raw data"
= exit 1
$ produce t -n --json
< {"partitionID":0,"offset":0,"value":{"encoding":"avro","payload":"a"}}
! walrusmq produce: line 1 is from Redpanda Console, which has decoded its value: save the messages again with "Include raw data"
= exit 1
$ produce t -n --json
< {"partitionID":0,"offset":0,"value":1}
! walrusmq produce: line 1 looks like an export of Redpanda Console, but has fields of another form
= exit 1
$ produce t -n --json
< {"partitionID":0,"offset":0,"value":null,"headers":[{"key":"h","value":{"encoding":"text","payload":"\\"\\ufffd\\""}}]}
! walrusmq produce: line 1 is from Redpanda Console, which has replaced binary data in a header with \ufffd: use `walrusmq consume TOPIC --json -b 127.0.0.1:19091`
= exit 1
$ produce t -n --json
< {"partitionID":0,"value":1}
! walrusmq produce: line 1 has the field "partitionID", which records don't have. --json reads dumps of topics. To store each line as it is, leave out --json
= exit 1
