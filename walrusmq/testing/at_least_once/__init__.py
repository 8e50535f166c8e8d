"""``assert_at_least_once``. Its ``block`` runs in the test's process, and ``commit_check`` in the child process."""
