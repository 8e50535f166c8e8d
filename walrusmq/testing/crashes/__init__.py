"""``assert_survives_crashes``: ends a busy service again and again, and looks for inputs without a result.

In the test's process, which has the test's functions:

- ``crash_test`` has the sequence of kills, and chooses the random moments. Begin there.
- ``inputs`` knows which inputs have results, and how many more keep the service busy.
- ``options`` checks the arguments, ``failures`` words the verdicts, and ``progress`` logs the steps.

In the brokers' process, where a request's handler can kill without delay:

- ``supervisor`` starts the service, sends its inputs, and cleans up after each kill.
- ``service_run`` watches the requests of one run of the service, and kills it at the chosen one.

``status`` has the values that pass between the two.
"""
