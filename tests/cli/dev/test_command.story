# `walrusmq dev`, with stand-ins for its processes. A script says what happens to them while it waits.
>>> import json, subprocess
>>> from pathlib import Path
>>> from walrusmq.cli.dev import command as dev, node_process, stored_addresses
>>> processes, failures, script, taken = {}, [], [], set()
>>> class Process:
...     def __init__(self, words, log):
...         flags = dict(word[2:].split("=") for word in words if "=" in word)
...         self.node_id, self.returncode, self.stdin, self.log, self.hangs = int(flags["node-id"]), None, log, Path(log.name), False
...         processes[self.node_id] = self
...         print("starts:", *[word for word in words[4:] if "FOLDER" not in masked(word) and word.count("-listen") == 0], flags.get("schema-registry-listen", ""))
...         if failures and (failure := failures.pop(0)):
...             return self.exit(*failure)
...         ready = {name.replace("-", "_"): text for name, text in flags.items() if name.endswith("listen")} | {"node_id": self.node_id, "pid": 100 + self.node_id}
...         ready |= {"schema_registry_url": f"http://h:{ready['schema_registry_listen']}"} if "schema_registry_listen" in ready else {}
...         Path(words[words.index("--ready-file") + 1]).write_text(json.dumps(ready | served))
...     def exit(self, code, *lines):
...         self.returncode = code
...         self.log.write_text("\n".join(lines))
...     def poll(self):
...         return self.returncode
...     def wait(self, timeout_s=None):
...         if self.returncode is None:
...             raise subprocess.TimeoutExpired("node", timeout_s)
...     def kill(self):
...         print("killed:", self.node_id)
...         self.returncode = -9
>>> def ask_to_stop(process):
...     if process.returncode is None:
...         print("asked to stop:", process.node_id)
...         process.returncode = None if process.hangs else 0
>>> def pause(seconds):
...     time.block(seconds)
...     if not script:
...         raise KeyboardInterrupt
...     script.pop(0)()
>>> def bind(host, port):
...     if port in taken:
...         raise OSError
...     return open(folder / "probe", "w")
>>> def show_ready():
...     print("ready:", (folder / "ready").exists() and [node["node_id"] for node in json.loads((folder / "ready").read_text())])
>>> served = {}; patch.setattr(node_process.children, "start_apart", Process); patch.setattr(node_process.children, "ask_to_stop", ask_to_stop)
>>> patch.setattr(stored_addresses, "bound_socket", bind); patch.setattr("time.sleep", pause)

