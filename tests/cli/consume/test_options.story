# The options of `walrusmq consume` that contradict each other.

## Options that don't go together are refused before anything is read
$ consume t '%k %s'
! walrusmq consume: '%k %s' isn't a topic: -f means --follow here, and a format needs --format (see `walrusmq consume --help`)
= exit 2
$ consume '{value}' t
! walrusmq consume: '{value}' isn't a topic: -f means --follow here, and a format needs --format (see `walrusmq consume --help`)
= exit 2
$ consume t --group g --key k
! walrusmq consume: a group reads every record: --find, --until, --key and --header work only without one (see `walrusmq consume --help`)
= exit 2
$ consume t --share-group g --header h
! walrusmq consume: a group reads every record: --find, --until, --key and --header work only without one (see `walrusmq consume --help`)
= exit 2
$ consume t --group g --find x
! walrusmq consume: a group reads every record: --find, --until, --key and --header work only without one (see `walrusmq consume --help`)
= exit 2
$ consume t --group g --until now
! walrusmq consume: a group reads every record: --find, --until, --key and --header work only without one (see `walrusmq consume --help`)
= exit 2
$ consume t --find ''
! walrusmq consume: --find needs a text (see `walrusmq consume --help`)
= exit 2
$ consume t --until now --follow
! walrusmq consume: choose one: --until or --follow (see `walrusmq consume --help`)
= exit 2
$ consume t --since 1h --until 1h
! walrusmq consume: --until must be later than --since (see `walrusmq consume --help`)
= exit 2
$ consume t --share-group g --last 0
! walrusmq consume: --share-group goes only with --from-beginning, --follow, --max, --json and --format (see `walrusmq consume --help`)
= exit 2
$ consume t --share-group g -p 0
! walrusmq consume: --share-group goes only with --from-beginning, --follow, --max, --json and --format (see `walrusmq consume --help`)
= exit 2
$ consume t --share-group g --uncommitted
! walrusmq consume: --share-group goes only with --from-beginning, --follow, --max, --json and --format (see `walrusmq consume --help`)
= exit 2
$ consume t --share-group g --group g
! walrusmq consume: --share-group goes only with --from-beginning, --follow, --max, --json and --format (see `walrusmq consume --help`)
= exit 2
$ consume t --share-group g --rack a
! walrusmq consume: --share-group goes only with --from-beginning, --follow, --max, --json and --format (see `walrusmq consume --help`)
= exit 2
$ consume t --share-group ' '
! walrusmq consume: --share-group needs a name (see `walrusmq consume --help`)
= exit 2
$ consume t --group g -o 0
! walrusmq consume: a group resumes from its committed offsets: `walrusmq groups reset g --to WHERE -b 127.0.0.1:19091` moves them (see `walrusmq consume --help`)
= exit 2
$ consume t --group g -p 0
! walrusmq consume: a group resumes from its committed offsets: `walrusmq groups reset g --to WHERE -b 127.0.0.1:19091` moves them (see `walrusmq consume --help`)
= exit 2
$ consume t --from-beginning --since 1h --last 1
! walrusmq consume: choose one: --from-beginning or --since (see `walrusmq consume --help`)
= exit 2
$ consume t --header =x
! walrusmq consume: invalid value for '-H' / '--header': a header needs a name, as in source=web (see `walrusmq consume --help`)
= exit 2
$ consume t --since soon
! walrusmq consume: invalid value for '--since': 'soon' isn't a time like 10m, 1h30m, 21:00, yesterday or 2026-01-31T12:00 (a duration looks like 500ms, 10s, 1h30m or 7d) (see `walrusmq consume --help`)
= exit 2
$ consume t -o 10m
! walrusmq consume: invalid value for '-o' / '--offset': '10m' isn't an offset, beginning or end: for a time, use --since (see `walrusmq consume --help`)
= exit 2
$ consume t -o 9223372036854775808
! walrusmq consume: invalid value for '-o' / '--offset': '9223372036854775808' isn't an offset, beginning or end: for a time, use --since (see `walrusmq consume --help`)
= exit 2
$ consume t --format csv
! walrusmq consume: invalid value for '--format': 'csv' would only print that word: use a template such as '{key},{value}', which quotes nothing, or use --json (see `walrusmq consume --help`)
= exit 2
$ consume t --format 'Key,Value'
! walrusmq consume: invalid value for '--format': 'Key,Value' would only print that text: put fields in braces, as in '{key},{value}' (see `walrusmq consume --help`)
= exit 2
$ consume t --format '{nothing}'
! walrusmq consume: invalid value for '--format': '{nothing}' isn't a format: put topic, partition, offset, timestamp, time, key, value, headers in braces (see `walrusmq consume --help`)
= exit 2
$ consume t --format '%z %s %y'
! walrusmq consume: invalid value for '--format': kcat's %y has no equivalent here: put topic, partition, offset, timestamp, time, key, value, headers in braces (see `walrusmq consume --help`)
= exit 2
