"""The child process that runs the test brokers, and the calls to it.

In the test's process, ``child`` starts it, ``handles`` forwards calls, and ``messages`` encodes them. ``unpatched`` has
threads and sleeps that work whatever the test has mocked. In the child, ``child_main`` receives the calls, and
``hosted`` finds the object for each.
"""
