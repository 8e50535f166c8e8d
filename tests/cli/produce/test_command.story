# `walrusmq produce` with a cluster: what it creates, where records go, and what it says after a failure. (medium)
>>> start(); topic("t")
>>> import json
>>> def dump(*records):
...     return "".join(json.dumps({"topic": "old", "partition": index, "offset": 0, "timestamp": 1769860800000, "key": key, "value": "v"} | more) + "\n" for index, key, more in [(*each, {})[:3] for each in records])

## Values, files and lines become records
$ produce new a b -k key -H h=1 -H i=
! created topic new with 1 partition
| sent 2 records to new
>>> file("photo", b"\xff\n"); file("rows.csv", "id,name\n1,ada\n"); file("dump", dump((0, "k")))
$ produce new --file photo --json
| {"topic": "new", "records": 1}
$ produce new --tombstone -k key
| sent 1 record to new
$ produce new 'k	v' -K '\t' -p 0
| sent 1 record to new
$ produce new -K :
< k:v:w
<
| sent 1 record to new
$ produce new -i rows.csv --json --key-field id
| {"topic": "new", "records": 1}
$ produce new dump --json
! dump is a dump, so the records in it are sent. --input says so explicitly.
| {"topic": "new", "records": 1}
$ produce new dump --json -K u
! Warning: the name dump is sent, not the file. --input sends its records, and --file all of it. To send the name, pipe it in.
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
% produce new
< typed
! Each line becomes a record. Press Ctrl-D to finish.
| sent 1 record to new
$ consume new --format '{key} {value} {headers}'
| key a h=1,i=
| key b h=1,i=
|  \xff
|  |
| key  |
| k v |
| k v:w |
| 1 {"id": "1", "name": "ada"} |
| k v |
|  typed |
$ produce new a -p 1
! walrusmq produce: there is no partition 1: new has 1 partition, numbered from 0. Nothing was sent.
= exit 1
$ produce new -
! Warning: - is sent as a value. To read standard input, leave it out.
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce 'bad name' a
! walrusmq produce: topic bad name: INVALID_TOPIC_EXCEPTION (a name has 1 to 249 ASCII letters, digits, dots, underscores or hyphens, and is not "." or ".."). Nothing was sent.
= exit 1
>>> alter("Metadata", {"name": "never"}, partitions=[], error_code=3); patch.setattr("walrusmq.cli.produce.target.CREATION_TIMEOUT_S", 0.25)
>>> watch("Metadata", lambda asked: asked.allow_auto_topic_creation, when=lambda asked: asked.topics)
$ produce never a
~ 0 s: Metadata False
~ 0 s: Metadata True
~ 0 s: Metadata True
~ 0 s: Metadata True
! walrusmq produce: there is no topic never, and the broker didn't create it: use `walrusmq topics create never -b 127.0.0.1:19091`. Nothing was sent.
= exit 1
>>> alter("Metadata", {"name": "never"}, partitions=[], error_code=29, when=lambda asked: asked.allow_auto_topic_creation); refuse("Metadata", "LEADER_NOT_AVAILABLE", {"name": "never"}, when=lambda asked: not asked.allow_auto_topic_creation)
$ produce never a
! walrusmq produce: creating topic never: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this). Nothing was sent.
= exit 1
>>> limit("produce.command.MAX_RECORD_BYTES", 2)
$ produce t --file photo
| sent 1 record to t
$ produce t --file rows.csv
! rows.csv is sent as one record. --input sends the records in it.
! walrusmq produce: --file sends one record, and the file has more than 0 MiB
= exit 1

