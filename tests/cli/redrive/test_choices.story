# `walrusmq redrive` takes one group's letters or single ones, and sends no job twice. (medium)
>>> start(); topic("orders"); topic("orders.mail"); send("orders", [("k", "a"), ("l", "b"), ("m", "c")], headers=[("own", b"1")])
>>> async def reject(group, values):
...     own = await worker(group, "orders")
...     for _ in range(3):
...         job = await own.getone()
...         (own.reject if job.value.decode() in values else own.accept)(job)
...     await own.close()
...     await asyncio.sleep(1)
>>> async def waiting():
...     async with httpx.AsyncClient(trust_env=False) as client:
...         body = (await client.get("http://{}:{}/metrics/kafka".format(*nodes[1].http_address))).text
...     return [line for line in body.splitlines() if line.startswith("walrus_dead_letters_waiting")]
>>> import asyncio, httpx

## Other groups are named, and nothing is sent without a yes
>>> reject("billing", ""); reject("mail", "a")
$ redrive dlq.share.orders
! Warning: every group that reads orders gets these records again, including billing. To reach only one group, use --group, and --to with a topic that only it reads.
! walrusmq redrive: refused because of the warning above. To go ahead anyway, add --yes
= exit 1
% redrive dlq.share.orders
< y
! Warning: every group that reads orders gets these records again, including billing. To reach only one group, use --group, and --to with a topic that only it reads.
! Cluster: 127.0.0.1:19091
! Send the records anyway? [y/N]: y
| sent 1 letter to orders
$ consume orders --format '{key} {value} {headers}'
| k a own=1
| l b own=1
| m c own=1
| k a own=1

## A job that two groups have given up goes back once, and nobody is asked
>>> reject("billing", "a"); reject("mail", "a")
$ redrive dlq.share.orders
! Left out 1 letter whose record another letter has brought back.
| sent 1 letter to orders
$ consume orders
| a
| b
| c
| a

## It also goes back once if the second group gives it up after the first run
>>> reject("billing", "a")
$ redrive dlq.share.orders
| sent 1 letter to orders
>>> reject("mail", "ab")
$ redrive dlq.share.orders --yes
! Warning: every group that reads orders gets these records again, including billing. To reach only one group, use --group, and --to with a topic that only it reads.
! Left out 1 letter whose record another letter has brought back.
| sent 1 letter to orders
$ consume orders
| a
| b
| c
| a
| b

## A job that has gone to only one group still goes to the other
>>> reject("mail", "ab"); reject("billing", "a")
$ redrive dlq.share.orders --group mail --to orders.mail
| sent 2 letters to orders.mail
$ redrive dlq.share.orders --group mail --to orders.mail
! The letters that wait are those of billing.
| sent no letters
$ consume orders.mail --format '{key} {value} {headers}'
| k a own=1
| l b own=1
$ redrive dlq.share.orders --yes
! Warning: every group that reads orders gets these records again, including mail. To reach only one group, use --group, and --to with a topic that only it reads.
| sent 1 letter to orders
$ consume orders
| a
| b
| c
| a

## Letters go back out of turn, each once, and stop waiting
>>> reject("billing", "ab"); reject("mail", "abc")
>>> waiting()
| walrus_dead_letters_waiting{topic="dlq.share.orders"} 5
$ redrive dlq.share.orders --offset 3 --to orders.mail
| sent 1 letter to orders.mail
$ redrive dlq.share.orders --offset 3 --to orders.mail
! walrusmq redrive: no letter waits at offset 3 of dlq.share.orders-0. It may have been sent back already, or be another group's
= exit 1
$ redrive dlq.share.orders --offset 0 --group mail --to orders.mail
! walrusmq redrive: no letter waits at offset 0 of dlq.share.orders-0. It may have been sent back already, or be another group's
= exit 1
$ redrive dlq.share.orders --group mail --to orders.mail
| sent 2 letters to orders.mail
$ consume orders.mail
| b
| a
| c
>>> waiting()
| walrus_dead_letters_waiting{topic="dlq.share.orders"} 2
$ redrive dlq.share.orders --offset 1 --discard --dry-run
| would discard 1 letter
$ redrive dlq.share.orders --offset 1 --discard
| discarded 1 letter
$ redrive dlq.share.orders --yes
! Warning: every group that reads orders gets these records again, including mail. To reach only one group, use --group, and --to with a topic that only it reads.
| sent 1 letter to orders
$ consume orders
| a
| b
| c
| a
>>> waiting()
| walrus_dead_letters_waiting{topic="dlq.share.orders"} 0
>>> offsets("walrusmq-redrive")
| dlq.share.orders-0@5
>>> commit("walrusmq-redrive", **{"dlq.share.orders": [0]})
$ redrive dlq.share.orders --dry-run
! Warning: every group that reads orders gets these records again, including billing. To reach only one group, use --group, and --to with a topic that only it reads.
! Left out 2 letters whose record another letter has brought back.
| would send 3 letters to orders

## A wrong choice changes nothing
>>> topic("dlq", 2); reject("mail", "abc"); limit("redrive.progress.MAX_CURSOR_CHARACTERS", 150)
$ redrive dlq --offset 0
! walrusmq redrive: dlq has 2 partitions, so --offset needs --partition (see `walrusmq redrive --help`)
= exit 2
$ redrive dlq --partition 2
! walrusmq redrive: dlq has no partition 2
= exit 1
$ redrive dlq --discard --to orders
! walrusmq redrive: --discard sends nothing, so it takes no --to (see `walrusmq redrive --help`)
= exit 2
$ redrive dlq.share.orders --offset 0 --offset 3
! walrusmq redrive: no letter waits at offset 3 of dlq.share.orders-0. It may have been sent back already, or be another group's
= exit 1
$ redrive dlq.share.orders --group a-name-that-is-too-long-for-the-cursor
! walrusmq redrive: too many letters of dlq.share.orders-0 would be out of turn. First send or --discard those from offset 0 on, without --group and --offset
= exit 1
>>> limit("redrive.other_groups.MAX_JOBS", 2)
$ redrive dlq.share.orders
! walrusmq redrive: more than 2 letters wait: send them in parts, with --max
= exit 1
$ consume orders
| a
| b
| c

## If the groups can't be listed, it asks
>>> reject("mail", "a"); refuse("ListGroups", "CLUSTER_AUTHORIZATION_FAILED")
$ redrive dlq.share.orders
! The groups that read orders can't be named: listing groups: CLUSTER_AUTHORIZATION_FAILED (the broker's ACLs don't allow this)
! Warning: groups that haven't failed at these records may get them again too.
! walrusmq redrive: refused because of the warning above. To go ahead anyway, add --yes
= exit 1

## A whole letter outlives its topic, and one without a copy never brings another record
>>> admin.alter_group_configs("billing", {"errors.deadletterqueue.copy.record.enable": "false"})
>>> reject("billing", "a"); reject("mail", "b"); admin.delete_topic("orders"); topic("orders")
>>> from walrusmq import Producer
>>> async with Producer(address) as producer:
...     await producer.send("orders", "new", timestamp_ms=1769860800000)
$ redrive dlq.share.orders --skip
! offset 0 of dlq.share.orders-0 can't be sent back: it has no copy of its record, and offset 0 of orders-0 is gone
| sent 1 letter to orders, passing over 1
$ consume orders --format '{key} {value} {headers}'
|  new |
| l b own=1
