"""The foundations: clock, tasks, waits, sockets and process limits. Imports nothing else from the broker."""
