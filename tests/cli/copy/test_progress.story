# The progress of `walrusmq copy` without a terminal.
>>> from walrusmq.cli.copy import progress as module
>>> progress = module.CopyProgress(); patch.setattr(progress, "say", print); where = TopicPartition("t", 0)

## A line comes at most every five seconds, and leaves gaps out
>>> sleep(3); progress.begin({where: (10, 120, [(20, 30)])}); sleep(5); progress.add(where, 1, 11)
>>> sleep(1); progress.add(where, 2, 40)
| 20%: 3 records copied
>>> sleep(5); progress.add(where, 3, 50); sleep(1); progress.add(where, 4, 120)
| 100%: 10 records copied
>>> progress.begin({where: (0, 0, ())}, "skipping"); sleep(6); progress.add(where, 0, 0)
| 0%: skipping

## A status is shown when it changes, and a note once
>>> progress.status("a"); sleep(5); progress.status("b"); sleep(1); progress.status("a"); progress.status("c"); progress.status("d")
| a
| c
>>> limit("copy.progress.MAX_NOTES", 1)
>>> for line in "aabb":
...     progress.notify(line)
| a
| b
| b
>>> limit("copy.progress.OWN_OFFSETS", "advice"); progress.notify_renumbered("t"); progress.notify_renumbered("t"); progress.has_failed
| t gets other offsets on the target than it has on the source
| advice
| False
