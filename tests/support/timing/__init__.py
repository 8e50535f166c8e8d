"""Ways to keep a test independent of the machine's speed.

`clocks` moves the date, `cancelling` cancels at a chosen point, and `counted_work` counts instead of timing.
`long_leases` and `more_time` raise a node's time limits, and `futile_waits` lowers some.
"""