## A dump keeps its partitions if the topic has them
>>> file("three", dump((0, "a"), (2, None), (1, None, {"headers": [{"name": "own", "value": "1"}]}))); topic("two", 2)
>>> def placed(name):
...     return admin.find_offsets(name)
$ produce new --json -i three -k k -H h=1
! Warning: --key has no effect on the records that have a key of their own.
! Warning: --header has no effect on the records that have headers of their own.
! Warning: the records keep their partitions, but among the 3 of new, producers put some of their keys elsewhere. To keep each key in one partition, load them into an empty topic with --repartition, or into one with as many partitions as their source.
! walrusmq produce: refused because of the warnings above. To go ahead anyway, add --yes. Nothing was sent.
= exit 1
$ topics list -q
| t
| two
$ produce new --json -i three -k k -H h=1 --yes
! Warning: --key has no effect on the records that have a key of their own.
! Warning: --header has no effect on the records that have headers of their own.
! Warning: the records keep their partitions, but among the 3 of new, producers put some of their keys elsewhere. To keep each key in one partition, load them into an empty topic with --repartition, or into one with as many partitions as their source.
! created topic new with 3 partitions
| {"topic": "new", "records": 3}
$ consume new -p 1 --format '{key} {headers}'
| k own=1
$ consume new -p 2 --format '{key} {headers}'
| k h=1
$ produce two --json -i three
! two has 2 partitions, but the dump has at least 3, so all records are placed by key. For an exact copy, use a new topic, or one with as many partitions.
| {"topic": "two", "records": 3}
$ produce two --json -i three -p 1 --repartition
! walrusmq produce: give either --repartition or --partition (see `walrusmq produce --help`)
= exit 2
>>> placed("two"); limit("produce.target.MAX_NEW_PARTITIONS", 3)
| {TopicPartition(topic='two', partition=0): 2, TopicPartition(topic='two', partition=1): 1}
$ produce exact --json -i three
! created topic exact with 3 partitions
| {"topic": "exact", "records": 3}
>>> limit("produce.target.MAX_NEW_PARTITIONS", 2)
$ produce narrow --json -i three
! created topic narrow with 1 partition
! narrow has 1 partition, but the dump has at least 3, so all records are placed by key. For an exact copy, use a new topic, or one with as many partitions.
| {"topic": "narrow", "records": 3}
$ produce by-key --json -i three --repartition
! created topic by-key with 1 partition
| {"topic": "by-key", "records": 3}
# A pipe names its higher partitions only later.
>>> writer(dump((0, None)), 1, dump((1, None)), 1, dump((2, None), (3, "a")), 1, dump((4, None)))
$ produce growing --json
! created topic growing with 1 partition
! growing now has 2 partitions
! growing has 2 partitions, but the dump has at least 3, so the records of the others are placed by key. For an exact copy, use a new topic, or one with as many partitions.
! Warning: the records keep their partitions, but among the 2 of growing, producers put some of their keys elsewhere. To keep each key in one partition, load them into an empty topic with --repartition, or into one with as many partitions as their source.
! walrusmq produce: the warning above showed only at the end of the input. Sent 5 records to growing.
= exit 1 after 3 s
>>> placed("growing"); file("misplaced", dump(*[(0, key) for key in "abcdefgh"]))
| {TopicPartition(topic='growing', partition=0): 4, TopicPartition(topic='growing', partition=1): 1}
$ produce two --json -i misplaced --yes
! Warning: the records keep their partitions, but among the 2 of two, producers put some of their keys elsewhere. To keep each key in one partition, load them into an empty topic with --repartition, or into one with as many partitions as their source.
| {"topic": "two", "records": 8}
$ produce two --json -i misplaced
! Warning: the records keep their partitions, but among the 2 of two, producers put some of their keys elsewhere. To keep each key in one partition, load them into an empty topic with --repartition, or into one with as many partitions as their source.
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes. Nothing was sent.
= exit 1
$ produce two --json -i misplaced -p 0
| {"topic": "two", "records": 8}
>>> file("keyless", dump((0, None), (1, None))); limit("produce.record_formats.RECORDS_PER_STEP", 1); limit("produce.record_steps.RECORDS_PER_STEP", 1)
$ produce two --json -i keyless -k k
! Warning: the records keep their partitions, but among the 2 of two, producers put some of their keys elsewhere. To keep each key in one partition, load them into an empty topic with --repartition, or into one with as many partitions as their source.
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes. Nothing was sent.
= exit 1
>>> placed("two")
| {TopicPartition(topic='two', partition=0): 18, TopicPartition(topic='two', partition=1): 1}

