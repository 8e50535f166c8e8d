# What `walrusmq doctor` asks, and what it does with the answers. Its rules have stories in tests/findings. (medium)
>>> from walrusmq.protocol.messages.describe_cluster import *
>>> from walrusmq.protocol.messages.clients import *
>>> from walrusmq.cli.doctor import command as doctor
>>> from walrusmq.runtime.system import system
>>> patch.setattr(doctor.platform, "python_version", lambda: "3"); patch.setattr(system, "highest_file_limit", lambda: None)
>>> def roomy():
...     alter("DescribeLogDirs", usable_bytes=50 << 30, total_bytes=100 << 30)

## A node is examined, and a failed step keeps the earlier findings
>>> start(); topic("t"); roomy(); watch("DescribeCluster", lambda asked: [name for name in ("include_details", "examines_node", "diagnoses", "explains_settings", "examined_nodes") if getattr(asked, name)])
$ doctor
~ 0 s: DescribeCluster ['include_details']
~ 0 s: DescribeCluster ['include_details']
~ 0 s: DescribeCluster ['include_details', 'examines_node']
~ 0 s: DescribeCluster ['diagnoses', 'explains_settings', 'examined_nodes']
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
| ok       1 node of version x.y.z
| ok       node 1 answers at 127.0.0.1:19091
| ok       listen of node 1 (127.0.0.1:19091) lets in any user of its machine
| ok       http.listen of node 1 (127.0.0.1:xxxxx) lets in any user of its machine, to names and metrics, and on its machine to records
| ok       internal.listen of node 1 (127.0.0.1:19191) lets in any user of its machine, as a node
| ok       the clock of node 1 agrees with this machine's
| ok       node 1 has 50.0 GiB free of 100.0 GiB in FOLDER/node-1
>>> roomy(); alter("DescribeCluster", clock_ms=1769860805000, store_problems=["no bucket"], unstored_age_ms=0, node_problems=["no room"], set_aside_count=1, port_security=[])
>>> alter("DescribeCluster", warnings=[ReportedWarning(what="run `walrusmq nodes`", advice="or `walrusmq clients`")], run_time_values=[ReportedWarning(what="a", advice="b")])
>>> watch("ListTransactions"); patch.setattr(system, "highest_file_limit", lambda: 4095)
$ doctor --json
| (indented) [{"verdict": "problem", "what": "node 1: no room", "advice": "the node's log says more"}, {"verdict": "problem", "what": "node 1: no bucket", "advice": "producers go on, and the nodes keep what isn't stored yet. Check the store, and the remote.storage settings"}, {"verdict": "warning", "what": "a broker may open only 4,095 files here", "advice": "raise it to 4096 or more: `ulimit -Hn`, or LimitNOFILE= in a systemd unit"}, {"verdict": "warning", "what": "the clock of node 1 is 5.0 s ahead", "advice": "sync the clocks with NTP, for example using chrony"}, {"verdict": "warning", "what": "node 1 has set aside 1 damaged or unknown file", "advice": "its log says whether records are lost. Check each file in topics/set-aside, and then delete it"}, {"verdict": "warning", "what": "run `walrusmq nodes -b 127.0.0.1:19091`", "advice": "or `walrusmq clients -b 127.0.0.1:19091`"}, {"verdict": "ok", "what": "walrusmq x.y.z on Python 3", "advice": ""}, {"verdict": "ok", "what": "this installation can unpack gzip, lz4, snappy and zstd", "advice": ""}, {"verdict": "ok", "what": "1 node of version x.y.z", "advice": ""}, {"verdict": "ok", "what": "node 1 answers at 127.0.0.1:19091", "advice": ""}, {"verdict": "ok", "what": "node 1 has 50.0 GiB free of 100.0 GiB in FOLDER/node-1", "advice": ""}, {"verdict": "ok", "what": "node 1: all its records are in the object store", "advice": ""}, {"verdict": "ok", "what": "a", "advice": "b"}]
~ no ListTransactions request was hit
= exit 1
>>> patch.setattr(system, "highest_file_limit", lambda: None); lose("DescribeLogDirs")
$ doctor
| problem  node 1 can't be reached
|          DescribeLogDirs failed (lost)
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
| ok       1 node of version x.y.z
= exit 1
>>> refuse("DescribeCluster", "CLUSTER_AUTHORIZATION_FAILED", clock_ms=-1, port_security=[]); lose("DescribeLogDirs", "version")
$ doctor
| warning  the cluster's health wasn't checked: describing the cluster: CLUSTER_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
| ok       node 1 answers at 127.0.0.1:19091
>>> lose("DescribeCluster", "version"); roomy()
$ doctor
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
| ok       1 broker (not WalrusMQ)
| ok       node 1 answers at 127.0.0.1:19091
| ok       node 1 has 50.0 GiB free of 100.0 GiB in FOLDER/node-1
>>> lose("DescribeCluster", when=lambda asked: asked.diagnoses); lose("ListTransactions", "version"); roomy()
$ doctor
| warning  open transactions weren't checked
|          ListTransactions failed (version)
| warning  load, producers and groups weren't checked
|          DescribeCluster failed (lost)
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
| ok       1 node of version x.y.z
| ok       node 1 answers at 127.0.0.1:19091
| ok       listen of node 1 (127.0.0.1:19091) lets in any user of its machine
| ok       http.listen of node 1 (127.0.0.1:xxxxx) lets in any user of its machine, to names and metrics, and on its machine to records
| ok       internal.listen of node 1 (127.0.0.1:19191) lets in any user of its machine, as a node
| ok       the clock of node 1 agrees with this machine's
| ok       node 1 has 50.0 GiB free of 100.0 GiB in FOLDER/node-1
>>> lose("DescribeCluster")
$ doctor
| problem  DescribeCluster failed (lost)
|          start a broker with `walrusmq serve`, or pass another address with --bootstrap. If one runs there, its log says why it doesn't serve: it may lack a majority, or have a failing disk
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
= exit 1
>>> [doctor.file_limit(maximum).what for maximum in (-1, 0, 4096)]
| a broker may open any number of files here
| a broker may open only 0 files here
| a broker may open 4,096 files here

