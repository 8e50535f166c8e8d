# What a pod does around its node, which a stand-in replaces here.
>>> import os
>>> from types import SimpleNamespace
>>> from walrusmq.broker.data_folder import IDENTITY_NAME
>>> from walrusmq.cli.pod import node
>>> from walrusmq.cli.serve import command as plain
>>> variables = ("WALRUS_ADVERTISED_LISTENER", "WALRUS_JOIN", "WALRUS_JOIN_OR_FOUND", "WALRUS_BROKER_RACK")
>>> def serve(context):
...     print(*(os.environ.pop(name, "-") for name in variables))
...     context.params["settings"] = SimpleNamespace(data_dir="data", health_listen=health, http_listen=("h", 2))
...     context.meta.update({plain.HAS_STARTED: True} if has_started else {})
...     return code
>>> def become(_, words):
...     print("becomes", *words[1:])
...     raise node.click.exceptions.Exit(0)
>>> patch.setattr(plain.serve, "invoke", serve); patch.setattr(os, "execv", become); patch.setattr("sys.argv", ["walrusmq", "pod", "serve"])
>>> patch.setattr("walrusmq.cli.pod.zones.zone_of", lambda machine: f"zone-of-{machine}"); code, has_started, health = 1, True, None; setenv("POD_NAMESPACE", "ns")

## A pod derives its settings from its name
$ pod serve --name mq --pods 1
! walrusmq pod serve: mq isn't the name of a StatefulSet's pod: it must end with a number
= exit 1
$ pod serve --name mq-0 --pods 1
| mq-0-broker.ns.svc:9092 - - -
= exit 1
$ pod serve --name mq-0 --pods 5 --machine m
| mq-0-broker.ns.svc:9092 mq-1-broker.ns.svc:9093,mq-2-broker.ns.svc:9093 true zone-of-m
= exit 1
$ pod serve --name mq-2 --pods 2 --machine m --zone east
| mq-2.mq-nodes.ns.svc:9092 mq-0-broker.ns.svc:9093,mq-1-broker.ns.svc:9093 false east
= exit 1
>>> setenv("WALRUS_BROKER_RACK", "own"); setenv("WALRUS_SSL_CERTIFICATE_LOCATION", "missing")
$ pod serve --name mq-1 --pods 2 --zone east
| mq-1.mq-nodes.ns.svc:9092 mq-0-broker.ns.svc:9093 false own
= exit 1

## A removed node's pod idles, or sets its files aside
>>> code = 3
$ pod serve --name mq-0 --pods 1
| mq-0-broker.ns.svc:9092 - - -
| becomes -m walrusmq pod idle h 2
>>> health = ("h", 1)
$ pod serve --name mq-0 --pods 1
| mq-0-broker.ns.svc:9092 - - -
| becomes -m walrusmq pod idle h 1
>>> has_started = False; replace = node.shared_files.replace; patch.setattr(node.shared_files, "replace", lambda old, new: print("moves", old) or replace(old, new))
>>> for name in (IDENTITY_NAME, "metadata/1", "topics/1", ".hidden", "lost+found/1"):
...     file(f"data/{name}", "")
$ pod serve --name mq-0 --pods 1
| mq-0-broker.ns.svc:9092 - - -
| moves data/topics
| moves data/metadata
| moves data/node.json
! this pod joins as a new node. The removed node's files are in data/.removed-1769860800000, which you can delete
| becomes -m walrusmq pod serve
>>> sorted(path.name for path in (folder / "data").iterdir())
| .hidden
| .removed-1769860800000
| lost+found
