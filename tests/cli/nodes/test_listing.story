# `walrusmq nodes`, `clients` and `node get`, with the answers that larger clusters give. (medium)
>>> from walrusmq.protocol.messages.describe_cluster import *
>>> from walrusmq.protocol.messages.clients import *

## The list has all that a node reports, and a dash for the rest
>>> start()
>>> known = dict(host="a", port=1, internal_host="::1", internal_port=2, session_age_ms=1250, version="1.2", segments_led=3, entries=4, copies=5)
>>> details = [
...     NodeDetails(node_id=1, state="live", is_voter=True, size_bytes=1023, segments_written=1, rack="east", **known),
...     NodeDetails(node_id=2, state="draining", is_voter=True, size_bytes=1024, segments_written=3, partitions_to_move=2, **known),
...     NodeDetails(node_id=3, state="live", size_bytes=1 << 60, bytes_to_move=1, **known),
...     NodeDetails(node_id=4, state="dead"),
... ]
>>> copies = ReplicaDetails(feature_level=9, partitions_without_leader=1, partitions_under_min_insync=2, under_replicated_partitions=3, unreadable_segments=4, under_replicated_segments=5, repair_bytes=6)
>>> alter("DescribeCluster", details=details, copies=copies, problems=["node 4 is silent"])
$ nodes
| ID  ROLE        STATE     HEARD  CLIENTS  NODES    VERSION  LEADS  OFFSETS  DISK        COPIES  SHARE  RACK
| 1   controller  live      1.2 s  a:1      [::1]:2  1.2      3      4        1023 B      5       25%    east
| 2   voter       draining  1.2 s  a:1      [::1]:2  1.2      3      4        1.0 KiB     5       75%    -
| 3   learner     live      1.2 s  a:1      [::1]:2  1.2      3      4        1024.0 PiB  5       -      -
| 4   -           dead      -      -        -        -        -      -        -           -       -      -
! walrusmq nodes: node 4 is silent
! walrusmq nodes: 5 segments can't be read
! walrusmq nodes: copies are missing for 3 partitions and 5 sealed segments (0.0 MiB to copy)
! walrusmq nodes: still to move: 2 partitions and 0.1 MiB of sealed segments
>>> alter("DescribeCluster", details=details, copies=copies, problems=["node 4 is silent"])
$ nodes --json
| (indented) {"cluster_id": "xxxxxxxxxxxxxxxxxxxxxx", "controller_id": 1, "nodes": [{"node_id": 1, "listen": "a:1", "internal_listen": "[::1]:2", "is_voter": true, "is_controller": true, "state": "live", "session_age_ms": 1250, "version": "1.2", "segments_led": 3, "entries": 4, "disk_bytes": 1023, "copies": 5, "rack": "east", "share": 0.25}, {"node_id": 2, "listen": "a:1", "internal_listen": "[::1]:2", "is_voter": true, "is_controller": false, "state": "draining", "session_age_ms": 1250, "version": "1.2", "segments_led": 3, "entries": 4, "disk_bytes": 1024, "copies": 5, "rack": null, "share": 0.75}, {"node_id": 3, "listen": "a:1", "internal_listen": "[::1]:2", "is_voter": false, "is_controller": false, "state": "live", "session_age_ms": 1250, "version": "1.2", "segments_led": 3, "entries": 4, "disk_bytes": 1152921504606846976, "copies": 5, "rack": null, "share": null}, {"node_id": 4, "listen": null, "internal_listen": null, "is_voter": false, "is_controller": false, "state": "dead", "session_age_ms": null, "version": null, "segments_led": null, "entries": null, "disk_bytes": null, "copies": null, "rack": null, "share": null}], "problems": ["node 4 is silent"], "feature_level": 9, "copies": {"partitions_without_leader": 1, "partitions_under_min_isr": 2, "under_replicated_partitions": 3, "unreadable_segments": 4, "under_replicated_segments": 5, "repair_bytes": 6}, "to_move": {"partitions": 2, "bytes": 1}}
! walrusmq nodes: node 4 is silent
>>> alter("DescribeCluster", details=details[:2]); setenv("COLUMNS", "54")
% nodes
| ID  ROLE        STATE     HEARD  CLIENTS  NODES  |
| 1   controller  live      1.2 s  a:1      [::1]:2
| 2   voter       draining  1.2 s  a:1      [::1]:2
|
| ID  VERSION  LEADS  OFFSETS  DISK     COPIES  SHARE
| 1   1.2      3      4        1023 B   5       25%  |
| 2   1.2      3      4        1.0 KiB  5       75%  |
|
| ID  RACK
| 1   east
| 2   -   |
! walrusmq nodes: still to move: 2 partitions
>>> alter("DescribeCluster", details=[], copies=ReplicaDetails(), brokers=[DescribeClusterBroker(broker_id=7, host="kafka", port=9)])
$ nodes --json
| (indented) {"cluster_id": "xxxxxxxxxxxxxxxxxxxxxx", "controller_id": null, "nodes": [{"node_id": 7, "listen": "kafka:9", "internal_listen": null, "is_voter": false, "is_controller": false, "state": "live", "session_age_ms": null, "version": null, "segments_led": null, "entries": null, "disk_bytes": null, "copies": null, "rack": null, "share": null}], "problems": [], "feature_level": null, "copies": null, "to_move": {"partitions": 0, "bytes": 0}}
>>> lose("DescribeCluster", "version")
$ nodes --json
| (indented) {"cluster_id": "xxxxxxxxxxxxxxxxxxxxxx", "controller_id": null, "nodes": [{"node_id": 1, "listen": "127.0.0.1:19091", "internal_listen": null, "is_voter": false, "is_controller": false, "state": "live", "session_age_ms": null, "version": null, "segments_led": null, "entries": null, "disk_bytes": null, "copies": null, "rack": null, "share": null}], "problems": [], "feature_level": null, "copies": null, "to_move": {"partitions": 0, "bytes": 0}}
>>> lose("DescribeCluster")
$ nodes
! walrusmq nodes: DescribeCluster failed (lost)
= exit 1
>>> refuse("DescribeCluster", "CLUSTER_AUTHORIZATION_FAILED")
$ nodes
! walrusmq nodes: describing the cluster: CLUSTER_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1

