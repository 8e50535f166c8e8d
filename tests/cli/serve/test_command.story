# `walrusmq serve` in the test's own process. Signals and the forced exit are in test_serve.py. (medium)
>>> import asyncio, errno, logging, types
>>> from walrusmq.broker.cluster.errors import Outvoted, RemovedFromCluster
>>> from walrusmq.broker.node import Node
>>> from walrusmq.cli.serve import command
>>> def replace(name, stand_in=lambda *_: None): patch.setattr(command, name, stand_in)
>>> for name in ("log_to_stderr", "watch_loop", "collect_garbage_quickly"): replace(name)
>>> replace("run_server", asyncio.run); replace("_manage_freed_memory", lambda: sleep(0))
>>> replace("_stop_at_signals", lambda extra_s: asyncio.get_running_loop().call_later(10 + extra_s(), asyncio.current_task().cancel))
>>> replace("_end_in_time", lambda extra_s=0.0: print(f"must exit in time, with {extra_s:g} s for the store"))
>>> replace("aim_logged_commands", lambda address: print(f"logged commands go to {address}"))
>>> log = logging.Logger("serve", "INFO"); log.handle = lambda line: print(line.levelname, line.getMessage())
>>> replace("logger", log); patch.setattr(command.system, "raise_file_limit", lambda: None)
>>> for name, text in dict(LISTEN=address, HTTP_LISTEN=other_address, FSYNC="never").items(): setenv(f"WALRUS_{name}", text)
>>> mask(r'(?<=127\.0\.0\.1:)(?!1909\d)\d{5}'); alias(f'"pid": {command.os.getpid()}', '"pid": PID')
>>> async def show_ready_file(): print((folder / "ready.json").read_text().strip())
>>> def fail(method, *errors):
...     left, real_method = list(errors), getattr(Node, method)
...     async def failing(node):
...         if not left or method == "stop": await real_method(node)
...         if left: raise left.pop(0)
...     patch.setattr(Node, method, failing)

