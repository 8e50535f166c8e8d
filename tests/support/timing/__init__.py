"""Ways to keep a test independent of the machine's speed.

`virtual_time` skips all waits, unless one of the `watched_threads` has work.
`clocks` moves the date, `cancelling` cancels at a chosen point, and `counted_work` counts instead of timing.
`rounds` waits for a periodic task, so that a test can show that it has done nothing.
`long_leases` and `more_time` raise a node's time limits, and `futile_waits` lowers some.
"""