## Nodes start in turn, are watched, and keep their addresses
>>> taken.update({9193, 8082}); script += [show_ready, lambda: processes[2].exit(3), show_ready, lambda: processes[3].exit(-9), show_ready, lambda: processes[4].exit(3), show_ready, lambda: put(processes[1], hangs=True)]
$ dev --nodes 4 --ready-file ready --schema-registry
| starts: --node-id=1 --allow-fewer-replicas=true --ready-file --stop-at-eof 8081
| starts: --node-id=2 --allow-fewer-replicas=true --ready-file --stop-at-eof --join 127.0.0.1:9093 8083
| starts: --node-id=3 --allow-fewer-replicas=true --ready-file --stop-at-eof --join 127.0.0.1:9093 8084
| starts: --node-id=4 --allow-fewer-replicas=true --ready-file --stop-at-eof --join 127.0.0.1:9093 8085
| node 1 ready on 127.0.0.1:9092 (pid 101, overview http://127.0.0.1:9094)
| node 2 ready on 127.0.0.1:9292 (pid 102, overview http://127.0.0.1:9294)
| node 3 ready on 127.0.0.1:9392 (pid 103, overview http://127.0.0.1:9394)
| node 4 ready on 127.0.0.1:9492 (pid 104, overview http://127.0.0.1:9494)
| Ctrl-C stops. Data and logs are in FOLDER/walrus-dev
| schema.registry.url=http://h:8081,http://h:8083,http://h:8084,http://h:8085
| bootstrap.servers=127.0.0.1:9092,127.0.0.1:9292,127.0.0.1:9392,127.0.0.1:9492
| ready: [1, 2, 3, 4]
| node 2 was removed from the cluster; the others keep running
| ready: [1, 3, 4]
| node 3 was killed by SIGKILL; the others keep running. Start it again: walrusmq serve --dev-node FOLDER/walrus-dev/node-3
| ready: False
| node 4 was removed from the cluster; the others keep running
| ready: False
| asked to stop: 1
| killed: 1
= after 1 s
$ dev --nodes 1
! walrusmq dev: the cluster in FOLDER/walrus-dev has 2 nodes: use --nodes 2 or more
= exit 1
>>> setenv("WALRUS_ALLOW_FEWER_REPLICAS", "false"); failures += [(3,)]
$ dev --json --ready-file ready
! starts: --node-id=1 --ready-file --stop-at-eof |
! starts: --node-id=3 --ready-file --stop-at-eof |
! node 1 was removed from the cluster; the others keep running
! starts: --node-id=5 --ready-file --stop-at-eof --join 127.0.0.1:9393 |
| [{"listen": "127.0.0.1:9392", "internal_listen": "127.0.0.1:9393", "http_listen": "127.0.0.1:9394", "node_id": 3, "pid": 103}, {"listen": "127.0.0.1:9292", "internal_listen": "127.0.0.1:9293", "http_listen": "127.0.0.1:9294", "node_id": 5, "pid": 105}]
| asked to stop: 5
| asked to stop: 3
>>> show_ready(); setenv("WALRUS_SCHEMA_REGISTRY", " True"); script += [lambda: processes[3].exit(-40), lambda: processes[5].exit(1, "first", "last")]
| ready: False
$ dev --nodes 2
| starts: --node-id=3 --ready-file --stop-at-eof 8081
| starts: --node-id=5 --ready-file --stop-at-eof 8083
| node 3 ready on 127.0.0.1:9392 (pid 103, overview http://127.0.0.1:9394)
| node 5 ready on 127.0.0.1:9292 (pid 105, overview http://127.0.0.1:9294)
| Ctrl-C stops. Data and logs are in FOLDER/walrus-dev
| schema.registry.url=http://h:8081,http://h:8083
| bootstrap.servers=127.0.0.1:9392,127.0.0.1:9292
| node 3 was killed by signal 40; the others keep running. Start it again: walrusmq serve --dev-node FOLDER/walrus-dev/node-3
! walrusmq dev: node 5 has exited: last
= exit 1
>>> failures += [(3,), (3,)]
$ dev --nodes 2
| starts: --node-id=3 --ready-file --stop-at-eof 8081
| starts: --node-id=5 --ready-file --stop-at-eof 8083
| node 3 was removed from the cluster; the others keep running
| node 5 was removed from the cluster; the others keep running
! walrusmq dev: all nodes were removed from the cluster
= exit 1

## A new node tries other ports, unless they were chosen
>>> in_use = (1, "the port is in use; choose another with --listen"); failures += [in_use, None, in_use]
$ dev --nodes 2 --data-dir a
| starts: --node-id=1 --allow-fewer-replicas=true --ready-file --stop-at-eof |
| starts: --node-id=1 --allow-fewer-replicas=true --ready-file --stop-at-eof |
| starts: --node-id=2 --allow-fewer-replicas=true --ready-file --stop-at-eof --join 127.0.0.1:9293 |
| starts: --node-id=2 --allow-fewer-replicas=true --ready-file --stop-at-eof --join 127.0.0.1:9293 |
| node 1 ready on 127.0.0.1:9292 (pid 101, overview http://127.0.0.1:9294)
| node 2 ready on 127.0.0.1:9092 (pid 102, overview http://127.0.0.1:9094)
| Ctrl-C stops. Data and logs are in FOLDER/a
| bootstrap.servers=127.0.0.1:9292,127.0.0.1:9092
| asked to stop: 2
| asked to stop: 1
>>> failures += [in_use]
$ dev --nodes 1 --data-dir b --port 9193
| starts: --node-id=1 --allow-fewer-replicas=true --ready-file --stop-at-eof |
! walrusmq dev: node 1 has exited: the port is in use; choose other ports with --port
= exit 1
>>> failures += [in_use] * 2; limit("dev.command.MAX_PORT_CHANGES", 1)
$ dev --nodes 1 --data-dir c
| starts: --node-id=1 --allow-fewer-replicas=true --ready-file --stop-at-eof |
| starts: --node-id=1 --allow-fewer-replicas=true --ready-file --stop-at-eof |
! walrusmq dev: node 1 has exited: the port is in use; choose other ports with --port
= exit 1
>>> failures += [(1,)]
$ dev --nodes 1 --data-dir d
| starts: --node-id=1 --allow-fewer-replicas=true --ready-file --stop-at-eof |
! walrusmq dev: node 1 has exited: see FOLDER/d/node-1/node.log
= exit 1
$ dev --nodes 2 --data-dir e --port 65432
! walrusmq dev: there aren't enough free ports for 2 nodes starting at 65432
= exit 1
>>> limit("dev.node_process.START_TIMEOUT_S", 1); failures += [(None,)]; script += [lambda: time.block(0.5)] * 2
$ dev --nodes 1 --data-dir f
| starts: --node-id=1 --allow-fewer-replicas=true --ready-file --stop-at-eof |
| asked to stop: 1
! walrusmq dev: node 1 isn't ready after 1 s: see FOLDER/f/node-1/node.log
= exit 1 after 1 s
$ serve --dev-node a/node-1
! walrusmq serve: the cluster in FOLDER/a isn't running: `walrusmq dev` starts all its nodes
= exit 1
$ serve --dev-node a/node-3
! walrusmq serve: FOLDER/a/node-3 isn't the folder of a node of `walrusmq dev`
= exit 1

## The demo says what happens to its nodes and segments
>>> from walrusmq.cli.dev.demo import show
>>> from walrusmq.protocol.messages.describe_cluster import NodeDetails
>>> patch.setattr("tempfile.tempdir", str(folder))
>>> start(group_initial_rebalance_delay_ms=0); served = {"listen": address}; mask(r"(?<=walrus-demo-)\w+"); limit("dev.demo.show.BACK_AFTER_S", 1)
>>> limit("dev.demo.traffic.TICK_S", 100); limit("dev.demo.traffic.HEAD_START", 4); presses = []
>>> class Keys:
...     is_terminal = False
...     def pressed(self):
...         return [presses.pop()] if presses else []
...     def close(self):
...         pass
>>> def at(seconds, action):
...     async def act():
...         action()
...     later(seconds, act)
>>> async def sneak_in():
...     await send("orders", ['{"number": 6}', '{"number": 1}', "text"], headers={"source": "demo"})
...     await send("orders", ['{"number": 99}'])
>>> patch.setattr(show, "Keys", Keys); alter("DescribeCluster", details=[NodeDetails(is_voter=True)] * 3, after=2); later(0.6, sneak_in)
>>> at(1.1, lambda: presses.append("1")); at(1.3, show_ready); at(2.1, lambda: processes[2].exit(-9)); at(4.1, lambda: presses.append("1")); at(4.5, show_ready)
>>> at(6.1, lambda: processes[3].exit(3)); at(7.1, lambda: presses.append("q"))
>>> alter("DescribeTopicPartitions", {"segment_id": 1}, segment_id=2, leader_id=2, when=lambda _: time.step_s in (1, 2, 3, 4))
>>> alter("DescribeTopicPartitions", {"segment_id": 1}, segment_id=3, leader_id=3, when=lambda _: time.step_s == 5)
>>> alter("DescribeTopicPartitions", {"segment_id": 1}, segment_id=4, leader_id=3, when=lambda _: time.step_s == 6)
>>> alter("DescribeTopicPartitions", segments_lacking_copies=1, when=lambda _: 1 <= time.step_s <= 4)
$ dev --demo --ready-file ready
| starts: --node-id=1 --allow-fewer-replicas=true --monitor-check-ms=200 --log-retention-check-interval-ms=5000 --log-segment-delete-delay-ms=1000 --offsets-topic-num-partitions=3 --offsets-topic-segment-bytes=1048576 --group-initial-rebalance-delay-ms=0 --replica-rejoin-ms=2000 --repair-delay-ms=10000 --ready-file --stop-at-eof |
| starts: --node-id=2 --allow-fewer-replicas=true --monitor-check-ms=200 --log-retention-check-interval-ms=5000 --log-segment-delete-delay-ms=1000 --offsets-topic-num-partitions=3 --offsets-topic-segment-bytes=1048576 --group-initial-rebalance-delay-ms=0 --replica-rejoin-ms=2000 --repair-delay-ms=10000 --ready-file --stop-at-eof --join 127.0.0.1:9093 |
| starts: --node-id=3 --allow-fewer-replicas=true --monitor-check-ms=200 --log-retention-check-interval-ms=5000 --log-segment-delete-delay-ms=1000 --offsets-topic-num-partitions=3 --offsets-topic-segment-bytes=1048576 --group-initial-rebalance-delay-ms=0 --replica-rejoin-ms=2000 --repair-delay-ms=10000 --ready-file --stop-at-eof --join 127.0.0.1:9093 |
| node 1 ready on 127.0.0.1:19091 (pid 101, overview http://127.0.0.1:9094)
| node 2 ready on 127.0.0.1:19091 (pid 102, overview http://127.0.0.1:9194)
| node 3 ready on 127.0.0.1:19091 (pid 103, overview http://127.0.0.1:9294)
| Ctrl-C stops, and removes all data
| bootstrap.servers=127.0.0.1:19091,127.0.0.1:19091,127.0.0.1:19091
|
| Watch it at http://127.0.0.1:9094
| The group billing reads orders, whose segments hold 200 records.
| Kill a node with `kill -9 PID`, and it is back after 1 s.
| A line of input with 1, 2 or 3 kills that node, or brings it back.
|
| 0:01  orders-0: segment 2 opens on node 2, after node 1
| 0:01  orders-1: segment 2 opens on node 2, after node 1
| 0:01  orders-2: segment 2 opens on node 2, after node 1
| killed: 1
| 0:01  killed node 1. Press 1 to bring it back
| 0:01  the page is also at http://127.0.0.1:9194
| ready: False
| 0:02  node 2 was killed by SIGKILL. It is back in 1 s
| 0:02  no majority is left, so writes wait until a node is back
| starts: --node-id=2 --allow-fewer-replicas=true --monitor-check-ms=200 --log-retention-check-interval-ms=5000 --log-segment-delete-delay-ms=1000 --offsets-topic-num-partitions=3 --offsets-topic-segment-bytes=1048576 --group-initial-rebalance-delay-ms=0 --replica-rejoin-ms=2000 --repair-delay-ms=10000 --ready-file --stop-at-eof |
| 0:03  node 2 is back (pid 102), and copies what it has missed
| starts: --node-id=1 --allow-fewer-replicas=true --monitor-check-ms=200 --log-retention-check-interval-ms=5000 --log-segment-delete-delay-ms=1000 --offsets-topic-num-partitions=3 --offsets-topic-segment-bytes=1048576 --group-initial-rebalance-delay-ms=0 --replica-rejoin-ms=2000 --repair-delay-ms=10000 --ready-file --stop-at-eof |
| 0:04  node 1 is back (pid 101), and copies what it has missed
| ready: [1, 2, 3]
| 0:05  orders-0: segment 3 opens on node 3, after node 2
| 0:05  orders-1: segment 3 opens on node 3, after node 2
| 0:05  orders-2: segment 3 opens on node 3, after node 2
| 0:05  repaired: every segment has 1 copies again
| 0:05  billing has read 13 of 12 records, 2 missing
| 0:06  node 3 was removed from the cluster
| billing has read 13 of 12 records, 2 missing. Removing the cluster
| asked to stop: 2
| asked to stop: 1
= after 7 s
>>> Keys.is_terminal = True; offsets("billing"); watch("DescribeCluster", lambda asked: asked.include_details); admin.delete_topic("orders"); alter("DescribeCluster", details=[NodeDetails(is_voter=True)] * 3); interrupt(1.1)
| orders-0@8 orders-1@4 orders-2@4
$ dev --demo
| starts: --node-id=1 --allow-fewer-replicas=true --monitor-check-ms=200 --log-retention-check-interval-ms=5000 --log-segment-delete-delay-ms=1000 --offsets-topic-num-partitions=3 --offsets-topic-segment-bytes=1048576 --group-initial-rebalance-delay-ms=0 --replica-rejoin-ms=2000 --repair-delay-ms=10000 --ready-file --stop-at-eof |
| starts: --node-id=2 --allow-fewer-replicas=true --monitor-check-ms=200 --log-retention-check-interval-ms=5000 --log-segment-delete-delay-ms=1000 --offsets-topic-num-partitions=3 --offsets-topic-segment-bytes=1048576 --group-initial-rebalance-delay-ms=0 --replica-rejoin-ms=2000 --repair-delay-ms=10000 --ready-file --stop-at-eof --join 127.0.0.1:9093 |
| starts: --node-id=3 --allow-fewer-replicas=true --monitor-check-ms=200 --log-retention-check-interval-ms=5000 --log-segment-delete-delay-ms=1000 --offsets-topic-num-partitions=3 --offsets-topic-segment-bytes=1048576 --group-initial-rebalance-delay-ms=0 --replica-rejoin-ms=2000 --repair-delay-ms=10000 --ready-file --stop-at-eof --join 127.0.0.1:9093 |
| node 1 ready on 127.0.0.1:19091 (pid 101, overview http://127.0.0.1:9094)
| node 2 ready on 127.0.0.1:19091 (pid 102, overview http://127.0.0.1:9194)
| node 3 ready on 127.0.0.1:19091 (pid 103, overview http://127.0.0.1:9294)
| Ctrl-C stops, and removes all data
| bootstrap.servers=127.0.0.1:19091,127.0.0.1:19091,127.0.0.1:19091
~ 0 s: DescribeCluster True
|
| Watch it at http://127.0.0.1:9094
| The group billing reads orders, whose segments hold 200 records.
| Press 1, 2 or 3 to kill that node, and again to bring it back.
|
| billing has read 12 of 12 records, none missing. Removing the cluster
| asked to stop: 3
| asked to stop: 2
| asked to stop: 1
= after 1 s
>>> limit("dev.demo.show.START_TIMEOUT_S", 1)
$ dev --demo
| starts: --node-id=1 --allow-fewer-replicas=true --monitor-check-ms=200 --log-retention-check-interval-ms=5000 --log-segment-delete-delay-ms=1000 --offsets-topic-num-partitions=3 --offsets-topic-segment-bytes=1048576 --group-initial-rebalance-delay-ms=0 --replica-rejoin-ms=2000 --repair-delay-ms=10000 --ready-file --stop-at-eof |
| starts: --node-id=2 --allow-fewer-replicas=true --monitor-check-ms=200 --log-retention-check-interval-ms=5000 --log-segment-delete-delay-ms=1000 --offsets-topic-num-partitions=3 --offsets-topic-segment-bytes=1048576 --group-initial-rebalance-delay-ms=0 --replica-rejoin-ms=2000 --repair-delay-ms=10000 --ready-file --stop-at-eof --join 127.0.0.1:9093 |
| starts: --node-id=3 --allow-fewer-replicas=true --monitor-check-ms=200 --log-retention-check-interval-ms=5000 --log-segment-delete-delay-ms=1000 --offsets-topic-num-partitions=3 --offsets-topic-segment-bytes=1048576 --group-initial-rebalance-delay-ms=0 --replica-rejoin-ms=2000 --repair-delay-ms=10000 --ready-file --stop-at-eof --join 127.0.0.1:9093 |
| node 1 ready on 127.0.0.1:19091 (pid 101, overview http://127.0.0.1:9094)
| node 2 ready on 127.0.0.1:19091 (pid 102, overview http://127.0.0.1:9194)
| node 3 ready on 127.0.0.1:19091 (pid 103, overview http://127.0.0.1:9294)
| Ctrl-C stops, and removes all data
| bootstrap.servers=127.0.0.1:19091,127.0.0.1:19091,127.0.0.1:19091
| asked to stop: 3
| asked to stop: 2
| asked to stop: 1
! walrusmq dev: the nodes haven't formed a cluster after 1 s
= exit 1 after 1 s