## Connections are listed with what they write and read
>>> start(group_initial_rebalance_delay_ms=0); topic("t"); topic("u")
>>> _ = await member("billing", "t"); _ = await member("mail", "u"); _ = await member("audit", "t", "u"); commit("idle", t=[0])
>>> writes = [WrittenTopic(name="t", acks=-1, is_idempotent=True), WrittenTopic(name="u", acks=0), WrittenTopic(name="v", acks=1, is_transactional=True), WrittenTopic(name="w", acks=1)]
>>> connections = [
...     ClientConnection(address="10.0.0.1:2", principal="User:ada", client_id="shop", software="kcat", software_version="1.7", idle_ms=61000, writes=writes, has_more=True, requests_per_s=0, received_bytes_per_s=1500, sent_bytes_per_s=2500000),
...     ClientConnection(address="127.0.0.1:4", principal="User:bob", client_id="app", reads=["t", "u"]),
...     ClientConnection(address="127.0.0.1:3", principal="User:bob", client_id="app", reads=["t"], groups=["own"]),
...     ClientConnection(address="127.0.0.1:5", principal="User:ada", client_id="app", reads=["u"]),
...     ClientConnection(address="[::1]:6", principal="User:bob", reads=["t"]),
... ]
>>> brief = [OneRecordProducer(client_id="cron", principal="User:cy", host="h", topic=name, connections=70) for name in "tu"]
>>> def connected(some=connections):
...     alter("DescribeCluster", connections=some, one_record_producers=brief)
>>> connected()
$ clients
| ADDRESS      NODE  USER  CLIENT ID  LIBRARY   IDLE  WRITES              ACKS       IDEMPOTENT              READS  GROUPS  REQUESTS/S  KB/S IN  KB/S OUT
| [::1]:6      1     bob   -          -         0s    -                   -          -                       t      -       -           -        -
| 127.0.0.1:5  1     ada   app        -         0s    -                   -          -                       u      -       -           -        -
| 127.0.0.1:3  1     bob   app        -         0s    -                   -          -                       t      own     -           -        -
| 127.0.0.1:4  1     bob   app        -         0s    -                   -          -                       t, u   -       -           -        -
| 10.0.0.1:2   1     ada   shop       kcat 1.7  1m1s  t, u, v and 1 more  0, 1, all  no, transactional, yes  -      -       0.0         1.5      2,500.0
! 1 of these have used more topics or groups than a node keeps for a connection.
>>> connected(connections[:2])
$ clients --json
| (indented) [{"node": 1, "address": "127.0.0.1:4", "user": "User:bob", "client_id": "app", "library": null, "version": null, "age_ms": 0, "idle_ms": 0, "writes": [], "reads": ["t", "u"], "groups": [], "has_more": false, "requests_per_s": null, "received_bytes_per_s": null, "sent_bytes_per_s": null}, {"node": 1, "address": "10.0.0.1:2", "user": "User:ada", "client_id": "shop", "library": "kcat", "version": "1.7", "age_ms": 0, "idle_ms": 61000, "writes": [{"topic": "t", "acks": -1, "idempotent": true, "transactional": false}, {"topic": "u", "acks": 0, "idempotent": false, "transactional": false}, {"topic": "v", "acks": 1, "idempotent": false, "transactional": true}, {"topic": "w", "acks": 1, "idempotent": false, "transactional": false}], "reads": [], "groups": [], "has_more": true, "requests_per_s": 0, "received_bytes_per_s": 1500, "sent_bytes_per_s": 2500000}]
! 1 of these have used more topics or groups than a node keeps for a connection.
>>> connected()
$ clients -t t
| ADDRESS      NODE  USER  CLIENT ID  LIBRARY   IDLE  WRITES  ACKS  IDEMPOTENT  READS  GROUPS          REQUESTS/S  KB/S IN  KB/S OUT
| [::1]:6      1     bob   -          -         0s    -       -     -           t      -               -           -        -
| 127.0.0.1:5  1     ada   app        -         0s    -       -     -           -      -               -           -        -
| 127.0.0.1:3  1     bob   app        -         0s    -       -     -           t      own             -           -        -
| 127.0.0.1:4  1     bob   app        -         0s    -       -     -           t      audit, billing  -           -        -
| 10.0.0.1:2   1     ada   shop       kcat 1.7  1m1s  t       all   yes         -      -               0.0         1.5      2,500.0
! Besides, client cron of User:cy at h makes a new producer for each record: 70 connections in the last minute wrote one record each to t.
! 1 of these have used more topics or groups than a node keeps for a connection.
>>> connected(connections[1:2]); refuse("ConsumerGroupDescribe", "GROUP_AUTHORIZATION_FAILED", {"group_id": "audit"})
>>> watch("DescribeCluster", lambda asked: (asked.clients.topic, asked.clients.group, asked.clients.principal), after=1)
$ clients -t t -g g
~ 0 s: DescribeCluster ('t', 'g', '')
| ADDRESS      NODE  USER  CLIENT ID  LIBRARY  IDLE  WRITES  ACKS  IDEMPOTENT  READS  GROUPS   REQUESTS/S  KB/S IN  KB/S OUT
| 127.0.0.1:4  1     bob   app        -        0s    -       -     -           t      billing  -           -        -
>>> connected(connections[1:2]); lose("ListGroups", "version")
$ clients -t t --of-user bob
! The readers' groups are missing: ListGroups failed (version)
| ADDRESS      NODE  USER  CLIENT ID  LIBRARY  IDLE  WRITES  ACKS  IDEMPOTENT  READS  GROUPS  REQUESTS/S  KB/S IN  KB/S OUT
| 127.0.0.1:4  1     bob   app        -        0s    -       -     -           t      -       -           -        -
>>> connected(connections[1:2]); limit("nodes.clients.MAX_DESCRIBED_GROUPS", 3)
$ clients -t t -g g --json
| (indented) [{"node": 1, "address": "127.0.0.1:4", "user": "User:bob", "client_id": "app", "library": null, "version": null, "age_ms": 0, "idle_ms": 0, "writes": [], "reads": ["t", "u"], "groups": ["audit", "billing"], "has_more": false, "requests_per_s": null, "received_bytes_per_s": null, "sent_bytes_per_s": null}]
>>> connected(connections[1:2]); limit("nodes.clients.MAX_DESCRIBED_GROUPS", 0)
$ clients -t t -g g
! GROUPS covers only 0 of the 3 running groups.
| ADDRESS      NODE  USER  CLIENT ID  LIBRARY  IDLE  WRITES  ACKS  IDEMPOTENT  READS  GROUPS  REQUESTS/S  KB/S IN  KB/S OUT
| 127.0.0.1:4  1     bob   app        -        0s    -       -     -           t      -       -           -        -
>>> connected([])
$ clients -t u
! No such client is connected.
! Besides, client cron of User:cy at h makes a new producer for each record: 70 connections in the last minute wrote one record each to u.
$ clients -t missing
! walrusmq clients: there is no topic missing: `walrusmq topics list -b 127.0.0.1:19091` shows them
= exit 1
$ clients -g ''
! walrusmq clients: a filter must have 1 to 1000 characters (see `walrusmq clients --help`)
= exit 2
>>> refuse("DescribeCluster", "CLUSTER_AUTHORIZATION_FAILED", after=1)
$ clients -t t
! walrusmq clients: the clients of node 1 are missing: listing the clients of node 1: CLUSTER_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
= exit 1