## A file is compared with the topic's settings before anything is sent
>>> topic("small", max_message_bytes=700, retention_ms=100_000); topic("prices", cleanup_policy="compact")
>>> topic("stamped", retention_ms=1000, message_timestamp_type="LogAppendTime"); import random
>>> noise = random.randbytes(400).hex(); file("fits", "a\n" + "x" * 630); file("large", "x" * 600 + "\n" + "x" * 631 + "\n" + "y" * 631)
$ produce small -i fits --compression none
| sent 2 records to small
$ produce small -i large --compression none
! walrusmq produce: line 2 takes 701 bytes, but max.message.bytes of small is 700. Nothing was sent.
= exit 1
$ produce small -i large --compression gzip
| sent 3 records to small
$ produce small -i fits --compression none -k k
! walrusmq produce: line 2 takes 701 bytes, but max.message.bytes of small is 700. Nothing was sent.
= exit 1
>>> file("headers", dump((0, "k", {"headers": [{"name": noise[:400], "value": noise[400:]}]})))
$ produce small --json -i headers --compression none
! walrusmq produce: line 1 takes 875 bytes, but max.message.bytes of small is 700. Nothing was sent.
= exit 1
>>> file("pairs", dump((0, "k"), (0, None), (0, None)))
$ produce prices --json -i pairs
! walrusmq produce: line 2 has no key, but prices is compacted, so each record needs one. Nothing was sent.
= exit 1
$ produce prices --json -i pairs -k k --yes
! Warning: --key has no effect on the records that have a key of their own.
| {"topic": "prices", "records": 3}
>>> refuse("DescribeConfigs", "UNKNOWN_TOPIC_OR_PARTITION", times=9); watch("DescribeConfigs", after=8)
$ produce prices -i fits
~ 0 s: DescribeConfigs
~ 0 s: DescribeConfigs
! walrusmq produce: line 1 has no key, but prices is compacted, so each record needs one. Nothing was sent.
= exit 1
>>> refuse("DescribeConfigs", "UNKNOWN_TOPIC_OR_PARTITION")
$ produce t -i fits
| sent 2 records to t
= after 1 s
>>> refuse("DescribeConfigs", "INVALID_REQUEST")
$ produce t -i fits
! walrusmq produce: the settings of topic t: INVALID_REQUEST. Nothing was sent.
= exit 1
>>> def aged(*ages_s):
...     file("old", dump(*[(0, "k", {"timestamp": clocks.wall_ms() - round(1000 * age_s)}) for age_s in ages_s]))
>>> from walrusmq.runtime.timing import clocks; aged(0, 90); watch("DescribeConfigs")
$ produce small --json -i old
~ 0 s: DescribeConfigs
| {"topic": "small", "records": 2}
>>> aged(90.001, 95)
$ produce small --json -i old
| {"topic": "small", "records": 2}
# Older nodes and Kafka count a record's age from its timestamp.
>>> alter("DescribeCluster", version="0.13.0")
$ produce small --json -i old
! Warning: a record is 1m35s old. The retention of small is 1m40s, so it will soon delete such records. To keep them, first run `walrusmq topics alter small --config retention.ms=-1 -b 127.0.0.1:19091`. --content-only sends records with new timestamps.
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes. Nothing was sent.
= exit 1
>>> alter("DescribeCluster", feature_level=9)
$ produce small --json -i old
! Warning: a record is 1m35s old. The retention of small is 1m40s, so it will soon delete such records. To keep them, first run `walrusmq topics alter small --config retention.ms=-1 -b 127.0.0.1:19091`. --content-only sends records with new timestamps.
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes. Nothing was sent.
= exit 1
>>> alter("DescribeCluster", details=[])
$ produce small --json -i old --yes
! Warning: a record is 1m35s old. The retention of small is 1m40s, so it will soon delete such records. To keep them, first run `walrusmq topics alter small --config retention.ms=-1 -b 127.0.0.1:19091`. --content-only sends records with new timestamps.
| {"topic": "small", "records": 2}
$ produce stamped --json -i old
| {"topic": "stamped", "records": 2}
>>> aged(0, 7 * 86_400); alter("DescribeCluster", details=[]); refuse("DescribeConfigs", "TOPIC_AUTHORIZATION_FAILED"); limit("produce.record_steps.RECORDS_PER_STEP", 1); limit("produce.record_formats.RECORDS_PER_STEP", 1)
$ produce t --json -i old
! Warning: a record is 7d old. The retention of t can't be read, and it may soon delete such records. To keep them, first run `walrusmq topics alter t --config retention.ms=-1 -b 127.0.0.1:19091`. --content-only sends records with new timestamps.
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes. Nothing was sent.
= exit 1
$ produce t --json -i old --content-only
| {"topic": "t", "records": 2}

