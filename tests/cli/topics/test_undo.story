# `walrusmq topics restore` and `erase`. (medium)

>>> stored = {"remote_storage_url": (folder / "store").as_uri(), "log_retention_check_interval_ms": 500}
>>> (folder / "store").mkdir()

## A deleted topic returns with its records, settings and offsets
>>> start(**stored); topic("orders", 2, retention_ms=5000); send("orders", "abc"); commit("billing", orders=[2, 0])
>>> admin.reset_share_group("workers", {("orders", 0): 1})
$ topics delete orders -y
>>> sleep(60); offsets("billing")
$ topics list
$ topics restore
$ topics restore --json
$ topics restore orders
% topics restore orders
< y
>>> sleep(2); offsets("billing")
>>> [(str(where), at.start_offset) for where, at in admin.share_group_offsets("workers").items()]
$ consume orders --from beginning --until end
$ topics restore
$ topics restore orders

## A topic that a producer has created again is kept
>>> start(**stored); topic("orders"); send("orders", "abc"); commit("billing", orders=[2])
$ topics delete orders -y
>>> sleep(60); topic("orders"); commit("billing", orders=[0])
$ topics restore orders -y
$ topics restore orders --as orders -y
$ topics restore orders --as __transaction_state -y
$ topics restore orders --as a/b -y
$ topics restore orders --as old -y --json
>>> offsets("billing")
$ consume old --from beginning --until end

## Only the last purge is undone, unless a time is given
>>> start(**stored); topic("orders"); send("orders", "ab")
$ topics purge orders -y
>>> sleep(600); send("orders", "cd")
$ topics purge orders -y
>>> send("orders", "e")
$ topics restore
$ topics restore orders --as other
$ topics restore orders -y
$ consume orders --from beginning --until end
$ topics restore orders --at 5m -y
$ topics restore orders --at 1h -y
$ consume orders --from beginning --until end
$ topics restore --at 1h

## A lowered retention must be raised first
>>> start(**stored); topic("orders"); send("orders", "abc")
>>> admin.alter_configs("orders", {"retention.ms": "1000"}); sleep(10)
$ topics restore
$ topics restore orders -y
>>> admin.alter_configs("orders", {"retention.ms": "-1"})
$ topics restore orders -y
$ consume orders --from beginning --until end

## Erasing makes deletions final
>>> start(**stored); topic("orders"); topic("audit"); topic("secret", walrus_restore_ms=0); topic("scratch")
>>> send("audit", "ab")
$ topics delete orders secret -y
$ topics delete scratch --erase -y
$ topics purge audit -y
>>> send("audit", "c")
$ topics erase orders
% topics erase orders
< y
$ topics erase audit -y --json
$ topics erase audit -y
$ topics restore
$ consume audit --from beginning --until end

## Without a store, nothing can be undone
>>> start(); topic("orders")
$ topics delete orders -y
$ topics restore
$ topics restore orders

## While the feature level is held back, deletions are final
>>> start(feature_level_max=11, **stored); topic("orders"); send("orders", "ab")
$ topics purge orders -y
$ topics delete orders -y
$ topics restore orders
