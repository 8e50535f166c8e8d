# The progress bar, with a stand-in for what draws it.
>>> from unittest.mock import MagicMock
>>> from walrusmq.cli.output import progress
>>> def draw(*columns, console, **settings):
...     print("opens:", console.stderr, settings)
...     show = lambda name: lambda *given, **more: print(name, *given, more)
...     return MagicMock(task_ids=[7], **{name: show(name) for name in ("add_task", "start", "update", "stop")})
>>> patch.setattr("rich.progress.Progress", draw); bar = progress.ProgressBar()

## A bar appears on a terminal after a second of work
>>> patch.setattr("sys.stderr", MagicMock(isatty=lambda: False)); bar.show("a", 1, 9); time.block(1); bar.show("b", 2, 9); bar.hide()
>>> patch.setattr("sys.stderr", MagicMock(isatty=lambda: True)); bar.show("c", 3, 9); time.block(0.5); bar.show("d", 4, 9)
>>> time.block(0.5); bar.show("e", 5, 9); patch.setattr("sys.stderr", None); bar.show("f", 6, None)
| opens: True {'transient': True, 'redirect_stdout': False, 'redirect_stderr': False}
| add_task  {'total': None}
| start {}
| update 7 {'description': 'e', 'completed': 5, 'total': 9}
| update 7 {'description': 'f', 'completed': 6, 'total': None}
>>> bar.hide(); bar.hide(); bar.is_wanted
| stop {}
| False
