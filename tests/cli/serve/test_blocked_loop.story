# The watchdog of a node's event loop. Each letter is one of its pauses: the loop (r)uns, is (b)locked, or is (u)nwatched.
>>> import threading
>>> from types import SimpleNamespace
>>> from walrusmq.cli.serve import blocked_loop
>>> disk = SimpleNamespace(check_count=0, is_watching=True, timeout_s=lambda: 1.0, folder="data", files=SimpleNamespace(under_way={}))

## Clients are sent away while the loop is blocked, and the log says so once
>>> def play(letters):
...     left = iter(enumerate(letters, 1))
...     def pause(seconds):
...         number, letter = next(left)
...         print(f"{number * seconds} s: {letter}")
...         disk.check_count += letter == "r"
...         disk.is_watching = letter != "u"
...     patch.setattr(blocked_loop, "time", SimpleNamespace(sleep=pause))
...     blocked_loop.watch_loop(disk, lambda: print("hangs up"))
>>> def thread(target, args, name, daemon):
...     return SimpleNamespace(start=lambda: print(f"daemon: {daemon}") or target(*args))
>>> patch.setattr(blocked_loop, "threading", SimpleNamespace(Thread=thread, get_ident=lambda: 0))
>>> patch.setattr(blocked_loop.logger, "error", lambda text, *values: print(text % values))
>>> play("brbbbubrbb")
| daemon: True
| 0.5 s: b
| 1.0 s: r
| 1.5 s: b
| 2.0 s: b
| hangs up
| this node answers nobody: its event loop has been blocked for 1 s. If that reads or writes a file, the disk of data hangs
| 2.5 s: b
| hangs up
| 3.0 s: u
| 3.5 s: b
| 4.0 s: r
| 4.5 s: b
| 5.0 s: b
| hangs up
| this node answers nobody: its event loop has been blocked for 1 s. If that reads or writes a file, the disk of data hangs
| raises StopIteration: |
>>> disk.files.under_way = {number: SimpleNamespace(name=name, path="a.log") for number, name in enumerate(("open", "write", "fsync"))}
>>> blocked_loop.what_blocks(disk, 0, 2.5); disk.files.under_way = {}
| its event loop has been blocked for 2.5 s, and the disk of data hangs in fsync of a.log
>>> blocked_loop.what_blocks(disk, threading.get_ident(), 1).partition(" (`")[0]
| its event loop has been blocked for 1 s in what_blocks
>>> eval(compile("blocked_loop.what_blocks(disk, threading.get_ident(), 1)", "<frozen importlib._bootstrap>", "eval"))
| its event loop has been blocked for 1 s while Python imports a module: the machine is overloaded, or the installation's disk is slow