## A warning asks a person, and stops a script
>>> file("rows.csv", "ada,paris\nbob,rome\n"); show_bar()
% produce t -i rows.csv --columns name,city
< n
! Warning: --columns assumes that line 1 ('ada', ...) is the header, and isn't sent: add --header-line 0 to send it, or --header-line 1 to leave it out.
~ bar: checking: 1 records (19 of 19)
~ no bar
! Cluster: 127.0.0.1:19091
! Send the records anyway? [y/N]: n
= exit 130
% produce t -i rows.csv --columns name,city
< y
! Warning: --columns assumes that line 1 ('ada', ...) is the header, and isn't sent: add --header-line 0 to send it, or --header-line 1 to leave it out.
~ bar: checking: 1 records (19 of 19)
~ no bar
! Cluster: 127.0.0.1:19091
! Send the records anyway? [y/N]: y
~ bar: sending: 1 record (19 of 19)
~ no bar
| sent 1 record to t
$ produce t -i rows.csv --columns name,city
! Warning: --columns assumes that line 1 ('ada', ...) is the header, and isn't sent: add --header-line 0 to send it, or --header-line 1 to leave it out.
~ bar: checking: 1 records (19 of 19)
~ no bar
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes. Nothing was sent.
= exit 1
$ produce t -i rows.csv --columns name,city --yes --json
! Warning: --columns assumes that line 1 ('ada', ...) is the header, and isn't sent: add --header-line 0 to send it, or --header-line 1 to leave it out.
~ bar: checking: 1 records (19 of 19)
~ bar: sending: 1 record (19 of 19)
~ no bar
| {"topic": "t", "records": 1}
% produce t -i rows.csv --columns name,city --fail-on-warning
! Warning: --columns assumes that line 1 ('ada', ...) is the header, and isn't sent: add --header-line 0 to send it, or --header-line 1 to leave it out.
~ bar: checking: 1 records (19 of 19)
~ no bar
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes. Nothing was sent.
= exit 1
$ produce t -i rows.csv --columns name,city -n --json
! Warning: --columns assumes that line 1 ('ada', ...) is the header, and isn't sent: add --header-line 0 to send it, or --header-line 1 to leave it out.
~ bar: checking: 1 records (19 of 19)
~ no bar
| {"topic": "t", "records": 1, "dry_run": true, "first_records": [{"key": null, "value": "{\"name\": \"bob\", \"city\": \"rome\"}"}], "warnings": ["--columns assumes that line 1 ('ada', ...) is the header, and isn't sent: add --header-line 0 to send it, or --header-line 1 to leave it out."]}
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
$ produce t -i rows.csv --columns name,city -n
! Warning: --columns assumes that line 1 ('ada', ...) is the header, and isn't sent: add --header-line 0 to send it, or --header-line 1 to leave it out.
| line 2: value {"name": "bob", "city": "rome"}
~ bar: checking: 1 records (19 of 19)
~ no bar
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> writer("ada,paris\n", 3, "bob,rome\n")
$ produce t --format csv --columns name,city --fail-on-warning
! Nothing is sent until the input has ended.
! Warning: --columns assumes that line 1 ('ada', ...) is the header, and isn't sent: add --header-line 0 to send it, or --header-line 1 to leave it out.
~ bar: checking: 1 records (19 of 19)
~ no bar
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes. Nothing was sent.
= exit 1 after 3 s
>>> writer("a:b\n", 0.1, "c:d\n"); limit("produce.record_input.MAX_COPIED_BYTES", 8)
$ produce t -K : --fail-on-warning
~ bar: checking: 1 records (8 of 8)
~ bar: checking: 2 records (8 of 8)
~ bar: sending: 1 record (8 of 8)
~ bar: sending: 2 records (8 of 8)
~ no bar
| sent 2 records to t
>>> writer("a:b\nc:d\ne")
$ produce t -K : --fail-on-warning
! walrusmq produce: at most 0 MiB of a pipe can be held: save it, and use --input. Nothing was sent.
= exit 1

