# The progress of `walrusmq copy` without a terminal.
>>> from walrusmq.cli.copy import progress as module
>>> progress = module.CopyProgress(); patch.setattr(progress, "say", print); where = TopicPartition("t", 0)

## A line comes at most every five seconds, and leaves gaps out
>>> sleep(3); first = progress.working_on({where: (10, 120, [(20, 30)])}); first.__enter__(); sleep(5); progress.add(where, 1, 11)
>>> sleep(1); progress.add(where, 2, 40)
| 20%: 3 records copied
>>> sleep(5); progress.add(where, 3, 50); sleep(1); progress.add(where, 4, 120)
| 100%: 10 records copied
>>> _ = first.__exit__(None, None, None); second = progress.working_on({where: (0, 0, ())}, "skipping"); second.__enter__()
>>> sleep(6); progress.add(where, 0, 0)
| 0%: skipping

## A note is shown once
>>> limit("copy.progress.MAX_NOTES", 1)
>>> for line in "aabb":
...     progress.notify(line)
| a
| b
| b