## A node says where it is, and has a ready file until it stops
>>> later(5, show_ready_file)
$ serve --ready-file ready.json
| logged commands go to 127.0.0.1:19091
| logged commands go to 127.0.0.1:19091
| walrusmq x.y.z ready on 127.0.0.1:19091 (data in FOLDER/walrus-data, node 1, overview on http://127.0.0.1:19099)
| {"pid": PID, "node_id": 1, "listen": "127.0.0.1:19091", "internal_listen": "127.0.0.1:xxxxx", "http_listen": "127.0.0.1:19099", "gateway_listen": null}
| INFO stopping
| must exit in time, with 0 s for the store
| INFO stopped
= after 10 s
>>> (folder / "ready.json").exists()
| False
$ serve --json
| logged commands go to 127.0.0.1:19091
| logged commands go to 127.0.0.1:19091
| {"pid": PID, "node_id": 1, "listen": "127.0.0.1:19091", "internal_listen": "127.0.0.1:xxxxx", "http_listen": "127.0.0.1:19099", "gateway_listen": null}
| INFO stopping
| must exit in time, with 0 s for the store
| INFO stopped
= after 10 s
$ serve --log-format json
| logged commands go to 127.0.0.1:19091
| logged commands go to 127.0.0.1:19091
| INFO walrusmq x.y.z ready on 127.0.0.1:19091 (data in FOLDER/walrus-data, node 1, overview on http://127.0.0.1:19099)
| INFO stopping
| must exit in time, with 0 s for the store
| INFO stopped
= after 10 s

## The ready line names each port
>>> from support.processes.broker_process import free_address
>>> alias(free_address(), "127.0.0.1:19092"); alias(free_address(), "127.0.0.1:19093"); later(5, show_ready_file)
$ serve --ready-file ready.json --listeners PLAINTEXT://127.0.0.1:19092 --schema-registry-listen 127.0.0.1:19093 --gateway-listen 127.0.0.1:0 --internal-listen 127.0.0.1:0 --node-id 4
| logged commands go to 127.0.0.1:19091
| logged commands go to 127.0.0.1:19091,127.0.0.1:19092
| walrusmq x.y.z ready on 127.0.0.1:19091, PLAINTEXT://127.0.0.1:19092 (data in FOLDER/walrus-data, node 4, gateway on 127.0.0.1:xxxxx, schema registry on http://127.0.0.1:19093, overview on http://127.0.0.1:19099)
| {"pid": PID, "node_id": 4, "listen": "127.0.0.1:19091", "internal_listen": "127.0.0.1:xxxxx", "http_listen": "127.0.0.1:19099", "gateway_listen": "127.0.0.1:xxxxx", "listeners": {"PLAINTEXT": "127.0.0.1:19092"}, "schema_registry_url": "http://127.0.0.1:19093"}
| INFO stopping
| must exit in time, with 0 s for the store
| INFO stopped
= after 10 s

## A start that fails is one line, and a node that was removed has its own exit code
$ serve --ready-file missing/ready.json
! walrusmq serve: can't write the ready file FOLDER/missing/ready.json (setting ready.file): there is no folder FOLDER/missing
= exit 1
$ serve --ready-file missing/ready.json --log-format json
| ERROR can't write the ready file FOLDER/missing/ready.json (setting ready.file): there is no folder FOLDER/missing
= exit 1
>>> def write(*_): raise OSError(errno.EROFS, "Read-only file system")
>>> patch.setattr(command.JsonFile, "write", write)
$ serve --ready-file ready.json
| logged commands go to 127.0.0.1:19091
| logged commands go to 127.0.0.1:19091
! walrusmq serve: can't write the ready file FOLDER/ready.json (setting ready.file): Read-only file system
| must exit in time, with 0 s for the store
| INFO stopped
= exit 1
>>> fail("start", OSError(errno.ENOSPC, "No space left on device"), RemovedFromCluster(1), asyncio.CancelledError())
$ serve --listen 0.0.0.0:7000
| logged commands go to localhost:7000
| must exit in time, with 0 s for the store
! walrusmq serve: can't start: [Errno 28] No space left on device
= exit 1
$ serve --advertised-listener kafka:7000
| logged commands go to kafka:7000
| must exit in time, with 0 s for the store
! walrusmq serve: can't start: node 1 was removed from the cluster, and its id can't be reused: to add this machine again, start it with an empty data.dir, with join, and without node.id or with one that was never used
= exit 3
$ serve
| logged commands go to 127.0.0.1:19091

## An outvoted node starts once more, and a failed stop is a failure
>>> fail("start", Outvoted("outvoted")); fail("stop", OSError("no"))
$ serve
| logged commands go to 127.0.0.1:19091
| logged commands go to 127.0.0.1:19091
| walrusmq x.y.z ready on 127.0.0.1:19091 (data in FOLDER/walrus-data, node 1, overview on http://127.0.0.1:19099)
| INFO stopping
| must exit in time, with 0 s for the store
| ERROR the shutdown failed. Acknowledged records are safe, and the next start checks the rest
= exit 1 after 10 s

## Failed accepts are logged once in a while, and other errors as usual
>>> handle = command._UnhandledErrors(); now = 0
>>> loop = types.SimpleNamespace(time=lambda: now, default_exception_handler=lambda context: print("as usual"))
>>> full = OSError(errno.EMFILE, "Too many open files")
>>> for now in (0, 0, 0, 3600): handle(loop, {"exception": full, "socket": None})
| ERROR can't accept connections at the moment: Too many open files (see ulimit -n)
| ERROR can't accept connections at the moment: Too many open files (see ulimit -n) (2 similar lines suppressed)
>>> handle(loop, {"exception": full}); handle(loop, {"exception": OSError(errno.EIO, ""), "socket": None}); handle(loop, {"socket": None})
| as usual
| as usual
| as usual
