"""The bottom layer. The broker, the clients and the test kit all build on it, and it imports none of them.

- Time: the ``clock``, and cheap ``waits`` with deadlines. Retries pause by a ``backoff``. Long work yields to the
  event loop in the ``time_slicer``. Timeouts for peers use the ``awake_clock``, which leaves out pauses.
- Work that nobody waits for: ``tasks`` on the event loop, and ``background`` threads. A ``loop_thread`` runs a loop for
  code that blocks. ``lifecycle`` says whether a node is serving, stopping or has failed. A ``batcher`` lets many
  callers share a request, and a ``work_queue`` works through items a few at a time, and retries them.
  ``ranked_slots`` let urgent tasks go first, and a ``throttle`` limits bytes per second. A ``worker_process`` computes
  without our GIL. ``bursts`` pace a backlog while clients are active. ``daemon_threads`` run short jobs, even at exit.
- Start-up: parts that may never be needed are imported and built ``on_demand``.
- Disk: all calls go through ``files``. ``whole_files`` writes atomically, and ``saved_text`` reads users' files.
  Some of those are Java's ``properties``. ``disk_space`` says when a disk counts as full, and ``disk_health`` when
  it is failing, from what the ``watched_files`` have seen. The ``recovery_table`` distinguishes a crash from
  corruption. ``shared_files`` are those that another process may be reading or replacing.
- Clients' regular expressions are ``patterns``, with their ``character_classes``.
- Network: an ``address``, ``sockets``, the ``resolver``, ``dialing``, ``tls``, and a client's ``vicinity``.
- All that differs between Linux, macOS and Windows is in ``system``.
- Commands: the ``signals`` that stop them, their ``streams``, their ``children``, a
  ``folder_lock``, and the ``user_folder`` where they find each other.
- ``walrusmq run`` starts a ``guarded_command``. ``shell_commands`` are those that we print for people to paste.
- Limits: those of the ``process``, a ``fair_share`` for each client, and the ``log_budget`` for floods of lines.
- Small things: a ``bounded_dict``, ``plurals`` and ``iso_durations``.
"""