## An old transaction and a silent node are named
>>> start(); topic("quiet"); till = await transaction("till", ("quiet", 0))
>>> def plain():
...     roomy()
...     alter("DescribeCluster", port_security=[], clock_ms=-1)
>>> plain(); alter("DescribeTransactions", transaction_start_time_ms=1769860000000)
$ doctor
| warning  the transaction of till has held readers back for 800 s, in quiet
|          `walrusmq transactions describe till -b 127.0.0.1:19091` shows it, and `walrusmq transactions abort till -b 127.0.0.1:19091` ends it
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
| ok       1 node of version x.y.z
| ok       node 1 answers at 127.0.0.1:19091
| ok       node 1 has 50.0 GiB free of 100.0 GiB in FOLDER/node-1
>>> plain(); alter("DescribeCluster", state="silent")
$ doctor
| problem  the cluster takes no records: it needs a majority of its 1 voter, and these are down: 1
|          start the nodes that are down. If their disks are lost, stop a node that has kept its disk, and run `walrusmq node recover` on its folder. The others then join with empty folders, and without node.id
| problem  node 1 is silent
|          start it
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
| ok       1 node of version x.y.z
| ok       node 1 answers at 127.0.0.1:19091
| ok       node 1 has 50.0 GiB free of 100.0 GiB in FOLDER/node-1
= exit 1

## A failed login gets advice
>>> start(listeners=f"SASL_PLAINTEXT://{address}", listen=None, first_user="ada", first_password="oysters", connection_failed_authentication_delay_ms=1)
>>> setenv("WALRUS_PASSWORD", "oysters"); roomy(); alter("DescribeCluster", port_security=[], warnings=[])
$ doctor --user ada
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
| ok       logged in with SCRAM-SHA-256 as ada
| ok       1 node of version x.y.z
| ok       node 1 answers at 127.0.0.1:19091
| ok       the clock of node 1 agrees with this machine's
| ok       node 1 has 50.0 GiB free of 100.0 GiB in FOLDER/node-1
$ doctor
| problem  127.0.0.1:19091: the broker seems to expect a login (SASL): add --user or --command-config
|          a new cluster's first user comes from the settings first.user and first.password.file
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
= exit 1
>>> file("ada", 'security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.username=ada\nsasl.password=oysters')
$ kafka-configs --bootstrap-server 127.0.0.1:19091 --command-config ada --alter --user ada --add-config SCRAM-SHA-512=[password=oysters]
| Completed updating config for user ada.
$ doctor --user ada
| problem  127.0.0.1:19091: Authentication failed: Invalid username or password; check the name, the password and --mechanism
|          the password is right for SCRAM-SHA-512: add --mechanism SCRAM-SHA-512
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
= exit 1
>>> setenv("WALRUS_PASSWORD", "clams")
$ doctor --user ada
| problem  127.0.0.1:19091: Authentication failed: Invalid username or password; check the name, the password and --mechanism
|          the broker's log says whether the user exists, and an admin can set a new password: see `walrusmq users password --help`
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
= exit 1
>>> file("spaced", "clams "); file("token", "abc")
$ doctor --user ada --password-file spaced
| problem  127.0.0.1:19091: Authentication failed: Invalid username or password; check the name, the password and --mechanism
|          the password begins or ends with a space or a quote, which counts as a part of it; the broker's log says whether the user exists, and an admin can set a new password: see `walrusmq users password --help`
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
= exit 1
$ doctor --token-file token
| problem  127.0.0.1:19091: the broker doesn't offer OAUTHBEARER: set --mechanism to PLAIN or SCRAM-SHA-256 or SCRAM-SHA-512
|          a port's protocol is in the broker's setting listeners, and its mechanisms in sasl.enabled.mechanisms
| ok       walrusmq x.y.z on Python 3
| ok       this installation can unpack gzip, lz4, snappy and zstd
= exit 1
