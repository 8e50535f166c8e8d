"""The rules that the clients keep, whatever their program does."""

ONLY_WANTED = "an attempt begins only if its partition is owned, not paused and not moved"
NONE_WAITS = "no partition waits for another"
DUE_WORK = "between two calls of the program, the client finishes its due work"
OWN_TIME = "a timeout counts only time in which the client could run"
CLEAN_STOP = "to stop is to start nothing, wait, commit and leave"
NAMED = "whatever holds up a commit for a minute is named in the log"

STEPS_OUT = "a member that exceeds max_poll_interval_ms leaves its group"
IN_ORDER = "the records of a lane are handled one after the other"
NONE_SKIPPED = "no commit covers a record that isn't handled"
ALL_HANDLED = "once the troubles end, every record is handled"