## A late warning ends a pipe before its record, and a new topic's partitions are known only at the end
>>> topic("two", 2); writer(dump((0, None)), 3, dump(*[(0, key) for key in "abcdefgh"]))
$ produce two --json
! Warning: the records keep their partitions, but among the 2 of two, producers put some of their keys elsewhere. To keep each key in one partition, load them into an empty topic with --repartition, or into one with as many partitions as their source.
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes. Sent 2 records to two. Not sent: everything after line 2.
= exit 1 after 3 s
>>> writer(dump((0, None)), 3, dump(*[(1, key) for key in "abcdefgh"]))
$ produce new --json
! created topic new with 1 partition
! new now has 2 partitions
! Warning: the records keep their partitions, but among the 2 of new, producers put some of their keys elsewhere. To keep each key in one partition, load them into an empty topic with --repartition, or into one with as many partitions as their source.
! walrusmq produce: the warning above showed only at the end of the input. Sent 9 records to new.
= exit 1 after 3 s

## Several files are all checked, and then sent in their order
>>> import gzip; file("a.txt", "a\n"); file("b.csv", "id\n1\n"); file("c.gz", gzip.compress(b"c\n") + gzip.compress(b"d\n"))
>>> file("bad.jsonl", "1\n{\n"); file("spread", "{\n}\n")
$ produce new -i a.txt -i bad.jsonl
! walrusmq produce: bad.jsonl: line 2 begins a value that is cut off. Nothing was sent.
= exit 1
$ produce new -i a.txt -i spread
! Warning: spread: line 1 looks like JSON, but each line becomes a record: add --format json to send each value, or --format lines.
! walrusmq produce: refused because of the warning above. To go ahead anyway, add --yes. Nothing was sent.
= exit 1
$ produce new -i a.txt -i b.csv -n
| line 1 of a.txt: value a
| line 2 of b.csv: value {"id": "1"}
| would send 2 records to new
$ produce new -i a.txt -i b.csv -i c.gz
! created topic new with 1 partition
| sent 4 records to new
$ produce new --file a.txt --file spread
| sent 2 records to new
$ consume new
| a
| {"id": "1"}
| c
| d
| a
|
| {
| }
|
>>> refuse("Produce", "INVALID_RECORD", after=1)
$ produce new -i a.txt -i c.gz -i b.csv
! walrusmq produce: 1 record for new-0: INVALID_RECORD. Sent 1 record to new. Not sent: lines 1 to 2 of c.gz, and everything after line 2 of c.gz, and b.csv.
= exit 1

## gzip is checked to its end, also in a pipe
>>> import gzip; packed = gzip.compress(b"a\nb\n"); file("cut", packed[:-3]); file("more", packed + b"more")
$ produce t -i cut
! walrusmq produce: the gzip data is damaged or cut off (Compressed file ended before the end-of-stream marker was reached). Nothing was sent.
= exit 1
$ produce t -i more
! walrusmq produce: the gzip data is damaged or cut off (Not a gzipped file (b'mo')). Nothing was sent.
= exit 1
>>> writer(packed[:1], 1, packed[1:12], 2, packed[12:])
$ produce t
! Nothing is sent until the input has ended.
| sent 2 records to t
= after 3 s
$ consume t
| a
| b