## Settings are shown with their sources, and changed
>>> start(num_partitions=2, slow_request_ms=500); mask(r"(?<=127\.0\.0\.1:)0\b")
$ node set slow.request.ms 1s
| set slow.request.ms to 1000
$ node set log.retention.ms=-1 --json
| {"log.retention.ms": "-1"}
>>> alter("DescribeConfigs", {"name": "data.dir"}, value="data")
$ node get
| SETTING                      NODES  VALUE                        SOURCE
| listeners                    all    PLAINTEXT://127.0.0.1:19091  start settings
| log.retention.ms             all    -1                           node set
| log.segment.delete.delay.ms  all    0                            start settings
| num.partitions               all    2                            start settings
| data.dir                     all    data                         start settings
| fsync                        all    never                        start settings
| http.listen                  all    127.0.0.1:x                  start settings
| internal.listen              all    127.0.0.1:19191              start settings
| listen                       all    127.0.0.1:19091              start settings
| slow.request.ms              all    1000                         node set, in place of 500
! note: the cluster has log.retention.ms=-1, which was set at run time: it stays, even through restarts, until you run `walrusmq node set log.retention.ms --reset -b 127.0.0.1:19091`
$ node get slow.request.ms num.io.threads
| SETTING          NODES  VALUE  SOURCE
| slow.request.ms  all    1000   node set, in place of 500
| num.io.threads   all    8      default
$ node get slow.request.ms broker.rack first.password log.retention.hours --json
| (indented) {"slow.request.ms": {"scope": "node", "values": [{"nodes": [1], "value": "1000", "source": "node set", "started_with": "500"}]}, "broker.rack": {"scope": "node", "values": [{"nodes": [1], "value": null, "source": "default", "started_with": null}]}, "first.password": {"scope": "node", "values": [{"nodes": [1], "value": null, "source": "default", "started_with": null}]}, "log.retention.ms": {"scope": "data", "values": [{"nodes": [1], "value": "-1", "source": "node set", "started_with": null}]}}
! note: the cluster has log.retention.ms=-1, which was set at run time: it stays, even through restarts, until you run `walrusmq node set log.retention.ms --reset -b 127.0.0.1:19091`
$ node get first.password broker.rack super.users
| SETTING         NODES  VALUE    SOURCE
| first.password  all    (unset)  default
| broker.rack     all    (unset)  default
| super.users     all    (unset)  default
$ node set slow.request.ms
! walrusmq node set: give either a value or --reset (see `walrusmq node set --help`)
= exit 2
$ node set slow.request.ms 1 --reset
! walrusmq node set: give either a value or --reset (see `walrusmq node set --help`)
= exit 2
>>> alias("no such option: --rest", "no such option '--rest'")  # as older versions of click write it
$ node set slow.request.ms --rest
! walrusmq node set: no such option '--rest' (see `walrusmq node set --help`)
= exit 2
$ node set slow.request.ms soon
! walrusmq node set: slow.request.ms can't be 'soon': a duration looks like 500ms, 10s, 1h30m or 7d (see `walrusmq node set --help`)
= exit 2
$ node set data.dir x
! walrusmq node set: Cannot update these configs dynamically: [data.dir]. Restart each node with it
= exit 1
$ node set first.password secret
! walrusmq node set: Cannot update these configs dynamically: [first.password]. Restart each node with it
= exit 1
>>> alter("IncrementalAlterConfigs", error_code=0)
$ node set first.password secret
| set first.password to (hidden)
>>> note = ReportedWarning(what="a reset of slow.request.ms brings back slow.request.ms=7", advice="check it")
>>> alter("DescribeCluster", unstated_values=[note], run_time_values=[ReportedWarning(what="it has num.partitions=3", advice="fine")])
$ node get slow.request.ms
| SETTING          NODES  VALUE  SOURCE
| slow.request.ms  all    1000   node set, in place of 500
! note: a reset of slow.request.ms brings back slow.request.ms=7: check it
>>> alter("DescribeCluster", unstated_values=[note])
% node set slow.request.ms --reset
< n
! Warning: a reset of slow.request.ms brings back slow.request.ms=7: check it.
! Cluster: 127.0.0.1:19091
! Reset slow.request.ms anyway? [y/N]: n
= exit 130
>>> alter("DescribeCluster", unstated_values=[note])
% node set slow.request.ms --reset --json --yes
! Warning: a reset of slow.request.ms brings back slow.request.ms=7: check it.
| {"slow.request.ms": null}
>>> alter("DescribeCluster", unstated_values=[note])
$ node set slow.request.ms --reset
! Warning: a reset of slow.request.ms brings back slow.request.ms=7: check it.
! walrusmq node set: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
>>> alter("DescribeCluster", unstated_values=[note])
% node set slow.request.ms 5
| set slow.request.ms to 5
>>> alter("DescribeCluster", unstated_values=[note])
% node set log.retention.ms --reset
| reset log.retention.ms
>>> alter("DescribeConfigs", {"name": "num.partitions"}, value="https://ada:secret@store")
$ node get num.partitions
| SETTING         NODES  VALUE     SOURCE
| num.partitions  all    (hidden)  start settings
>>> refuse("DescribeConfigs", "CLUSTER_AUTHORIZATION_FAILED")
$ node get
! warning: node 1 isn't shown: the settings of 1: CLUSTER_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
! walrusmq node get: no node has shown its settings
= exit 1
>>> alter("DescribeCluster", details=[])
$ node set slow.request.ms 1
! walrusmq node set: this command needs WalrusMQ, and the broker is another kind, such as Kafka: use that one's tools
= exit 1
