# What `walrusmq doctor` says about queues and dead letters. (medium)
>>> import asyncio, contextlib, io
>>> from walrusmq.cli import main
>>> def without_passed_checks(words):
...     if words[0] == "doctor":
...         alter("DescribeLogDirs", usable_bytes=50 << 30, total_bytes=100 << 30)
...     with contextlib.redirect_stdout(io.StringIO()) as output:
...         code = main(words)
...     print(*(line for line in output.getvalue().splitlines(True) if not line.startswith("ok ")), sep="", end="")
...     return code
>>> from walrusmq.runtime.system import system
>>> use(without_passed_checks); patch.setattr(system, "highest_file_limit", lambda: None)
>>> start(); topic("jobs", 2)
>>> async def work(group, seconds, answer):
...     own = await worker(group, "jobs")
...     for _ in range(seconds):
...         await send("jobs", "j")
...         answer(own, await own.getone())
...         await asyncio.sleep(1)
...     return own

## A queue whose workers have stopped
>>> own = await work("mail", 1, lambda own, job: own.accept(job)); await own.close(); await send("jobs", "ab")
$ doctor
>>> asyncio.sleep(100)
$ doctor
| warning  share group mail is 100 seconds behind in jobs. None of its workers is running
|          start them. If the group is no longer needed, run `walrusmq groups delete mail -b 127.0.0.1:19091`

## A queue whose worker hangs
>>> _ = await work("mail", 1, lambda own, job: None); await send("jobs", "ab")
>>> asyncio.sleep(100)
$ doctor
| warning  share group mail has workers, but has finished no job in jobs for a minute. It has 3 unfinished jobs, and the oldest is 101 seconds old
|          they may hang, wait out an outage, or only be slow, so read their logs. `walrusmq groups describe mail -b 127.0.0.1:19091` names them

## A queue that fails every job, until one succeeds
>>> own = await work("mail", 70, lambda own, job: own.reject(job))
$ doctor
| warning  share group mail fails every job in jobs: 70 deliveries in a row have failed, and none has succeeded for a minute
|          read its workers' logs. If something that they need is down, stop them before more jobs are given up
| warning  there are 70 dead letters waiting in dlq.share.jobs
|          `walrusmq consume dlq.share.jobs --json -b 127.0.0.1:19091` shows what failed, and why. Once that is fixed, `walrusmq redrive dlq.share.jobs -b 127.0.0.1:19091` sends them back. With --discard, it drops them instead
>>> await send("jobs", "j"); own.accept(await own.getone()); await own.commit()
$ redrive dlq.share.jobs --discard
| discarded 70 letters
$ doctor

## One long job and some bad ones among many aren't trouble
>>> admin.alter_group_configs("mail", {"errors.deadletterqueue.topic.name": ""})
>>> send("jobs", "s"); slow = await worker("mail", "jobs"); job = await slow.getone()
>>> async def renew():
...     for _ in range(10):
...         await asyncio.sleep(10)
...         slow.renew(job)
>>> _ = await asyncio.gather(renew(), work("mail", 100, lambda own, job: (own.accept if job.offset % 9 else own.reject)(job)))
$ doctor

## A topic's config says whether it has dead letters, and its name doesn't
>>> topic("dlq.share.mine"); send("dlq.share.mine", "a"); topic("failed", walrus_dead_letters="true"); send("failed", "ab")
>>> topic("dlq.handled", errors_deadletterqueue_group_enable="true", walrus_dead_letters="false"); send("dlq.handled", "a")
$ doctor
| warning  there are 2 dead letters waiting in failed
|          `walrusmq consume failed --json -b 127.0.0.1:19091` shows what failed, and why. Once that is fixed, `walrusmq redrive failed -b 127.0.0.1:19091` sends them back. With --discard, it drops them instead
$ redrive failed --to jobs -n 1
| sent 1 letter to jobs
>>> asyncio.sleep(100)
$ doctor
| warning  there is 1 dead letter waiting in failed
|          `walrusmq consume failed --json -b 127.0.0.1:19091` shows what failed, and why. Once that is fixed, `walrusmq redrive failed -b 127.0.0.1:19091` sends them back. With --discard, it drops them instead

## A worker that has only just begun isn't said to hang, nor is one that waits for a transaction
>>> send("jobs", "a", ago_s=600); own = await worker("mail", "jobs"); job = await own.getone()
$ doctor
| warning  share group mail is 10 minutes behind in jobs
|          `walrusmq groups describe mail -b 127.0.0.1:19091` shows whether its backlog shrinks. If not, it may need more workers
>>> async def wait_for_more():
...     own.accept(job)
...     await transaction("till", ("jobs", 0))
...     return await own.getmany(timeout_ms=100_000)
>>> wait_for_more()
| {}
$ doctor
| warning  the transaction of till has held readers back for 100 s, in jobs
|          `walrusmq transactions describe till -b 127.0.0.1:19091` shows it, and `walrusmq transactions abort till -b 127.0.0.1:19091` ends it