## A pipe is checked while it flows, and sent when it pauses
>>> def watch_sends():
...     watch("Produce")
>>> watch_sends(); writer("a\n", 1, "b\n")
$ produce t
~ 0 s: Produce
~ 1 s: Produce
| sent 2 records to t
= after 1 s
>>> writer("k:a\n", 0.2, "no key\n")
$ produce t -K :
! walrusmq produce: line 2 has no ':' after a key. Nothing was sent.
= exit 1
>>> writer("k:a\n", 0.3, "no key\n")
$ produce t -K :
! walrusmq produce: line 2 has no ':' after a key. Sent 1 record to t. Not sent: everything after line 1.
= exit 1
>>> writer(*["k:a\n", 0.2] * 12, "no key\n")
$ produce t -K :
! walrusmq produce: line 13 has no ':' after a key. Sent 12 records to t. Not sent: everything after line 12.
= exit 1 after 2 s
>>> writer("k:a\n", 0.1, "no key\n"); limit("produce.record_input.MAX_AHEAD_BYTES", 4)
$ produce t -K :
! walrusmq produce: line 2 has no ':' after a key. Sent 1 record to t. Not sent: everything after line 1.
= exit 1
>>> watch_sends(); writer("id,name\n1,a\n", 3, "2,b\n3,c\n", 1, "4,d\n", 1)
$ produce t --format csv
! The rows are held back until their layout is clear, or 30 lines have come. With --delimiter and --header-line, each is sent as it comes.
~ 3 s: Produce
~ 4 s: Produce
| sent 4 records to t
= after 5 s
>>> watch_sends(); writer("id,name\n", 3, "1,a\n", 1)
$ produce t --format csv --delimiter , --header-line 1
~ 3 s: Produce
| sent 1 record to t
= after 4 s
>>> watch_sends(); writer("1,a\n", 3)
$ produce t --format csv --delimiter , --header-line 0 --columns id,name
~ 2 s: Produce
| sent 1 record to t
= after 3 s
>>> watch_sends(); writer("a,b;c\nd,e;f\n", 3, "g,h\ni,j\n", 1)
$ produce t --format csv
! The rows are held back until their layout is clear, or 30 lines have come. With --delimiter and --header-line, each is sent as it comes.
~ 3 s: Produce
| sent 3 records to t
= after 4 s

## After a failure or a signal it says which records are stored
>>> limit("produce.deliveries.MAX_PENDING_RECORDS", 2); limit("produce.deliveries.MAX_LISTED_RANGES", 2); topic("two", 2)
>>> refuse("Produce", "TOPIC_AUTHORIZATION_FAILED")
$ produce t a b c
! walrusmq produce: 2 records for t-0: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this). Sent 0 records to t. Not confirmed, but perhaps stored: values 1 to 2. Not sent: everything after value 2.
= exit 1
>>> refuse("Produce", "TOPIC_AUTHORIZATION_FAILED", after=1)
$ produce t a b c d e f
! walrusmq produce: 2 records for t-0: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this). Sent 2 records to t. Not confirmed, but perhaps stored: values 3 to 4. Not sent: everything after value 4.
= exit 1
>>> limit("produce.deliveries.MAX_PENDING_RECORDS", 100); refuse("Produce", "TOPIC_AUTHORIZATION_FAILED", {"index": 1})
>>> file("mixed", dump(*[(index, None) for index in (1, 0, 1, 1, 0, 1, 0, 1)]))
$ produce two --json -i mixed
! walrusmq produce: 5 records for two-1: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this). Sent 3 records to two. Not confirmed, but perhaps stored: lines 1, 3 to 4 and 2 more up to line 8.
= exit 1
>>> writer("a\n", 9); interrupt(1)
$ produce t
! walrusmq produce: interrupted. Sent 1 record to t. Not sent: everything after line 1.
= exit 130 after 1 s
>>> before("Produce", lambda: sleep(3)); interrupt(1)
$ produce t a b
! walrusmq produce: interrupted. Sent 2 records to t.
= exit 130 after 3 s
>>> before("Produce", lambda: sleep(9)); interrupt(1, 15); interrupt(1.5, 15); interrupt(3, 15)
$ produce t a b
! walrusmq produce: interrupted. Sent 0 records to t. Not confirmed, but perhaps stored: values 1 to 2.
= exit 143 after 3 s
>>> refuse("Produce", "TOPIC_AUTHORIZATION_FAILED", after=1); writer("a\n", 1, "b\n", 9); interrupt(1.1)
$ produce t
! walrusmq produce: interrupted. Sent 1 record to t. Not confirmed, but perhaps stored: line 2. Not sent: everything after line 2. The cause: 1 record for t-0: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 130 after 1 s
>>> refuse("Produce", "TOPIC_AUTHORIZATION_FAILED", after=1); writer("a\n", 1, "b\n", 9)
$ produce t
! walrusmq produce: 1 record for t-0: TOPIC_AUTHORIZATION_FAILED (the broker's ACLs don't allow this). Sent 1 record to t. Not confirmed, but perhaps stored: line 2. Not sent: everything after line 2.
= exit 1 after 1 s
